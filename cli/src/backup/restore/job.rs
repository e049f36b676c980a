//! Follows a restore, which the cluster carries out by itself.

use std::collections::BTreeSet;

use protocol::{
    finding::FindingCode,
    swarm::{GetRestoreRequest, RestoreJob, RestoreRequest, RestoreStep, restore_step::Outcome},
};
use swarm_client::{Client, Error};
use tokio::time::sleep;
use tonic::Code;

use crate::{backup::calls, signals::Signals, text};

/// What the user has seen of a job.
#[derive(Default)]
struct JobProgress {
    activity: String,
    /// The positions of the steps that have ended.
    ended_steps: BTreeSet<usize>,
}

pub(super) async fn start_and_follow(
    client: &mut Client,
    request: RestoreRequest,
) -> Result<(), Error> {
    // A repeated call returns the job that the first one has started.
    let call = async |client: &mut Client| {
        calls::answer(calls::backups(client).start_restore(request.clone()).await)
    };
    let job = client.until_answered(call).await?;

    text::report_line(format!("restore {} has begun", job.id));
    follow(client, &job.id).await
}

/// Shows the progress of a job until it has ended, and fails if one of its steps has.
pub(super) async fn follow(client: &mut Client, id: &str) -> Result<(), Error> {
    let goes_on = |cause: &str| {
        Error::Failed(format!(
            "{cause}, but the restore goes on in the cluster: to see its outcome, run \
             `swarmctl restore --follow ID` with the ID {id}"
        ))
    };

    let mut signals = Signals::catch()?;
    let ended = tokio::select! {
        biased;
        _ = signals.next_ending() => return Err(goes_on("the command was interrupted")),
        ended = Box::pin(await_end(client, id)) => ended,
    };

    match ended {
        Ok(job) => Error::combined(job.steps.iter().filter_map(failure).collect()),
        Err(unknown) if unknown.has_code(Code::NotFound) => Err(unknown),
        Err(error) => Err(goes_on(&error.to_string())),
    }
}

async fn await_end(client: &mut Client, id: &str) -> Result<RestoreJob, Error> {
    let mut progress = JobProgress::default();

    loop {
        let call = async |client: &mut Client| {
            let request = GetRestoreRequest { id: id.to_owned() };
            calls::prompt_answer(calls::backups(client).get_restore(request)).await
        };
        let job = client.until_answered(call).await?;

        progress.show(&job)?;
        if !job.is_open() {
            return Ok(job);
        }
        sleep(calls::POLL_INTERVAL).await;
    }
}

impl JobProgress {
    fn show(&mut self, job: &RestoreJob) -> Result<(), Error> {
        for (position, step) in job.steps.iter().enumerate() {
            if step.outcome() == Outcome::Pending || !self.ended_steps.insert(position) {
                continue;
            }

            // A failure is part of the error of the command.
            if step.outcome() != Outcome::Failed {
                text::print_line(&step.message)?;
            }
            text::findings::print_all(&FindingCode::VolumeTransfer.for_each_of(&step.warnings));
        }

        if job.is_open() && !job.activity.is_empty() && job.activity != self.activity {
            text::report_line(&job.activity);
        }
        self.activity.clone_from(&job.activity);
        Ok(())
    }
}

fn failure(step: &RestoreStep) -> Option<Error> {
    (step.outcome() == Outcome::Failed).then(|| Error::Failed(step.message.clone()))
}
