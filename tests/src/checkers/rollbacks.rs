//! An automatic rollback restores the last spec whose update has completed, else the first one, and
//! keeps the number of replicas.

use std::{collections::BTreeMap, sync::Arc};

use actors::store::View;
use protocol::{
    id::ServiceId,
    objects::{Service, TaskState},
    wire::{ServiceSpec, update_status::UpdateState},
};

use crate::{
    counts::Counts,
    replay::Transition,
    services::{is_of_update, is_outdated, is_wanted, update_state},
};

/// The specs that a rollback of each service may restore. There are several after changes of which
/// this checker cannot tell whether they have replaced a task.
#[derive(Default)]
pub struct Rollbacks {
    stable: BTreeMap<ServiceId, Vec<Arc<ServiceSpec>>>,
}

impl Rollbacks {
    /// Follows the services that a transaction has changed, and checks those that it has rolled back.
    pub fn check(&mut self, Transition { before, changes, .. }: &Transition, counts: &Counts) {
        for (id, change) in &changes.services {
            let Some(new) = &change.after else { continue };
            let Some(old) = &change.before else {
                self.stable.insert(id.clone(), vec![new.spec.clone()]);
                continue;
            };
            let stable = self.stable.entry(id.clone()).or_insert_with(|| vec![old.spec.clone()]);

            let is_rolled_back = old.previous_spec.is_some() && new.previous_spec.is_none();
            if is_rolled_back {
                let is_stable =
                    stable.iter().any(|spec| as_restored(before, old, spec) == *new.spec);
                assert!(is_stable, "rollbacks: {id} does not return to its stable spec");
                counts.count("check: rollbacks restore the stable spec");
                *stable = vec![new.spec.clone()];
            } else if has_completed_update(new) {
                if is_certainly_stable(before, old, new) {
                    stable.clear();
                }
                stable.push(new.spec.clone());
            } else if old.spec != new.spec {
                follow_spec_change(stable, before, old, new);
            }
        }
    }
}

/// Returns a stable spec as a rollback writes it: with the present replicas, and without a second writer.
fn as_restored(view: &View, service: &Service, stable: &ServiceSpec) -> ServiceSpec {
    let has_docker_manager = || false;
    let is_required_by_default = view
        .default_cluster()
        .is_none_or(|cluster| cluster.spec.is_required_by_default(has_docker_manager));

    let mut spec = ServiceSpec { mode: service.spec.mode, ..stable.clone() };
    protocol::writers::enforce_stop_first(Some(&*service.spec), &mut spec, is_required_by_default);
    spec
}

/// Whether the last update or rollback of a service has completed.
fn has_completed_update(service: &Service) -> bool {
    matches!(update_state(service), UpdateState::Completed | UpdateState::RollbackCompleted)
}

/// Whether a completed update has certainly made the spec of `new` the stable spec, which a later
/// rollback must restore. That is so if a task of the update runs, or if the update completes just
/// now without any tasks. Otherwise it depends on whether an updated task runs at some other time,
/// which this checker cannot tell.
fn is_certainly_stable(view: &View, old: &Service, new: &Service) -> bool {
    let has_tasks = view.tasks_of_service(&new.id).next().is_some();
    let completes_without_tasks = !has_tasks && !has_completed_update(old);
    let runs_updated_task = view
        .tasks_of_service(&new.id)
        .any(|task| is_of_update(new, task) && task.status.state == TaskState::RUNNING);

    completes_without_tasks || runs_updated_task
}

/// Updates `stable`, the candidates for the spec that a rollback restores, after a change of the
/// spec. A change that keeps the tasks of the stable spec, such as scaling, is stable at once. So
/// the new spec replaces the candidates if it keeps the tasks of every candidate, and joins the
/// candidates if it keeps the tasks of only some.
fn follow_spec_change(
    stable: &mut Vec<Arc<ServiceSpec>>,
    view: &View,
    old: &Service,
    new: &Service,
) {
    let is_same = |spec: &Arc<ServiceSpec>| has_same_tasks(spec, &new.spec);
    if stable.iter().all(is_same) {
        *stable = vec![new.spec.clone()];
        return;
    }

    let keeps_stable_tasks = stable.contains(&old.spec) && !replaces_tasks(view, new);
    if keeps_stable_tasks || stable.iter().any(is_same) {
        stable.push(new.spec.clone());
    }
}

fn has_same_tasks(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.task == other.task && one.endpoint == other.endpoint
}

fn replaces_tasks(view: &View, service: &Service) -> bool {
    view.tasks_of_service(&service.id).any(|task| is_wanted(task) && is_outdated(service, task))
}

#[cfg(test)]
mod tests {
    use protocol::{
        objects::{Object, TaskState},
        wire::{ReplicatedService, service_spec::Mode},
    };

    use super::*;
    use crate::replay::testing::{of_revision, service, task, view, write};

    fn version(revision: u64, replicas: u64) -> Service {
        service(Mode::Replicated(ReplicatedService { replicas }), revision)
    }

    /// Updates revision 1 to revision 2, scales that to four replicas, and rolls back.
    fn roll_back_to(revision: u64, replicas: u64) {
        let running = of_revision(1, task("a", 1, TaskState::RUNNING, TaskState::RUNNING));
        let mut store = view([Object::from(version(1, 3)), running.into()]);
        let updated = Service { previous_spec: Some(version(1, 3).spec), ..version(2, 3) };
        let scaled = Service { previous_spec: Some(version(2, 3).spec), ..version(2, 4) };
        let mut rollbacks = Rollbacks::default();
        for service in [updated, scaled, version(revision, replicas)] {
            let transition = write(&store, [service]);
            rollbacks.check(&transition, &Counts::default());
            store = transition.after;
        }
    }

    #[test]
    fn rollback_keeps_the_scale() {
        roll_back_to(1, 4);
    }

    #[test]
    #[should_panic(expected = "rollbacks: s does not return to its stable spec")]
    fn rollback_to_the_failing_spec_is_found() {
        roll_back_to(2, 4);
    }

    #[test]
    #[should_panic(expected = "rollbacks: s does not return to its stable spec")]
    fn rollback_that_undoes_the_scaling_is_found() {
        roll_back_to(1, 3);
    }
}
