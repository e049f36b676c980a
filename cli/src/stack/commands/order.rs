//! Orders the deployed services of a project by their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{compose_project::restarts_with, swarm::GetStackRequest, wire::Service};
use swarm_client::object::service::name;

use super::target::DeployedProject;
use crate::stack::files::ProjectFiles;

/// How the services depend on each other, by their full names.
#[derive(Default)]
pub(super) struct DependencyGraph {
    dependencies: Edges,
    /// The services that depend on each one with `restart: true`.
    followers: Edges,
}

type Edges = BTreeMap<String, BTreeSet<String>>;

impl DependencyGraph {
    /// Reads the dependencies of a project. The newest revision lacks those of services that its deployment has left
    /// out, and the files may be absent or broken, so both count. Without either, the graph is empty.
    pub(super) async fn read(project: &mut DeployedProject, files: &ProjectFiles) -> Self {
        let mut graph = Self::default();

        let request = GetStackRequest { name: project.name.clone(), with_specs: true, revision: 0 };
        if let Ok(revision) = project.client.stacks.get(request).await {
            for service in revision.into_inner().services {
                graph.add(service.spec.unwrap_or_default().name(), service.depends_on.into_keys());
            }
        }

        let in_files = files
            .with_all_profiles()
            .stack_without_warnings()
            .or_else(|_| files.stack_without_warnings());
        for service in in_files.into_iter().flat_map(|stack| stack.services) {
            graph.add(service.spec.name(), service.depends_on.into_keys());
        }

        for spec in project.services.iter().filter_map(|service| service.spec.as_ref()) {
            for followed in restarts_with(spec).filter(|_| !spec.is_stopped()) {
                graph
                    .followers
                    .entry(followed.to_owned())
                    .or_default()
                    .insert(spec.name().to_owned());
            }
        }
        graph
    }

    fn add(&mut self, service: &str, dependencies: impl Iterator<Item = String>) {
        self.dependencies.entry(service.to_owned()).or_default().extend(dependencies);
    }

    /// Returns the names of some services, and of all that they depend on.
    pub(super) fn with_dependencies(&self, services: &[Service]) -> BTreeSet<String> {
        reachable(&self.dependencies, services)
    }

    /// Returns the names of some services, and of all that restart with them.
    pub(super) fn with_followers(&self, services: &[Service]) -> BTreeSet<String> {
        reachable(&self.followers, services)
    }

    /// Groups services into levels, each of which depends only on earlier levels. The services of a cycle and those
    /// that depend on them form the last level.
    pub(super) fn levels(&self, mut remaining: Vec<Service>) -> Vec<Vec<Service>> {
        let mut levels = Vec::new();
        while !remaining.is_empty() {
            let names =
                BTreeSet::from_iter(remaining.iter().map(|service| name(service).to_owned()));
            let is_ready = |service: &Service| {
                self.dependencies.get(name(service)).is_none_or(|needed| needed.is_disjoint(&names))
            };

            let (ready, waiting): (Vec<_>, Vec<_>) = remaining.into_iter().partition(is_ready);
            if ready.is_empty() {
                levels.push(waiting);
                break;
            }
            levels.push(ready);
            remaining = waiting;
        }
        levels
    }
}

fn reachable(edges: &Edges, from: &[Service]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut open = Vec::from_iter(from.iter().map(name));
    while let Some(next) = open.pop() {
        if found.insert(next.to_owned()) {
            open.extend(edges.get(next).into_iter().flatten().map(String::as_str));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Annotations, ServiceSpec};

    use super::*;

    /// Returns the levels of the services `a`, `b` and `c`. In each pair, the first letter depends on the second.
    fn levels(pairs: &[&str]) -> Vec<String> {
        let mut graph = DependencyGraph::default();
        for pair in pairs {
            graph.add(&pair[..1], [pair[1..].to_owned()].into_iter());
        }
        let service = |name: &str| {
            let annotations = Some(Annotations { name: name.into(), ..Default::default() });
            Service {
                spec: Some(ServiceSpec { annotations, ..Default::default() }),
                ..Default::default()
            }
        };

        let levels = graph.levels(["a", "b", "c"].map(service).into());
        levels.iter().map(|level| level.iter().map(name).collect()).collect()
    }

    #[test]
    fn services_follow_their_dependencies() {
        assert_eq!(levels(&["ab", "bc"]), ["c", "b", "a"]);
        assert_eq!(levels(&["ac", "bc", "cz"]), ["c", "ab"]);
    }

    #[test]
    fn cycle_forms_the_last_level() {
        assert_eq!(levels(&["ab", "ba"]), ["c", "ab"]);
    }
}
