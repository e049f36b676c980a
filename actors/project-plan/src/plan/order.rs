//! Orders the services of a project by their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{swarm::Project, wire::Service};
use rollout::object::service::name;

use crate::deployed::{DeployedProject, spec_of};

/// For the full name of each service, the full names of some others.
type Edges<'p> = BTreeMap<&'p str, BTreeSet<&'p str>>;

/// How the services of a project depend on each other.
pub(super) struct DependencyGraph<'p> {
    services: &'p [Service],
    dependencies: Edges<'p>,
    /// The services that depend on each one with `restart: true`.
    followers: Edges<'p>,
}

impl<'p> DependencyGraph<'p> {
    /// Both the newest revision and the files count. The revision lacks the dependencies of services that its deployment
    /// has left out, and the files may be absent.
    pub(super) fn new(project: &'p DeployedProject, files: Option<&'p Project>) -> Self {
        let services_in_files = files.into_iter().flat_map(|files| &files.services);
        let in_files = services_in_files.map(|(name, service)| (name, &service.depends_on));

        let mut dependencies = Edges::new();
        for (service, needed) in project.dependencies.iter().chain(in_files) {
            dependencies.entry(service).or_default().extend(needed.iter().map(String::as_str));
        }

        let mut followers = Edges::new();
        for spec in project.services.iter().map(spec_of).filter(|spec| !spec.is_stopped()) {
            let facts = spec.facts();
            for followed in
                facts.restarting_dependencies.iter().filter_map(|own| project.service(own))
            {
                followers.entry(name(followed)).or_default().insert(spec.name());
            }
        }

        Self { services: &project.services, dependencies, followers }
    }

    /// Returns some services together with all that they depend on.
    pub(super) fn with_dependencies(&self, services: &[&'p Service]) -> Vec<&'p Service> {
        self.reachable(&self.dependencies, services)
    }

    /// Whether a deployed job, or a service with `service_healthy`, depends on a service.
    pub(super) fn is_needed_healthy(&self, needed: &str) -> bool {
        self.services.iter().map(spec_of).any(|spec| {
            let depends =
                self.dependencies.get(spec.name()).is_some_and(|all| all.contains(needed));
            let awaits_health = spec.facts().healthy_dependencies.iter().any(|name| name == needed);

            (depends && spec.is_job()) || awaits_health
        })
    }

    /// Returns some services together with all that restart with them.
    pub(super) fn with_followers(&self, services: &[&'p Service]) -> Vec<&'p Service> {
        self.reachable(&self.followers, services)
    }

    /// Returns the services `from`, and all deployed services to which a chain of edges leads from them.
    fn reachable(&self, edges: &Edges<'p>, from: &[&'p Service]) -> Vec<&'p Service> {
        let mut found = BTreeSet::new();
        let mut unvisited = Vec::from_iter(from.iter().map(|service| name(service)));

        while let Some(next) = unvisited.pop() {
            let is_new = found.insert(next);
            if is_new && let Some(neighbours) = edges.get(next) {
                unvisited.extend(neighbours);
            }
        }

        self.services.iter().filter(|service| found.contains(name(service))).collect()
    }

    /// Groups the `chosen` services into levels, each of which depends only on earlier levels. A dependency counts even
    /// if it leads through a service that is not chosen. The services of a cycle, and their dependents, come last.
    pub(super) fn starting_levels(&self, chosen: &[&Service]) -> Vec<Vec<&'p Service>> {
        keep_chosen(self.all_levels(), chosen)
    }

    /// Groups the `chosen` services into levels that end one after the other, each before its dependencies. As under
    /// Compose, a service that no other depends on ends at once.
    pub(super) fn ending_levels(&self, chosen: &[&Service]) -> Vec<Vec<&'p Service>> {
        let needed_names = BTreeSet::from_iter(self.dependencies.values().flatten().copied());
        let is_unneeded = |service: &mut &Service| !needed_names.contains(name(service));

        let mut levels = self.all_levels();
        let unneeded = levels.iter_mut().flat_map(|level| level.extract_if(.., is_unneeded));
        let mut first_level = Vec::from_iter(unneeded);
        first_level.sort_by_key(|service| name(service));

        levels.push(first_level);
        levels.reverse();
        keep_chosen(levels, chosen)
    }

    /// Groups all services into levels, each of which depends only on earlier levels.
    fn all_levels(&self) -> Vec<Vec<&'p Service>> {
        let mut remaining = Vec::from_iter(self.services);
        let mut levels = Vec::new();

        while !remaining.is_empty() {
            levels.push(self.take_next_level(&mut remaining));
        }
        levels
    }

    /// Removes and returns the services that depend on none of the `remaining` ones, or all if they form a cycle.
    fn take_next_level(&self, remaining: &mut Vec<&'p Service>) -> Vec<&'p Service> {
        let remaining_names = BTreeSet::from_iter(remaining.iter().map(|service| name(service)));
        let is_free = |service: &mut &Service| {
            let needed = self.dependencies.get(name(service));
            needed.is_none_or(|needed| needed.is_disjoint(&remaining_names))
        };

        let free = Vec::from_iter(remaining.extract_if(.., is_free));
        if free.is_empty() { std::mem::take(remaining) } else { free }
    }
}

/// Leaves out the services that are not `chosen`, and the levels without a chosen service.
fn keep_chosen<'p>(
    mut levels: Vec<Vec<&'p Service>>,
    chosen: &[&Service],
) -> Vec<Vec<&'p Service>> {
    let chosen_ids = BTreeSet::from_iter(chosen.iter().map(|service| &service.id));

    for level in &mut levels {
        level.retain(|service| chosen_ids.contains(&service.id));
    }
    levels.retain(|level| !level.is_empty());
    levels
}
