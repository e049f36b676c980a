//! The flags of `service create` and `service update`, and what they change in a spec.
//!
//! Only given flags take effect. Lists replace the existing values, except for `--bind`, `--volume`,
//! `--npipe` and `--tmpfs`, which add mounts.

mod changes;
mod edit;
mod flag;
mod health;
mod hosts;
#[cfg(test)]
mod list_tests;
mod mounts;
mod name;
mod options;
mod parts;
mod placement;
mod references;
mod resources;
mod restart;
mod rollout;
mod routes;
mod security;
mod service;
mod tasks;
#[cfg(test)]
mod tests;

use clap::{Args, ValueEnum};
use protocol::wire::{
    GlobalJob, GlobalService, ReplicatedJob, ReplicatedService, ServiceSpec, service_spec,
};
use swarm_client::Error;

pub(super) use self::{changes::ServiceChanges, references::References};
use self::{
    changes::UpdateChanges,
    references::{ChangedReferences, NewReferences},
};
use super::change::ApplyOptions;
use crate::accept::{Acceptance, AcceptedHarms};

/// The mode of a service.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

/// `service create`.
#[derive(Args)]
pub(crate) struct CreateService {
    /// Service mode [default: replicated, or replicated-job with --schedule]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    #[command(flatten)]
    changes: ServiceChanges,
    #[command(flatten)]
    references: NewReferences,
    #[command(flatten)]
    pub(super) harms: AcceptedHarms,
    #[command(flatten)]
    pub(super) manner: ApplyOptions,
    /// Image, followed by the arguments of its command; replaces --image and --args
    #[arg(trailing_var_arg = true, value_name = "IMAGE")]
    words: Vec<String>,
}

impl CreateService {
    /// Returns the spec of the new service, its flags, and the references that a manager resolves.
    pub(super) fn spec(self) -> Result<(ServiceSpec, ServiceChanges, References), Error> {
        let changes = self.changes;
        // As in Docker, a service whose image follows the flags needs no name.
        let has_name = changes.has("name") || !changes.has("image");
        if !has_name || !changes.has("image") && self.words.is_empty() {
            return Err(Error::usage("--name and --image are mandatory"));
        }

        let is_scheduled = changes.is_scheduled();
        let mode = initial_mode(self.mode, is_scheduled)?;
        let mut spec = ServiceSpec { mode: Some(mode), ..ServiceSpec::default() };
        if !changes.has("name") {
            spec.annotations.get_or_insert_default().name = name::random();
        }
        set_image(&mut spec, &self.words, &changes)?;

        // A scheduled job does not get the default restart policy: endless restarts of one run would hold up all
        // later runs.
        if !is_scheduled {
            restart::restart_policy(&mut spec);
        }
        rollout::set_implicit(&mut spec);
        changes.apply(&mut spec)?;
        if let Some(service_spec::Mode::ReplicatedJob(job)) = &mut spec.mode {
            complete_job(job, changes.has("replicas") || changes.has("total-completions"));
        }

        let references = References::of_new(&self.references, &changes)?;
        Ok((spec, changes, references))
    }
}

/// Returns the mode of a new service, before flags set its replicas. Only a job can have a schedule.
fn initial_mode(flag: Option<Mode>, is_scheduled: bool) -> Result<service_spec::Mode, Error> {
    let default = if is_scheduled { Mode::ReplicatedJob } else { Mode::Replicated };
    let mode = flag.unwrap_or(default);
    if is_scheduled && matches!(mode, Mode::Replicated | Mode::Global) {
        return Err(service::only_in("--schedule", "replicated-job or global-job"));
    }

    Ok(match mode {
        Mode::Replicated => service_spec::Mode::Replicated(ReplicatedService { replicas: 1 }),
        Mode::Global => service_spec::Mode::Global(GlobalService {}),
        Mode::ReplicatedJob => service_spec::Mode::ReplicatedJob(ReplicatedJob::default()),
        Mode::GlobalJob => service_spec::Mode::GlobalJob(GlobalJob {}),
    })
}

/// Sets what follows the flags in Docker's command line: the image, then the arguments.
fn set_image(
    spec: &mut ServiceSpec,
    words: &[String],
    changes: &ServiceChanges,
) -> Result<(), Error> {
    let [image, args @ ..] = words else { return Ok(()) };
    if changes.has("image") {
        return Err(Error::usage("create command takes no arguments"));
    }
    if changes.has("args") && !args.is_empty() {
        return Err(Error::usage("--args cannot be used with arguments after the image"));
    }
    let container = parts::container(spec)?;
    container.image.clone_from(image);
    container.args = args.to_vec();
    Ok(())
}

/// As in Docker, a job with one of its two numbers has the same for the other. Without both, it has
/// one task.
fn complete_job(job: &mut ReplicatedJob, has_total: bool) {
    if !has_total {
        job.total_completions = job.max_concurrent.max(1);
    }
    if job.max_concurrent == 0 {
        job.max_concurrent = job.total_completions;
    }
}

/// `service update`.
#[derive(Args)]
#[command(
    after_help = "A flag for a list, such as --env, replaces the whole list. Its -add and -rm flags change single items, and only -rm drops some of the variables, labels, sysctls or mounts."
)]
pub(crate) struct UpdateService {
    /// Service ID or name
    service: String,
    /// Replace the tasks even if their spec is unchanged
    #[arg(long)]
    force: bool,
    /// Roll back to the previous spec
    #[arg(long)]
    rollback: bool,
    #[command(flatten)]
    changes: UpdateChanges,
    /// Run the command without arguments
    #[arg(long, conflicts_with = "args")]
    no_args: bool,
    #[command(flatten)]
    references: ChangedReferences,
    #[command(flatten)]
    pub(super) acceptance: Acceptance,
    #[command(flatten)]
    pub(super) manner: ApplyOptions,
}

impl UpdateService {
    /// Returns the name or ID of the service, and its changes. Invalid values are rejected here,
    /// before the client connects.
    pub(super) fn changes(self) -> Result<(String, ServiceChanges, References), Error> {
        let UpdateChanges(mut changes) = self.changes;
        changes.force_update = self.force;
        changes.no_args = self.no_args;
        changes.rollback = self.rollback;
        let references = References::of_update(&self.references, &changes)?;
        if self.rollback && !(changes.is_empty() && references == References::default()) {
            return Err(Error::usage("other flags may not be combined with --rollback"));
        }
        // The mode of the service is not known yet. One of these accepts all flags that any accepts.
        changes.check(service_spec::Mode::Replicated(ReplicatedService::default())).or_else(
            |error| {
                let job = service_spec::Mode::ReplicatedJob(ReplicatedJob::default());
                changes.check(job).map_err(|_| error)
            },
        )?;
        Ok((self.service, changes, references))
    }
}
