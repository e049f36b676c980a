//! `swarmctl run`: runs a command in a new task that has the settings of a service.

mod from_files;
mod node_paths;
mod overrides;
mod volume_data;
mod volume_paths;

use std::env;

use clap::Args;
use protocol::{compose_container::labels_of_run, swarm::RunOptions, wire::ServiceSpec};
use swarm_client::Error;

use self::{
    node_paths::{NodePaths, UserFolder, on_node_of_data},
    overrides::Overrides,
};
use super::{
    exec::{ComposeStreams, service_and_command},
    target::DeployedProject,
    up::PullPolicy,
};
use crate::{
    accept::Acceptance,
    connection::Connection,
    service::runs::{self, RunFlags},
    stack::{
        files::ProjectFiles,
        objects::{self, spec_of},
    },
    task::exec::StreamFlags,
    text, value,
};

/// `swarmctl run`.
#[derive(Args)]
#[command(
    after_help = "The task has the settings in the compose files, or without files the deployed ones."
)]
pub(crate) struct RunInProject {
    #[command(flatten)]
    streams: ComposeStreams,
    #[command(flatten)]
    preparation: Preparation,
    #[command(flatten)]
    overrides: Overrides,
    /// Print the ID of the job and return once the command has started
    #[arg(short, long)]
    detach: bool,
    /// Override the entrypoint, which gets the command as its arguments [default: the container's entrypoint]
    #[arg(long)]
    entrypoint: Option<String>,
    /// Set an environment variable (NAME=VALUE), or pass on that of this process (NAME)
    #[arg(short, long, value_parser = value::variable)]
    env: Vec<String>,
    /// Remove the container when it has ended, instead of an hour later. Only the output of a detached run is kept, for `logs --since`
    #[arg(long)]
    rm: bool,
    /// Service, as the compose file names it, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE COMMAND")]
    words: Vec<String>,
}

/// The flags about what happens before the command.
#[derive(Args)]
struct Preparation {
    /// Build the images first [default: only those that are missing]
    #[arg(long)]
    build: bool,
    /// Do not start the dependencies of the service
    #[arg(long)]
    no_deps: bool,
    /// When to look for newer versions of images [default: missing]
    #[arg(long, value_enum)]
    pull: Option<PullPolicy>,
    /// Show no progress
    #[arg(short, long, visible_alias = "quiet-build")]
    quiet: bool,
    /// Remove services that are no longer in the compose files
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    acceptance: Acceptance,
    /// Whether a command or an entrypoint replaces that of the service.
    #[arg(skip)]
    has_command: bool,
}

/// Implements `swarmctl run SERVICE [COMMAND]`: runs the command in a new task with the settings of the service. Unless
/// it is detached, this process ends with the exit code of the command.
///
/// A job with a schedule is run as it is deployed, unless a command or a flag changes its settings.
pub(super) async fn run(
    mut flags: RunInProject,
    files: ProjectFiles,
    connection: &Connection,
) -> Result<(), Error> {
    let (given_name, command) = service_and_command(flags.words.clone());
    flags.preparation.has_command = !command.is_empty() || flags.entrypoint.is_some();

    let mut project = DeployedProject::open(&files, connection).await?;
    let key = match project.service(&given_name) {
        Ok(service) => project.key_of(service).to_owned(),
        // A service that is not deployed yet can only be named by its key in the files.
        Err(_) => given_name.clone(),
    };

    let mut run = RunFlags {
        detach: flags.detach,
        env: files.with_values(&flags.env),
        removes_job: flags.rm,
        command,
        ..Default::default()
    };
    if let Some(entrypoint) = &flags.entrypoint {
        set_entrypoint(&mut run, entrypoint)?;
    }

    let has_overrides = !run.command.is_empty() || flags.changes_settings();
    let is_scheduled = project.service(&key).is_ok_and(|service| spec_of(service).has_schedule());
    if is_scheduled && !has_overrides {
        text::report_line(format!("Running the scheduled job {key} as it is deployed"));
    } else {
        // The run gets a job of its own, whose spec is that of the service with the flags applied.
        flags.prepare_job(&mut run, &mut project, &key, &files, connection).await?;
    }

    run.service = project.service(&key)?.id.clone();
    // Only a run with a job of its own can be connected to this terminal, not that of a scheduled job.
    let attaches = run.is_one_off() && !run.detach;
    run.streams = if attaches { flags.streams.flags() } else { StreamFlags::default() };
    Box::pin(runs::run(&mut project.client, &run)).await
}

/// Makes the first word of the entrypoint and the command the program, and the other words its arguments.
fn set_entrypoint(run: &mut RunFlags, entrypoint: &str) -> Result<(), Error> {
    let mut words = compose::notation::words(entrypoint)
        .map_err(|why| Error::usage(format!("--entrypoint: {why}")))?;
    words.append(&mut run.command);
    if words.is_empty() {
        return Err(Error::usage(
            "an empty --entrypoint needs a command: name it after the service",
        ));
    }

    run.entrypoint = Some(words.remove(0));
    run.command = words;
    Ok(())
}

/// Returns the other node on which the project has data in the paths of `--volume`, for a run without compose files.
async fn node_of_data(
    project: &mut DeployedProject,
    additions: &ServiceSpec,
) -> Result<Option<String>, Error> {
    let stored = objects::stored_stack(&mut project.client, &project.name).await?;
    let folder = env::current_dir()?;
    let mounts = Vec::from_iter(additions.bind_mounts());

    let node_id = NodePaths::new(&stored.places, UserFolder::Other(&folder), &project.client)
        .other_node(&mounts)?;
    if node_id.is_some() {
        text::findings::print(&Vec::from_iter(mounts.into_iter().map(on_node_of_data)));
    }
    Ok(node_id.map(str::to_owned))
}

impl RunInProject {
    fn changes_settings(&self) -> bool {
        let Preparation { build, pull, remove_orphans, .. } = self.preparation;
        let needs_files = build || pull.is_some() || remove_orphans;
        needs_files
            || self.entrypoint.is_some()
            || !self.env.is_empty()
            || !self.overrides.is_empty()
    }

    /// Fills `run` with the spec and the labels of the job for one run of the service `key`, with the flags applied.
    ///
    /// If the spec comes from the compose files, this also deploys the dependencies of the service and waits for them.
    /// Otherwise the run uses the spec of the deployed service.
    async fn prepare_job(
        &self,
        run: &mut RunFlags,
        project: &mut DeployedProject,
        key: &str,
        files: &ProjectFiles,
        connection: &Connection,
    ) -> Result<(), Error> {
        let mut additions =
            Box::pin(self.overrides.additions(&project.client, files.outline()?.as_ref())).await?;

        // Without a spec in the request, the leader copies that of the deployed service.
        let mut spec: Option<ServiceSpec> = None;
        let mut labels = labels_of_run(&project.name, key);
        // If this machine is no node, the paths of `--volume` have to be uploaded like those in the files.
        let sends_paths = !project.client.is_local() && additions.bind_mounts().next().is_some();
        let uses_compose_files =
            project.defined_keys.contains(key) || self.preparation.build || sends_paths;
        if uses_compose_files {
            let flags = &self.preparation;
            let prepared =
                from_files::prepare(project, key, flags, &mut additions, files, connection).await?;

            run.file_changes = prepared.file_changes;
            spec = Some(prepared.spec);
            // If the user has allowed the service to start without the data of a lost folder, the run may do so too.
            labels.extend(spec.as_ref().and_then(ServiceSpec::fresh_start_label_for_run));
        } else if !self.overrides.is_empty() {
            spec = project.service(key)?.spec.clone();
        }

        // `from_files::prepare` has moved some bind mounts of `--volume` into the spec. Any that remain are paths of one
        // node, so the run must be placed there.
        let mounts_paths = additions.bind_mounts().next().is_some();
        if mounts_paths {
            let data_node =
                if uses_compose_files { None } else { node_of_data(project, &additions).await? };
            run.mounts_local_paths = data_node.is_none();
            additions.add_pin(data_node.as_ref().unwrap_or(&project.client.node_id));
        }

        let mut options =
            RunOptions { spec, labels, is_removed: self.rm && self.detach, keeps_aliases: false };
        self.overrides.apply(&additions, &mut options)?;
        run.options = Some(Box::new(options));
        Ok(())
    }
}
