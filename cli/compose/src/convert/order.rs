//! `depends_on`: what each service waits for, and the order in which services are written.

use std::collections::{BTreeMap, BTreeSet};

pub use protocol::swarm::DependencyCondition as Condition;
use protocol::wire::ServiceSpec;

use super::{StackService, scope::StackScope};
use crate::{
    diagnostic::{Result, suggestion},
    tree::{Field, Node},
};

/// The maximum number of missing services for which a warning suggests another name.
const SUGGESTIONS_MAX: usize = 20;

const CONDITIONS: [(&str, Condition); 3] = [
    ("service_started", Condition::Started),
    ("service_healthy", Condition::Healthy),
    ("service_completed_successfully", Condition::Completed),
];

/// The dependencies of each service, by keys.
type DependencyGraph<'n> = BTreeMap<&'n str, BTreeMap<&'n str, (Condition, &'n Node)>>;

/// Returns the keys of the services for whose completion another one waits. Inactive services count,
/// too, because the mode of a service cannot change with the profiles. `sorted` reports invalid values.
pub(super) fn awaited_jobs<'n>(services: impl Iterator<Item = &'n Node>) -> BTreeSet<&'n str> {
    let is_awaited =
        |node: &Node| Field(node.get("condition")).choice(&CONDITIONS) == Ok(Condition::Completed);
    let dependencies = services.filter_map(|one| one.get("depends_on")?.as_map()).flatten();
    dependencies.filter(|(_, node)| is_awaited(node)).map(|(key, _)| &**key).collect()
}

/// Reads `depends_on` of all services, and reports dependencies on services that the stack lacks.
fn dependencies<'n>(
    services: &'n Node,
    scope: &mut StackScope<'_, '_>,
) -> Result<DependencyGraph<'n>> {
    let all = services.map()?;
    let mut graph = DependencyGraph::new();
    let mut missing = 0;

    for (name, service) in all {
        let own = graph.entry(name).or_default();
        for (key, node) in Field(service.get("depends_on")).entries()? {
            let [condition, required, restart] =
                node.unless_null().fields(["condition", "required", "restart"])?;
            let condition = condition.choice(&CONDITIONS)?;
            let is_required = required.read(Node::flag)?.unwrap_or(true);
            if restart.flag()? && !scope.context.is_compose {
                scope.ignore_in_stack(restart, "an update of a service does not restart others");
            }

            if all.contains_key(key) {
                if !is_required {
                    let instead =
                        format!("the deployment waits for {key}, and fails if {key} fails");
                    scope.ignore(required, &instead);
                }
                own.insert(key, (condition, node));
                continue;
            }

            missing += 1;
            let candidates =
                all.keys().map(String::as_str).take_while(|_| missing <= SUGGESTIONS_MAX);
            let advice = suggestion(key, candidates, "add it, or activate its profile");
            let text = format!("the stack has no service {key}: {advice}");
            // Docker deploys files whose short form names an unknown service.
            let is_tolerated = condition == Condition::Started && !scope.context.is_compose;
            if is_required && !is_tolerated {
                return Err(node.error(text));
            }
            scope.ignore(Field(Some(node)), &text);
        }
    }
    Ok(graph)
}

/// Returns the services, each after those that it depends on. Docker deploys files with a cycle, so a
/// dependency that closes one is ignored if it waits only for a start.
pub(super) fn sorted(
    services: &Node,
    mut specs: BTreeMap<&str, ServiceSpec>,
    scope: &mut StackScope<'_, '_>,
) -> Result<Vec<StackService>> {
    let mut graph = dependencies(services, scope)?;
    let mut sorted = Vec::new();
    let mut written = BTreeSet::new();
    for first in services.map()?.keys() {
        // A depth-first search with a stack of its own: a chain can have any length.
        let mut path =
            Vec::from_iter(graph.remove(&**first).map(|open| (&**first, open, BTreeMap::new())));
        while let Some((key, mut open, mut depends_on)) = path.pop() {
            let Some((next, (condition, node))) = open.pop_first() else {
                let service = &services.map()?[key];
                let place = service.place.clone();
                let is_attached =
                    service.get("attach").is_none_or(|attach| attach.flag() != Ok(false));
                let spec = specs.remove(key).expect("every service was converted");
                sorted.push(StackService {
                    key: key.to_owned(),
                    place,
                    spec,
                    depends_on,
                    volume_sources: Vec::new(),
                    is_attached,
                    restrictions: Default::default(),
                });
                written.insert(key);
                continue;
            };
            let unvisited = graph.remove(next);
            if unvisited.is_some() || written.contains(next) {
                depends_on.insert(scope.service_name(next), condition);
            } else if condition == Condition::Started {
                scope.ignore(Field(Some(node)), &format!("{next} itself waits for {key}"));
            } else {
                return Err(
                    node.error(format!("{next} itself waits for {key}: remove one dependency"))
                );
            }
            path.push((key, open, depends_on));
            path.extend(unvisited.map(|open| (next, open, BTreeMap::new())));
        }
    }
    Ok(sorted)
}
