//! Prepares a run with the settings in the compose files. It replaces no running task.
//!
//! A service that is not deployed yet becomes a *placeholder*, which has no tasks. Its runs, networks and data then belong
//! to the project as those of any other service do.

use std::{collections::BTreeMap, time::Duration};

use compose::{Condition, Dependencies, Stack, StackService, project_service_name};
use protocol::{
    container_option::PORT_ADDRESS,
    finding::Finding,
    remedy,
    swarm::{StackRevision, stack_revision::State},
    wire::{ContainerSpec, ServiceSpec},
};
use rollout::health::is_active;
use swarm_client::{
    Error,
    convergence::{ServiceWaits, Stage},
};
use tokio::time::{sleep, timeout};

use super::{
    Preparation,
    volume_paths::{PlannedPaths, remove_replaced_mounts},
};
use crate::{
    accept,
    connection::Connection,
    service::ApplyOptions,
    stack::{
        commands::{lifecycle::start::START_TIMEOUT, target::DeployedProject},
        deploy::deploy_stack,
        files::{ProjectFiles, file_findings, without_refusals},
        objects::{self, spec_of},
        options::{BuildPolicy, DeployOptions},
        project::check_run_checkout,
        staging::{rehearse, stage},
    },
    text,
};

/// A run whose dependencies and inputs are in the cluster.
pub(super) struct PreparedRun {
    /// The spec that `up` would give the service.
    pub(super) spec: ServiceSpec,
    /// What the start of the run changes in sent folders.
    pub(super) file_changes: Vec<Finding>,
}

/// Prepares `swarmctl run` for the service `key` from the compose files: deploys the dependencies that do not run,
/// waits for them, and uploads the image and the files of the service. Returns the spec for the run, which is not
/// started yet.
///
/// `additions` holds what flags such as `--volume` add. Bind mounts that cannot simply be mounted from this machine are
/// moved from there into the returned spec, and are treated like mounts in the files.
pub(super) async fn prepare(
    project: &mut DeployedProject,
    key: &str,
    flags: &Preparation,
    additions: &mut ServiceSpec,
    files: &ProjectFiles,
    connection: &Connection,
) -> Result<PreparedRun, Error> {
    let name = project_service_name(&project.name, key);
    let mut stack = needed_services(key, flags, files)?;
    let in_files = stack.service(&name).expect("it is selected").clone();
    text::findings::print(&file_findings(&stack));
    // The deployment below must not print the warnings again.
    stack.warnings.clear();

    await_deployment_in_progress(project, &stack, &name).await?;

    let mut staging_options = deploy_options(flags, files);
    let mut moved_mounts =
        take_and_check_mounts(project, &stack, &name, additions, &staging_options).await?;

    *staging_options.written_by_run = moved_mounts.writes_of_run(&in_files.spec);

    if project.named(&name).is_none() {
        // The service is not deployed yet, so it is among the prerequisites below, whose deployment builds its image.
        // `stage` must not build the image again.
        staging_options.builds = BuildPolicy::Missing;
    }

    let prerequisites = prerequisites_of_run(project, stack.clone(), &name).await?;
    let mut run_stack = stack;
    run_stack.retain(|service| service.key == key);
    moved_mounts.add_to(&mut run_stack, &name);

    if !prerequisites.services.is_empty() || flags.remove_orphans {
        Box::pin(deploy_prerequisites(
            project,
            prerequisites,
            &run_stack,
            flags,
            files,
            connection,
        ))
        .await?;
    }
    await_dependencies(project, &in_files.depends_on).await?;

    // `stage` uploads what the service needs, and returns its spec without deploying it.
    let mut staged = Box::pin(stage(&mut project.client, run_stack, &staging_options)).await?;
    let mut spec = staged.specs.remove(0);
    moved_mounts.note_volumes(&spec);
    text::findings::print(&moved_mounts.findings);

    restore_ports(&in_files.spec, &mut spec)?;
    Ok(PreparedRun { spec, file_changes: staged.file_changes })
}

/// Deploys the services that a run needs, and with `--remove-orphans` removes those that are no longer in the files.
///
/// If possible, it first checks in a dry run that the leader accepts `run_stack`, the service of the run, so that a refused
/// run starts no dependency.
async fn deploy_prerequisites(
    project: &mut DeployedProject,
    prerequisites: Stack,
    run_stack: &Stack,
    flags: &Preparation,
    files: &ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    // The leader can only plan the run if all its prerequisites exist, if only as stopped services.
    let exists = |service: &StackService| project.named(service.owner_name()).is_some();
    if prerequisites.services.iter().all(exists) {
        let options = deploy_options(flags, files);
        Box::pin(rehearse(&mut project.client, run_stack.clone(), options)).await?;
    }

    // The dependencies start as in `up`, with their own commands and volumes.
    let deployment = DeployOptions {
        prune: Some(flags.remove_orphans),
        is_run_itself: false,
        has_run_command: false,
        ..deploy_options(flags, files)
    };
    deploy_stack(prerequisites, deployment, connection).await?;
    project.refresh().await?;
    Ok(())
}

/// Takes the paths that need the plan out of `additions`. Fails if the run of the service `name`, or one of its
/// dependencies in `stack`, could write to the data of another checkout, or if a path has outdated files inside it.
async fn take_and_check_mounts(
    project: &mut DeployedProject,
    stack: &Stack,
    name: &str,
    additions: &mut ServiceSpec,
    options: &DeployOptions,
) -> Result<PlannedPaths, Error> {
    let stored = objects::stored_stack(&mut project.client, &project.name).await?;
    let folder = stack.project_folder.clone().unwrap_or_default();
    let service = &stack.service(name).expect("it is selected").spec;
    let mut paths =
        PlannedPaths::take(additions, service, &folder, &stored.places, &project.client)?;
    paths.heed_recorded_folder(&folder, &stored.folder);
    accept::check(&paths.findings, &options.acceptance.harms.codes)?;

    let mut as_run = stack.clone();
    paths.add_to(&mut as_run, name);
    if let Some(added) = additions.container() {
        remove_replaced_mounts(&mut as_run, name, &added.mounts);
    }

    check_run_checkout(&project.client, &as_run, &stored, options)?;
    Ok(paths)
}

/// Returns a service with its dependencies. As under Compose, a run has no `pre_start` hooks.
fn needed_services(key: &str, flags: &Preparation, files: &ProjectFiles) -> Result<Stack, Error> {
    let keys = [key.to_owned()];
    let mut stack = without_refusals(files.stack_for(&keys, |_| Ok(()))?)?;
    stack
        .select(&keys, if flags.no_deps { Dependencies::Excluded } else { Dependencies::Included });

    let name = project_service_name(&stack.name, key);
    stack.retain(|service| service.key == key || service.owner_name() != name);
    Ok(stack)
}

fn deploy_options(flags: &Preparation, files: &ProjectFiles) -> DeployOptions {
    let mut manner = ApplyOptions::default().detached();
    manner.quiet = flags.quiet;

    DeployOptions {
        manner,
        builds: if flags.build { BuildPolicy::All } else { BuildPolicy::Missing },
        is_build_requested: flags.build,
        pull: flags.pull.map(Into::into),
        is_named: files.has_project_name(),
        is_for_run: true,
        is_run_itself: true,
        has_run_command: flags.has_command,
        acceptance: flags.acceptance.clone(),
        ..Default::default()
    }
}

/// Waits while another deployment of the project, such as that of `up --detach`, may still change services. Fails after
/// `START_TIMEOUT`.
///
/// A run of the service `name` first deploys what it lacks, such as a stopped database. That would become the newest
/// deployment, and the earlier one would never finish. So there is no wait if the run has nothing to deploy.
async fn await_deployment_in_progress(
    project: &mut DeployedProject,
    stack: &Stack,
    name: &str,
) -> Result<(), Error> {
    let is_unfinished = |revision: &StackRevision| {
        let may_roll_back = revision.options.is_some_and(|options| options.rollback_on_failure);
        // `is_written` is set once the rollout has stored all its services. Only a rollback changes them after that.
        let may_write_services = !revision.is_written || may_roll_back;
        revision.state() == State::RollingOut && may_write_services
    };

    for seconds_waited in 0..START_TIMEOUT.as_secs() {
        let stored = objects::stored_stack(&mut project.client, &project.name).await?;
        let revisions = stored.stack.unwrap_or_default().revisions;
        project.refresh().await?;
        let newest_revision = revisions.first();
        if !newest_revision.is_some_and(is_unfinished) {
            return Ok(());
        }
        let to_deploy = prerequisites_of_run(project, stack.clone(), name).await?;
        if to_deploy.services.is_empty() {
            return Ok(());
        }

        if seconds_waited == 0 {
            text::report_line("Waiting for the deployment in progress");
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(Error::Failed(format!(
        "a deployment is still in progress: see {}",
        remedy::inspect_stack(&project.name)
    )))
}

/// Returns the stack that must be deployed before a run of the service `name`: the dependencies that do not run, and a
/// placeholder for the service itself if it is not deployed.
async fn prerequisites_of_run(
    project: &mut DeployedProject,
    mut stack: Stack,
    name: &str,
) -> Result<Stack, Error> {
    let tasks = project.tasks().await?;
    let is_missing = |service: &StackService| match project.named(service.owner_name()) {
        None => true,
        Some(_) if service.spec.name() == name => false,
        Some(deployed) => {
            !is_active(deployed, &tasks)
                && !spec_of(deployed).is_asleep()
                && !spec_of(deployed).has_schedule()
        }
    };

    for service in stack.services.iter_mut().filter(|service| service.spec.name() == name) {
        service.spec.make_placeholder();
    }
    stack.retain(is_missing);
    stack.drop_unused_payloads();
    Ok(stack)
}

/// Gives a staged spec the ports in the files, for `--service-ports`.
fn restore_ports(in_files: &ServiceSpec, spec: &mut ServiceSpec) -> Result<(), Error> {
    spec.endpoint.clone_from(&in_files.endpoint);

    let Some((wanted, container)) = in_files.container().zip(spec.container_mut()) else {
        return Ok(());
    };
    wanted
        .option(PORT_ADDRESS)
        .try_for_each(|address| container.add_option(PORT_ADDRESS, address))
        .map_err(Error::Failed)
}

/// Waits until the dependencies of a run meet their `depends_on` conditions, which are given by the full names of the
/// services. Skips a dependency that is not deployed. Fails after `START_TIMEOUT`.
async fn await_dependencies(
    project: &mut DeployedProject,
    conditions: &BTreeMap<String, Condition>,
) -> Result<(), Error> {
    let mut waits = ServiceWaits::default();
    for (name, condition) in conditions {
        let Some(service) = project.named(name) else { continue };
        let has_check = spec_of(service).container().is_some_and(ContainerSpec::has_health_check);

        let goal = match condition {
            // This is stricter than the files ask for: it waits until the dependency is healthy. A service that starts
            // too early is restarted, but a run would fail for good.
            Condition::Started if has_check => Stage::Running,
            Condition::Unconditional | Condition::Started => Stage::Started,
            // A service with a health check counts as running only once it is healthy.
            Condition::Healthy => Stage::Running,
            Condition::Completed => Stage::Converged,
        };
        waits.add(name, &service.id, service.spec_version.map(|version| version.index), goal);
    }

    // Poll once first, so that the message appears only if there is something to wait for.
    waits.poll(&mut project.client).await?;
    if let Some(status) = waits.status() {
        text::report_line(format!("Waiting for {status}"));
    }

    if let Ok(outcome) = timeout(START_TIMEOUT, waits.finish(&mut project.client)).await {
        return outcome;
    }
    Err(Error::Failed(format!(
        "timed out after {} s waiting for a dependency, so the run was not started; last status of {}",
        START_TIMEOUT.as_secs(),
        waits.status().unwrap_or_default()
    )))
}
