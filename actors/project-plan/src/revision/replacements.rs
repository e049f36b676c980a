//! Decides which services get new tasks although their specs stay, and why. As `docker compose up` does, a deployment
//! starts what has ended.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{MountedFiles, ProjectFacts, ReplaceCause, ServiceFacts, StackService},
    wire::{Service, ServiceSpec},
};
use rollout::{
    compare,
    health::{ReplicaCondition, has_ended, has_failed_update, is_active, replica_conditions},
    plan::{ClusterFacts, describe_cause, force_new_tasks, is_forced, is_restart},
};

use super::mounted_files::has_older_task;

/// Finds the deployed services that need new tasks for a cause outside their spec, such as an edited file, and
/// returns the causes by service. Where all tasks must be replaced, it raises the `force_update` counter in the spec.
///
/// Adds a finding for each such service. A service that cannot get new tasks, because it runs on a schedule or only
/// an admin may change it, gets a finding that says so and is left out of the result.
pub(super) fn force_where_needed(
    services: &mut [StackService],
    facts: &ProjectFacts,
    mounted: &MountedFiles,
    cluster: &ClusterFacts<'_>,
    findings: &mut Vec<Finding>,
) -> BTreeMap<String, ReplaceCause> {
    let edited = mounted.files.iter().filter(|file| has_older_task(file, cluster));
    let mut search = CauseSearch {
        cluster,
        with_edited_files: edited.map(|file| file.service.as_str()).collect(),
        with_new_tasks: BTreeSet::new(),
        starting: BTreeSet::new(),
    };

    // A service can need new tasks because a dependency gets them, and the request lists dependencies first. A
    // `pre_start` hook is listed before its service too, but runs only if that service starts. So hooks are examined last.
    let mut specs = Vec::from_iter(services.iter_mut().filter_map(|service| service.spec.as_mut()));
    specs.sort_by_key(|spec| spec.hook_owner().is_some());

    let mut causes = BTreeMap::new();
    for spec in specs {
        let name = spec.name().to_owned();
        let Some(own_facts) = facts.services.get(&name) else { continue };

        if let Some(deployed) = cluster.deployed_spec(&name)
            && let Some(cause) = search.cause(spec, own_facts)
        {
            if let Some(obstacle) = obstacle(spec, cause, cluster) {
                findings.push(obstacle);
            } else {
                // Nothing prevents the new tasks. Only a cause that replaces all of them needs a changed spec.
                if is_forced(cause) {
                    force_new_tasks(spec, deployed);
                }
                let statement = format!("gets new tasks ({})", describe_cause(cause));
                findings.push(FindingCode::NewTasks.of_service(&name, statement));
                causes.insert(name, cause);
            }
        }
        // Later services need to know whether this one gets new tasks, also if a changed spec is the reason.
        search.record(spec);
    }

    causes
}

/// Says why a service keeps its tasks despite a cause.
fn obstacle(
    spec: &ServiceSpec,
    cause: ReplaceCause,
    cluster: &ClusterFacts<'_>,
) -> Option<Finding> {
    let name = spec.name();

    if spec.has_schedule() {
        let statement = "keeps its schedule; each run gets a new task";
        return Some(FindingCode::ScheduleKept.of_service(name, statement));
    }

    // A request goes on to the check of the author's rights, which refuses it.
    let is_requested = cause == ReplaceCause::Forced;
    if cluster.protected_services.contains(name) && !is_requested {
        let reason = describe_cause(cause);
        let message = format!("{name} needs new tasks ({reason}), but only an admin can run it");
        return Some(FindingCode::NotPermitted.about(name, message));
    }
    None
}

/// What is known while the services of a deployment are examined in their order. The sets have names of services.
struct CauseSearch<'s> {
    cluster: &'s ClusterFacts<'s>,
    with_edited_files: BTreeSet<&'s str>,
    with_new_tasks: BTreeSet<String>,
    /// The services that will run, and keep none of their tasks.
    starting: BTreeSet<String>,
}

impl CauseSearch<'_> {
    /// Returns why a deployed service needs new tasks. The causes that need new containers come first, and then those
    /// that restart all tasks.
    fn cause(&self, spec: &ServiceSpec, facts: &ServiceFacts) -> Option<ReplaceCause> {
        let namespace_owner = spec.container().and_then(|own| own.instructions().namespace_owner());
        let followed = &spec.facts().restarting_dependencies;

        if let Some(owner) = spec.hook_owner() {
            self.starting.contains(owner).then_some(ReplaceCause::DueHook)
        } else if spec.has_schedule() {
            Some(facts.requested()).filter(|cause| *cause == ReplaceCause::Forced)
        } else if !facts.renewed_volumes.is_empty() {
            Some(ReplaceCause::RenewedVolumes)
        } else if is_forced(facts.requested()) && !is_restart(facts.requested()) {
            Some(facts.requested())
        } else if self.with_edited_files.contains(spec.name()) {
            Some(ReplaceCause::EditedFile)
        } else if is_forced(facts.requested()) {
            Some(facts.requested())
        } else if namespace_owner.is_some_and(|owner| self.with_new_tasks.contains(owner)) {
            Some(ReplaceCause::ReplacedNetworkOwner)
        } else if followed.iter().any(|name| self.is_replaced_server(name)) {
            Some(ReplaceCause::RestartedDependency)
        } else {
            self.cause_in_condition(spec, self.cluster.running.get(spec.name())?)
        }
    }

    /// Jobs do not count, because every deployment runs them again.
    fn is_replaced_server(&self, name: &str) -> bool {
        self.with_new_tasks.contains(name)
            && !self.cluster.deployed_spec(name).is_some_and(ServiceSpec::is_job)
    }

    /// Returns the cause that follows from how a service is doing.
    fn cause_in_condition(&self, spec: &ServiceSpec, service: &Service) -> Option<ReplaceCause> {
        let tasks = self.cluster.tasks_of(spec.name());
        let replicas = replica_conditions(service, tasks);
        let has_ended = has_ended(service, tasks);

        if has_ended && !replicas.iter().any(|replica| replica.is_active()) {
            return Some(ReplaceCause::Ended);
        }

        // Another spec begins an update by itself. Forcing that could replace a task which has outlasted a mistake.
        if has_failed_update(service) && self.keeps_tasks(spec) {
            // A resumed update would pass over a broken replica, and go on to break the next.
            let all_serve = replicas.iter().all(|replica| *replica == ReplicaCondition::Serving);
            return Some(if all_serve {
                ReplaceCause::ResumedUpdate
            } else {
                ReplaceCause::FailedUpdate
            });
        }

        (has_ended && self.keeps_tasks(spec)).then_some(ReplaceCause::EndedReplicas)
    }

    /// Whether a spec describes the same tasks as the deployed one.
    fn keeps_tasks(&self, spec: &ServiceSpec) -> bool {
        let Some(deployed) = self.cluster.deployed_spec(spec.name()) else { return false };

        let written = compare::updated(deployed, spec.clone());
        written.is_none_or(|written| compare::has_same_tasks(deployed, &written))
    }

    /// Notes what the final spec of a service means for the services after it.
    fn record(&mut self, spec: &ServiceSpec) {
        let name = spec.name();
        if !self.keeps_tasks(spec) {
            self.with_new_tasks.insert(name.to_owned());
        }

        let runs = self
            .cluster
            .running
            .get(name)
            .is_some_and(|service| is_active(service, self.cluster.tasks_of(name)));
        let will_run = !spec.is_stopped() && spec.replicas() != Some(0);
        if will_run && (!runs || self.with_new_tasks.contains(name)) {
            self.starting.insert(name.to_owned());
        }
    }
}
