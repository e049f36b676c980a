//! The stable spec of a service, which an automatic rollback restores: the last one whose update has completed with
//! a task that works, else the first one. The previous spec may be as broken as the current one. Also decides
//! whether that spec can still be restored, and whether a changed spec continues, resumes or replaces an unfinished
//! update.

use std::sync::Arc;

use actors_placement::spec::free_bytes;
use actors_state::store::View;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    docker_api::has_same_role,
    objects::{Service, Task, unix_nanos},
    wire::{ServiceSpec, service_spec::Mode, update_status::UpdateState},
    workload::RolloutPhase,
};

use super::{
    ended_at, is_of_update, is_outdated, nanoseconds,
    policy::{UpdatePolicy, has_updates, is_in_progress, is_paused, is_rollback, update_state},
};
use crate::orchestrator::{
    instance::{tasks_beside, updatable},
    task::is_serving,
};

/// How many tasks a change of a service reads to find that none is outdated.
const TASKS_READ_MAX: usize = 10_000;

/// Whether `new` only amends an update that has not succeeded yet: `new` changes nothing in the tasks,
/// as with scaling. A rollback then still returns to the spec from before the update.
pub fn amends_update(service: &Service, new: &ServiceSpec) -> bool {
    let is_unfinished =
        is_in_progress(service) || is_paused(service) || is_completed_unproven(service);
    is_unfinished && has_same_tasks(&service.spec, new)
}

/// Whether an unfinished update keeps its status and its count of failures under the spec `new`. It
/// does if `new` changes nothing in the tasks, and does not resume a paused update.
pub fn continues_update(service: &Service, new: &ServiceSpec) -> bool {
    amends_update(service, new) && !ends_pause(service, new)
}

/// Whether a new spec resumes a paused update: with other rules for failures or, as in Docker, by
/// changing nothing at all.
fn ends_pause(service: &Service, new: &ServiceSpec) -> bool {
    if !is_paused(service) {
        return false;
    }

    let config_of =
        |spec: &ServiceSpec| if is_rollback(service) { spec.rollback } else { spec.update };
    let before = config_of(&service.spec).unwrap_or_default();
    let after = config_of(new).unwrap_or_default();
    let has_other_rules = before.failure_action != after.failure_action
        || before.max_failure_ratio != after.max_failure_ratio;

    has_other_rules || service.spec.is_equivalent_to(new)
}

/// Whether the last update has completed without making its spec stable, because no task worked.
fn is_completed_unproven(service: &Service) -> bool {
    matches!(update_state(service), UpdateState::Completed | UpdateState::RollbackCompleted)
        && stable_version(service) != service.spec_version.unwrap_or_default()
}

/// Returns the service with its current spec as the stable one, if its update completed while all new tasks
/// failed, but a task has worked since. No loop watches a completed update, so this check is made when a
/// client next changes the service.
pub fn with_proven_spec(view: &View, service: &Service, now: Timestamp) -> Service {
    let mut service = service.clone();
    if is_completed_unproven(&service) && is_proven(view, &service, now) {
        service.mark_current_stable();
    }
    service
}

/// Returns the service with the stable spec that holds once its update completes. The current spec
/// becomes stable if one of its tasks has worked, or if there are no tasks to judge by. Otherwise the
/// earlier spec stays stable: with the failure action CONTINUE, an update completes even if all new
/// tasks fail.
pub(super) fn with_final_stable_spec(view: &View, service: &Service, now: Timestamp) -> Service {
    let mut service = service.clone();
    let has_tasks = view.tasks_of_service(&service.id).next().is_some();

    if !has_tasks || is_proven(view, &service, now) {
        service.mark_current_stable();
    } else if service.stable_version().is_none() {
        // An update that a Docker manager began has no recorded stable version. Record the version that is
        // inferred now, because after the update the failing current spec would be inferred.
        service.set_stable(stable_version(&service), None);
    }
    service
}

/// Whether the current spec is known to work, and so may become stable: one of its tasks has run for longer
/// than the monitor period, within which an end counts as a failure of the update.
fn is_proven(view: &View, service: &Service, now: Timestamp) -> bool {
    let monitor = nanoseconds(UpdatePolicy::of(service).monitor);
    let has_lasted = |task: &Task| {
        let uptime_until = |end: i64| end.saturating_sub(task.running_since);
        if let Some(crash) = task.first_crash() {
            let has_recovered =
                is_serving(task) && unix_nanos(&now).saturating_sub(task.ready_since()) > monitor;
            has_recovered || nanoseconds(crash.ready_time()) > monitor
        } else if is_serving(task) {
            // The update has already watched its own tasks for the monitor period.
            is_of_update(service, task) || uptime_until(unix_nanos(&now)) > monitor
        } else {
            let has_run = task.running_since != 0;
            has_run && uptime_until(ended_at(task)) > monitor
        }
    };

    let mut tasks = view.tasks_of_service(&service.id).take(TASKS_READ_MAX);
    tasks.any(|task| has_lasted(task) && !is_outdated(view, service, task))
}

/// Sets the stable spec of a service whose spec a client has changed.
pub fn follow_stable_spec(view: &View, old: &Service, new: &mut Service) {
    if new.rollout_phase() == RolloutPhase::Run {
        // The stable spec of a job is the spec of its active run.
        keep_stable_spec(old, new);
    } else if !has_updates(new) {
        // A service without rolling updates is never rolled back automatically.
        new.forget_stable();
    } else if is_stable_at_once(view, old, new) {
        new.mark_current_stable();
    } else {
        keep_stable_spec(old, new);
    }
}

/// Whether the new spec is stable without an update to prove it. That holds if it describes the same
/// tasks as the stable spec, or if the old spec was stable and no existing task has to be replaced.
fn is_stable_at_once(view: &View, old: &Service, new: &Service) -> bool {
    let version = stable_version(old);
    if spec_of_version(old, version).is_some_and(|stable| has_same_tasks(stable, &new.spec)) {
        return true;
    }

    let was_stable = version == old.spec_version.unwrap_or_default();
    // A service that is scaled to zero has no task to replace, but its new spec must still pass the
    // canaries.
    let needs_trial = old.spec.is_asleep() && new.spec.uses_canaries();
    was_stable && !needs_trial && replaces_nothing(view, new)
}

/// Gives `new` the same stable spec as `old`. Only the version is recorded if `new` already holds that
/// spec as its previous spec, or if a copy would make `new` too large to store.
fn keep_stable_spec(old: &Service, new: &mut Service) {
    let version = stable_version(old);
    let is_previous = version == new.previous_spec_version.unwrap_or_default();

    let copy = match spec_of_version(old, version) {
        Some(spec) if !is_previous && spec.encoded_len() <= free_bytes(new) => Some(spec.clone()),
        Some(_) | None => None,
    };
    new.set_stable(version, copy);
}

/// The version and the spec that an automatic rollback restores, with the current number of
/// replicas. `None` if the current spec is the stable one, or if that was too large to be kept.
pub fn rollback_target(service: &Service) -> Option<(u64, ServiceSpec)> {
    let version = stable_version(service);
    if version == service.spec_version.unwrap_or_default() {
        return None;
    }

    let mut spec = spec_of_version(service, version)?.clone();
    spec.follow_stop_of(&service.spec);
    if let Some(Mode::Replicated(mode)) = service.spec.mode {
        spec.mode = service.spec.mode;
        // The stable spec may have another range of replicas.
        spec.autoscale_to(mode.replicas);
    }
    Some((version, spec))
}

/// Names a secret, config or network of a spec that no longer exists.
pub(super) fn removed_reference(view: &View, spec: &ServiceSpec) -> Option<String> {
    let task = spec.task.as_ref()?;
    let container = task.container()?;
    let (secrets, configs) = (container.secrets.iter(), container.configs.iter());
    let secrets = secrets.filter(|one| view.secret(&one.secret_id.as_str().into()).is_none());
    let configs = configs.filter(|one| view.config(&one.config_id.as_str().into()).is_none());
    let networks = task.networks.iter().map(|network| network.target.as_str());
    let networks = networks.filter(|id| view.network(&(*id).into()).is_none());
    (secrets.map(|one| format!("secret {}", one.secret_name)))
        .chain(configs.map(|one| format!("config {}", one.config_name)))
        .chain(networks.map(|id| format!("network {id}")))
        .next()
}

/// Returns why `service` must not roll back to `spec`, if `spec` would bring back an HTTP route whose
/// host another service uses. Only an operator may decide that two services share a host.
pub(super) fn taken_host(view: &View, service: &Service, spec: &ServiceSpec) -> Option<String> {
    for route in &spec.http {
        // A route that the service has now too causes no new conflict.
        let is_still_claimed = service.spec.http.iter().any(|own| own.has_same_claim(route));
        if is_still_claimed {
            continue;
        }

        let uses_host =
            |other: &Service| other.spec.http.iter().any(|theirs| theirs.shares_host(route));
        let rival = view.services().find(|other| other.id != service.id && uses_host(other));
        if let Some(rival) = rival {
            return Some(format!(
                "{} also has a route for {}",
                rival.spec.described_to(spec),
                route.host
            ));
        }
    }
    None
}

/// The version of the stable spec. Docker's managers record none: during their updates the previous
/// spec counts as stable, and otherwise the current one.
fn stable_version(service: &Service) -> u64 {
    if let Some(recorded) = service.stable_version()
        && !injected_bug!(RollbackToPrevious)
    {
        return recorded;
    }

    let is_updated = matches!(update_state(service), UpdateState::Updating | UpdateState::Paused);
    let has_previous = is_updated && service.previous_spec.is_some();
    if has_previous { service.previous_spec_version } else { service.spec_version }
        .unwrap_or_default()
}

/// Finds the stable spec by its version: it is the current spec, the previous one, or a copy.
fn spec_of_version(service: &Service, version: u64) -> Option<&ServiceSpec> {
    if version == service.spec_version.unwrap_or_default() {
        return Some(&service.spec);
    }
    let is_previous = version == service.previous_spec_version.unwrap_or_default();
    let previous = service.previous_spec.as_deref().filter(|_| is_previous);
    previous.or(service.stable_spec_copy())
}

/// Whether two specs give their tasks the same content, so that changing between them replaces no task. Of
/// the service's labels, only the one with the tasks' role at the Docker API counts.
pub fn has_same_tasks(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.task == other.task
        && one.endpoint == other.endpoint
        && has_same_role(one.annotations.as_ref(), other.annotations.as_ref())
}

/// Whether no task needs an update: there is none, or only placement or credentials have changed.
fn replaces_nothing(view: &View, service: &Service) -> bool {
    let is_replaced = |task: &Arc<Task>| {
        is_outdated(view, service, task)
            && updatable(&tasks_beside(view, task)).iter().any(|kept| kept.id == task.id)
    };
    let mut tasks = view.tasks_of_service(&service.id);
    !tasks.by_ref().take(TASKS_READ_MAX).any(is_replaced) && tasks.next().is_none()
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;

    use super::*;

    fn service_with_route(id: &str, route: &str) -> Service {
        let spec = Some(ServiceSpec { http: vec![route.parse().unwrap()], ..Default::default() });
        Service::from(protocol::wire::Service { id: id.into(), spec, ..Default::default() })
    }

    /// Whether a service with the route `a/kept:1` may roll back to `route`, while another service
    /// has a route for the host `a`.
    fn may_restore(route: &str) -> bool {
        let mut tx = Transaction::begin(&View::default());
        tx.create(service_with_route("other", "a")).unwrap();

        let current = service_with_route("own", "a/kept:1");
        let restored = service_with_route("own", route);
        taken_host(&tx, &current, &restored.spec).is_none()
    }

    #[test]
    fn rollback_may_change_the_port_of_a_route_on_a_shared_host() {
        // In `may_restore`, the service has the route `a/kept:1`, and shares the host `a` with another
        // service.
        assert!(may_restore("a/kept:2"));
    }

    #[test]
    fn rollback_may_restore_a_route_on_a_free_host() {
        // In `may_restore`, the other service uses only the host `a`.
        assert!(may_restore("b"));
    }

    #[test]
    fn rollback_adds_no_path_on_a_host_that_another_service_uses() {
        // In `may_restore`, another service uses the host `a`, and the own service has only the path
        // `/kept` there.
        assert!(!may_restore("a/old"));
    }
}
