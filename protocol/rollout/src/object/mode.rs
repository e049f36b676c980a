//! The modes of services, and what depends on the mode: the text with the count of replicas, and
//! scaling.

use protocol::{
    swarm::JobRuns,
    wire::{
        Service, ServiceSpec, list_service_statuses_response::ServiceStatus, service_spec::Mode,
    },
};

/// The mode of a service; a service without one is replicated.
pub fn mode(service: &Service) -> Option<&Mode> {
    service.spec.as_ref()?.mode.as_ref()
}

/// Whether a service runs one task per node, once or for good.
pub fn is_global(service: &Service) -> bool {
    matches!(mode(service), Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

/// Whether the tasks of a service run until they complete.
pub fn is_job(service: &Service) -> bool {
    matches!(mode(service), Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)))
}

/// The names of the modes, as in flags and filters.
pub const NAMES: [&str; 4] = ["replicated", "global", "replicated-job", "global-job"];

/// The name of the mode of a service.
pub fn name(service: &Service) -> &'static str {
    let [replicated, global, replicated_job, global_job] = NAMES;
    match mode(service) {
        Some(Mode::Replicated(_)) | None => replicated,
        Some(Mode::Global(_)) => global,
        Some(Mode::ReplicatedJob(_)) => replicated_job,
        Some(Mode::GlobalJob(_)) => global_job,
    }
}

/// The mode as a page shows it; none for replicated services, whose number of replicas says it.
pub fn shown(service: &Service) -> Option<&'static str> {
    match mode(service)? {
        Mode::Replicated(_) => None,
        Mode::Global(_) => Some("global"),
        Mode::ReplicatedJob(_) => Some("replicated job"),
        Mode::GlobalJob(_) => Some("global job"),
    }
}

/// How many tasks run, or for a job have completed, and how many should.
pub fn replicas(service: &Service, status: &ServiceStatus) -> String {
    if let Some(runs) = service.runs()
        && runs.active.is_none()
    {
        return state_between_runs(service, runs);
    }

    let running = status.running_tasks;
    let completed = status.completed_tasks;
    match mode(service) {
        Some(Mode::Replicated(mode)) => {
            format!("{running}/{}{}", mode.replicas, remarks_on_replicas(service))
        }
        Some(Mode::Global(_)) => format!("{running}/{} global", status.desired_tasks),
        Some(Mode::ReplicatedJob(job)) => {
            format!("{completed}/{} completed", job.total_completions)
        }
        // Tasks that have completed are not desired any more.
        Some(Mode::GlobalJob(_)) => {
            format!("{completed}/{} completed", completed.saturating_add(status.desired_tasks))
        }
        None => String::new(),
    }
}

/// Describes a job that has no active run, and so no tasks to count: its schedule and its last run. A one-off job has
/// no schedule, so only its run is shown.
fn state_between_runs(service: &Service, runs: &JobRuns) -> String {
    let last_run = runs.all().next().map(|run| run.state());
    let has_schedule = service.spec.as_ref().is_some_and(|spec| spec.has_schedule());
    if !has_schedule {
        return last_run.unwrap_or("idle").to_owned();
    }

    let has_next_run = runs.next_due().is_some();
    let schedule = if has_next_run { "scheduled" } else { "paused" };
    match last_run {
        Some(last) => format!("{schedule}, last {last}"),
        None => schedule.to_owned(),
    }
}

/// Returns the text after a count of replicas, which explains surprising numbers: canaries run in
/// addition to the replicas, and autoscaling changes them.
fn remarks_on_replicas(service: &Service) -> String {
    let canaries = if service.trial().is_some() { " with canaries" } else { "" };

    match service.spec.as_ref().and_then(ServiceSpec::autoscale_range_text) {
        Some(range) => format!("{canaries} (auto {range})"),
        None => canaries.to_owned(),
    }
}

/// The error for an attempt to scale an autoscaled service by hand.
pub const AUTOSCALED: &str = "the replicas of this service follow its load: change their range \
    with `swarmctl service update --autoscale MIN-MAX`, or use `--autoscale none`";

/// Sets the number of replicas, for a job that of completions.
pub fn scale_spec(spec: &mut ServiceSpec, replicas: u64) -> Result<(), &'static str> {
    if spec.is_autoscaled() {
        return Err(AUTOSCALED);
    }

    match &mut spec.mode {
        Some(Mode::Replicated(mode)) => mode.replicas = replicas,
        Some(Mode::ReplicatedJob(job)) => job.total_completions = replicas,
        Some(Mode::Global(_) | Mode::GlobalJob(_)) | None => {
            return Err("scale can only be used with replicated or replicated-job mode");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::wire::{GlobalJob, GlobalService, ReplicatedJob, ReplicatedService, ServiceSpec};

    use super::*;

    #[test]
    fn jobs_show_their_completions_and_others_their_replicas() {
        let status = ServiceStatus {
            desired_tasks: 3,
            running_tasks: 1,
            completed_tasks: 2,
            ..ServiceStatus::default()
        };
        let check = |mode, expected: (Option<&str>, &str)| {
            let spec = ServiceSpec { mode: Some(mode), ..ServiceSpec::default() };
            let service = Service { spec: Some(spec), ..Service::default() };
            assert_eq!((shown(&service), &*replicas(&service, &status)), expected);
            assert_eq!(name(&service).replace('-', " "), expected.0.unwrap_or("replicated"));
        };
        check(Mode::Replicated(ReplicatedService { replicas: 4 }), (None, "1/4"));
        check(Mode::Global(GlobalService {}), (Some("global"), "1/3 global"));
        let job = ReplicatedJob { max_concurrent: 3, total_completions: 7 };
        check(Mode::ReplicatedJob(job), (Some("replicated job"), "2/7 completed"));
        check(Mode::GlobalJob(GlobalJob {}), (Some("global job"), "2/5 completed"));
    }
}
