//! Executes the stages of a command, one after the other.

mod cluster;
mod waits;

use std::time::Duration;

use protocol::swarm::{
    CommandStage, CommandStep, ProjectCommand,
    command_step::{Action, RemovedKind},
    project_command::State,
};
use rollout::manner::{Interruption, MannerLease};
use tokio::time::{Instant, sleep};

pub use self::cluster::{Cluster, Fault};
use self::waits::StageWait;

/// How long the tasks of removed services may keep a network from being removed.
const NETWORK_RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the containers of removed services may keep a volume from being deleted.
const VOLUME_RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How many errors a command keeps. One is enough to fail it.
const ERRORS_MAX: usize = 50;

/// With how many findings a command takes no more from its stages.
const FINDINGS_MAX: usize = 100;

/// Returns how many stages of a command are certainly done. The last one that has begun may have been interrupted.
pub fn finished_stages(command: &ProjectCommand) -> usize {
    command.begun_stages.saturating_sub(1) as usize
}

/// Executes a command to its end, and sets its state and errors. A stage that has begun before is repeated.
pub async fn execute(
    command: &mut ProjectCommand,
    cluster: &impl Cluster,
) -> Result<(), Interruption> {
    let stages = command.stages.clone();
    let first_unfinished = finished_stages(command);

    for (position, stage) in stages.iter().enumerate().skip(first_unfinished) {
        if stage.needs_success && !command.errors.is_empty() {
            break;
        }

        command.begun_stages = position as u32 + 1;
        cluster.begin_stage(command).await?;

        let is_last = position + 1 == stages.len();
        let wait = if is_last {
            StageWait::for_last(stage, &stages[..position])
        } else {
            StageWait::new(stage)
        };
        Box::pin(execute_in_manner(stage, wait, command, cluster)).await?;
    }

    let has_succeeded = command.errors.is_empty();
    command.set_state(if has_succeeded { State::Completed } else { State::Failed });
    Ok(())
}

/// Returns the ID of the service that a step stops or restarts.
fn changed_service_id(step: &CommandStep) -> Option<String> {
    let is_change = matches!(step.action, Some(Action::Stop(_) | Action::Start(_)));
    is_change.then(|| step.id.clone())
}

/// Executes a stage with the timeout or the kill of its command, and adds the findings and errors to the command.
///
/// The manner covers only the services of this stage, because a later request can still take over the others.
async fn execute_in_manner<'s>(
    stage: &'s CommandStage,
    wait: StageWait<'s>,
    command: &mut ProjectCommand,
    cluster: &impl Cluster,
) -> Result<(), Interruption> {
    let service_ids = stage.steps.iter().filter_map(changed_service_id).collect();
    let lease =
        MannerLease::begin(cluster, service_ids, command.manner.unwrap_or_default()).await?;

    if command.findings.len() < FINDINGS_MAX {
        command.findings.extend_from_slice(lease.findings());
    }

    let errors = lease.during(cluster, Box::pin(execute_stage(stage, wait, cluster))).await?;
    command.errors.extend(errors);
    command.errors.truncate(ERRORS_MAX);
    Ok(())
}

/// Does all steps of a stage, and waits for their tasks. Returns what has gone wrong.
async fn execute_stage<'s>(
    stage: &'s CommandStage,
    mut wait: StageWait<'s>,
    cluster: &impl Cluster,
) -> Result<Vec<String>, Interruption> {
    let mut errors = Vec::new();

    for step in &stage.steps {
        match execute_step(step, cluster, &mut wait).await {
            Ok(()) => {}
            Err(Fault::Interrupted(interruption)) => return Err(interruption),
            Err(fault) => errors.push(format!("cannot {}: {fault}", describe(step))),
        }
    }

    errors.extend(wait.finish(cluster).await?);
    Ok(errors)
}

/// Executes one step of a command: stops or starts a service, removes an object, or deletes a volume. It does not wait for
/// tasks, but adds those that must start or end to `wait`, which the caller awaits after all steps of the stage.
///
/// The removal of an object that is still in use is retried until a deadline. Stopping or removing an object that no longer
/// exists succeeds.
async fn execute_step<'s>(
    step: &'s CommandStep,
    cluster: &impl Cluster,
    wait: &mut StageWait<'s>,
) -> Result<(), Fault> {
    let Some(action) = &step.action else {
        return Err(Fault::Refused("this release does not know the step".to_owned()));
    };

    match action {
        Action::Stop(stop) => {
            ignore_absence(cluster.change_service(step).await.map(drop))?;
            wait.expect_end(step, &stop.tasks_with_hooks);
        }
        Action::Start(start) => {
            let spec_version = cluster.change_service(step).await?;
            wait.expect_start(step, start, spec_version);
        }
        Action::Remove(kind) => {
            let kind =
                RemovedKind::try_from(*kind).map_err(|error| Fault::Refused(error.to_string()))?;
            let deadline = wait.began() + NETWORK_RELEASE_TIMEOUT;
            remove_when_released(deadline, || cluster.remove(kind, step)).await?;

            if kind == RemovedKind::Service {
                let tasks_with_hooks = &[];
                wait.expect_end(step, tasks_with_hooks);
            }
        }
        Action::DeleteVolume(copy) => {
            let deadline = wait.began() + VOLUME_RELEASE_TIMEOUT;
            remove_when_released(deadline, || cluster.delete_volume(copy)).await?;
        }
    }
    Ok(())
}

/// Repeats a removal while its object is in use, until the deadline.
async fn remove_when_released<F: Future<Output = Result<(), Fault>>>(
    deadline: Instant,
    remove: impl Fn() -> F,
) -> Result<(), Fault> {
    loop {
        match remove().await {
            Err(Fault::Busy(_)) if Instant::now() < deadline => sleep(RELEASE_POLL_INTERVAL).await,
            outcome => return ignore_absence(outcome),
        }
    }
}

/// An object that is gone needs no stop and no removal.
fn ignore_absence(outcome: Result<(), Fault>) -> Result<(), Fault> {
    match outcome {
        Err(Fault::Gone(_)) => Ok(()),
        other => other,
    }
}

/// Returns the words for a step in an error, such as `stop service web`.
fn describe(step: &CommandStep) -> String {
    let verb = match &step.action {
        Some(Action::Stop(_)) => "stop",
        Some(Action::Start(_)) => "start",
        Some(Action::Remove(_) | Action::DeleteVolume(_)) => "remove",
        None => "change",
    };

    format!("{verb} {}", step.describe_object())
}
