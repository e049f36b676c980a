//! Starts and stops runs at the request of operators.
//!
//! A *run* is one execution of a job. A *one-off job* is a copy of a service, its *source*, that runs a single command.

use std::{ops::RangeInclusive, sync::Arc};

use actors_loops::orchestrator::{runs, task::is_wanted};
use actors_placement::{
    bindings::{
        admission::{self, FoundCopies},
        image_volumes,
    },
    project_specs,
    singleton::is_live,
};
use actors_runtime::injected_bug;
use actors_state::store::{self, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    objects::{Service, TaskState},
    remedy,
    swarm::{JobRun, StartRunRequest, Sticky, StopRunRequest},
    wire::{Mount, ServiceSpec, mount},
    writers::Writer,
};

use super::{
    docker_managers::check_no_docker_manager, service, task_payloads, workloads::check_not_one_off,
};
use crate::control::{Error, validate::ValidService};

/// How many one-off jobs of a service can run at once.
const ACTIVE_MAX: usize = 32;

/// How many one-off jobs of a service can exist, including those that have ended.
const JOBS_MAX: usize = 256;

/// The allowed lengths of the ID of a request.
const REQUEST_ID_BYTES: RangeInclusive<usize> = 8..=32;

/// Returns the job that has accepted a request: the service itself, or the one-off job that was made for the command of
/// the request. Returns `None` for a new request, which is how a repeated request is recognized.
pub fn job_of<'v>(view: &'v View, request: &StartRunRequest) -> Option<&'v Service> {
    let source = view.service(&request.service_id.as_str().into())?;
    let job = if request.is_one_off() {
        view.service_named(request.job_spec(source).name())?
    } else {
        source
    };

    let has_accepted = job.runs()?.request_ids.contains(&request.request_id);
    has_accepted.then_some(job)
}

/// Asks for a run of a scheduled job, or runs a command in a new one-off job with the ID `id`.
/// A repeated request changes nothing, so that its command runs at most once (RUN-1).
pub fn start(
    tx: &mut Transaction,
    id: ServiceId,
    request: &StartRunRequest,
    now: Timestamp,
) -> Result<(), Error> {
    check_request_id(&request.request_id)?;
    let source = Service::clone(service::get(tx, &request.service_id)?);

    let is_repeated = job_of(tx, request).is_some();
    if is_repeated && !injected_bug!(RequestRepeated) {
        return Ok(());
    }
    // The rights of the caller were checked against the service as of `service_version`, and may not cover a newer
    // spec.
    if source.meta.version != request.service_version {
        return Err(store::Error::OutOfSequence.into());
    }

    let mut job = if request.is_one_off() {
        create_one_off(tx, id, &source, request, now)?
    } else {
        check_can_run_without_command(&source, request)?;
        source
    };

    if let Err(why) = runs::request(&mut job, &request.request_id, now.seconds) {
        return Err(Error::FailedPrecondition(format!(
            "skipped, because {why}: wait, or end it with {}",
            remedy::stop_run(job.name())
        )));
    }
    Ok(tx.update(job)?)
}

/// Returns the spec of the one-off job that a request would create, so that the nodes can be asked for its volumes.
pub fn planned_job(view: &View, request: &StartRunRequest) -> Option<ServiceSpec> {
    let source = view.service(&request.service_id.as_str().into())?;
    request.is_one_off().then(|| request.job_spec(source))
}

/// Fails if the job that [`start`] has just created is apart from a volume that no task has used yet.
pub fn check_found_copies(
    view: &View,
    request: &StartRunRequest,
    found: &FoundCopies,
) -> Result<(), Error> {
    let Some(job) = job_of(view, request).filter(|_| !found.is_empty()) else { return Ok(()) };

    admission::check_with_copies(view, None, &Arc::new(job.clone()), found)
        .map_err(Error::FailedPrecondition)
}

fn check_request_id(id: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_lowercase();
    if REQUEST_ID_BYTES.contains(&id.len()) && id.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Error::invalid("the ID of a request must have 8 to 32 lower-case letters and digits"))
}

/// Checks that a request without a command names a scheduled job and overrides nothing. Such a request runs the stored
/// job itself, so there is no copy of the spec that could take overrides.
fn check_can_run_without_command(source: &Service, request: &StartRunRequest) -> Result<(), Error> {
    let has_overrides = !request.image.is_empty()
        || !request.entrypoint.is_empty()
        || !request.env.is_empty()
        || request.streams.is_some();

    if !source.spec.has_schedule() || has_overrides {
        return Err(Error::invalid(
            "name a command after `--`: without one, only a scheduled job runs, and as it is",
        ));
    }
    Ok(())
}

/// Creates the job that runs the command of a request with the settings of `source`. Returns the
/// job with a link to its source, which the caller stores together with the run.
fn create_one_off(
    tx: &mut Transaction,
    id: ServiceId,
    source: &Service,
    request: &StartRunRequest,
    now: Timestamp,
) -> Result<Service, Error> {
    check_cluster_allows_one_offs(tx)?;
    check_one_off_limits(tx, source)?;
    check_not_one_off(source)?;

    let mut spec = request.job_spec(source);
    // As under Compose, a run in a project has anonymous volumes of its own.
    if !source.spec.is_of_project() {
        mount_image_volumes(tx, source, &mut spec);
    }
    if request.has_default_command() {
        check_no_second_server(tx, source, &spec)?;
    }

    project_specs::admit_run(tx, source, &mut spec);
    let valid = ValidService::try_from(Some(spec))?;
    task_payloads::check(tx, id.as_str(), &valid)?;
    service::create(tx, id.clone(), &valid, now)?;

    let mut job = Service::clone(service::get(tx, id.as_str())?);
    job.workload_mut().runs.get_or_insert_default().source_id = source.id.to_string();

    // An error discards the job.
    admission::check(tx, None, &Arc::new(job.clone())).map_err(Error::FailedPrecondition)?;
    Ok(job)
}

/// Refuses to start the program of a server beside its tasks or another such run, on the data that they write to.
fn check_no_second_server(view: &View, source: &Service, job: &ServiceSpec) -> Result<(), Error> {
    let runs_server = |other: &Service| {
        other.spec.facts().server_of_run == source.id.as_str()
            && other.runs().is_some_and(|runs| runs.results.is_empty())
    };
    let is_running = view.tasks_of_service(&source.id).any(|task| is_live(task) || is_wanted(task))
        || view.services().any(|other| runs_server(other));
    if source.spec.is_job() || !is_running {
        return Ok(());
    }

    let mut server = ServiceSpec::clone(&source.spec);
    mount_image_volumes(view, source, &mut server);

    // The facts of the service say whether mounted folders count as data.
    let job = &ServiceSpec {
        annotations: server.annotations.clone(),
        compose: server.compose.clone(),
        ..job.clone()
    };

    let first_slot = 1;
    let written_by =
        |spec| Writer::of_service(spec).map(|writer| writer.data(first_slot)).unwrap_or_default();
    let of_server = written_by(&server);
    let Some(shared) = written_by(job).into_iter().find(|data| data.overlaps_any(&of_server))
    else {
        return Ok(());
    };

    Err(Error::FailedPrecondition(format!(
        "{} is running, and a second copy of its program could corrupt {shared}: name a command, \
         or stop the service first",
        source.name()
    )))
}

/// Gives a job the volumes of the image to which the first replica of `source` is bound. The engine would create
/// empty ones for the job.
pub fn mount_image_volumes(view: &View, source: &Service, job: &mut ServiceSpec) {
    let (Some(source_task), Some(task)) = (source.task_spec(), &mut job.task) else { return };
    let replicas =
        view.tasks_of_service(&source.id).filter(|task| task.desired_state != TaskState::REMOVE);
    let first_slot = replicas.map(|task| task.slot).min().unwrap_or(1);

    for volume in image_volumes::bound(view, source, source_task, first_slot) {
        let mount = Mount {
            r#type: mount::Type::Volume.into(),
            source: volume.name,
            target: volume.path,
            ..Default::default()
        };
        if let Some(container) = task.container_mut()
            && container.mounts.iter().all(|own| own.target != mount.target)
        {
            container.mounts.push(mount);
        }
        task.placement.get_or_insert_default().set_sticky(Sticky::Require);
    }
}

/// Refuses one-off jobs if commands are switched off, or if Docker is a manager.
fn check_cluster_allows_one_offs(view: &View) -> Result<(), Error> {
    if view.default_cluster().is_some_and(|cluster| cluster.spec.exec == Some(false)) {
        let text =
            "commands are switched off in this cluster: see `swarmctl cluster update --exec`";
        return Err(Error::FailedPrecondition(text.to_owned()));
    }

    check_no_docker_manager(view, "does not know one-off runs")
}

/// Refuses another one-off job for a service that has too many.
fn check_one_off_limits(view: &View, source: &Service) -> Result<(), Error> {
    let one_offs: Vec<_> = view
        .services()
        .filter_map(|service| service.runs())
        .filter(|runs| runs.source_id == source.id.as_str())
        .collect();
    // A one-off job has a single run, so the job is active until it has a result.
    let active = one_offs.iter().filter(|runs| runs.results.is_empty()).count();

    if one_offs.len() >= JOBS_MAX || active >= ACTIVE_MAX {
        return Err(Error::FailedPrecondition(format!(
            "a service can have {JOBS_MAX} one-off jobs, and {ACTIVE_MAX} at once: wait, or remove \
             some with `swarmctl service rm`"
        )));
    }
    Ok(())
}

/// Stops the run with the given request ID, or the active run if the request names none.
pub fn stop(tx: &mut Transaction, request: &StopRunRequest, now: Timestamp) -> Result<(), Error> {
    let mut job = Service::clone(service::get(tx, &request.service_id)?);
    let names_run = !request.request_id.is_empty();

    // A run that is named by its request ID need not have started yet.
    let may_have_run = job.runs().is_some_and(|runs| names_run || runs.active.is_some());
    if !may_have_run {
        return Err(Error::FailedPrecondition(format!("service {} has no active run", job.name())));
    }

    let is_meant = |run: &JobRun| {
        let has_started = run.has_started();
        if names_run { run.request_id == request.request_id } else { has_started }
    };
    runs::stop(&mut job, is_meant, "an operator has stopped it", now.seconds);
    Ok(tx.update(job)?)
}
