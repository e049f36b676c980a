//! Has the leader plan or store a deployment, a rollback or the command of a project.

use std::mem;

use futures_util::stream;
use protocol::{
    error_code::ErrorCode,
    swarm::{
        ChangeAnswer, ChangeRequest, DeployStackRequest, DeploymentChange, PrepareRequest,
        change_request::Change, changes_client::ChangesClient,
    },
};
use tonic::{Code, Status, transport::Channel};

use crate::{Client, connect::ANSWER_BYTES_MAX};

/// How often a change is submitted while other writes come between the leader's plan and its commit.
const SUBMISSIONS_MAX: u32 = 5;

impl Client {
    /// Returns what a change would do now. Writes nothing.
    pub async fn plan_change(&self, change: Change) -> Result<ChangeAnswer, Status> {
        let mut leader = self.changes_client();
        let answers = Box::pin(leader.plan(stream::iter(split(change)))).await;
        let mut answers = answers.map_err(explain)?.into_inner();

        let mut answer = answers.message().await?.unwrap_or_default();
        while let Some(next) = answers.message().await? {
            let services = next.preparation.unwrap_or_default().services;
            answer.preparation.get_or_insert_default().services.extend(services);
        }
        Ok(answer)
    }

    /// Stores a change, which the leader then carries out. The call can be repeated after a lost answer.
    pub async fn submit_change(&self, change: Change) -> Result<ChangeAnswer, Status> {
        repeat_after_conflicts(|| self.submit_once(change.clone())).await
    }

    async fn submit_once(&self, change: Change) -> Result<ChangeAnswer, Status> {
        let mut leader = self.changes_client();
        let answer = Box::pin(leader.submit(stream::iter(split(change)))).await;

        Ok(answer.map_err(explain)?.into_inner())
    }

    fn changes_client(&self) -> ChangesClient<Channel> {
        ChangesClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }
}

/// Submits a change until no other write comes between its plan and its commit.
async fn repeat_after_conflicts<F>(mut submit: impl FnMut() -> F) -> Result<ChangeAnswer, Status>
where
    F: Future<Output = Result<ChangeAnswer, Status>>,
{
    for _ in 0..SUBMISSIONS_MAX {
        match submit().await {
            Err(status) if ErrorCode::of(&status) == Some(ErrorCode::OutOfSequence) => {}
            outcome => return outcome,
        }
    }

    Err(Status::failed_precondition(
        "nothing was changed, because other deployments or moves keep changing the project: wait for them, and \
         try again",
    ))
}

/// Names the way out if a manager lacks these calls. A manager of release 0.6 does not pass them on to a newer leader.
fn explain(status: Status) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }

    Status::unimplemented(
        "nothing was changed, because this manager or its leader runs an earlier swarmd, or Docker: upgrade this \
         manager, and any other that does",
    )
}

/// Gives each service a message of its own, so that a large stack does not exceed the size limit of one message.
fn split(change: Change) -> Vec<ChangeRequest> {
    let Change::Deployment(deployment) = change else {
        return vec![ChangeRequest { change: Some(change) }];
    };

    let mut parts = Vec::new();
    for project in deployment.project.into_iter().flat_map(split_project) {
        parts.push(DeploymentChange { project: Some(project), finished: None });
    }
    for finished in deployment.finished.into_iter().flat_map(split_finished) {
        parts.push(DeploymentChange { project: None, finished: Some(finished) });
    }

    let message = |part| ChangeRequest { change: Some(Change::Deployment(Box::new(part))) };
    parts.into_iter().map(message).collect()
}

fn split_project(mut first: PrepareRequest) -> Vec<PrepareRequest> {
    let selected = mem::take(&mut first.services);
    let unselected = mem::take(&mut first.unselected_services);

    let mut parts = vec![first];
    for service in selected {
        parts.push(PrepareRequest { services: vec![service], ..Default::default() });
    }
    for service in unselected {
        parts.push(PrepareRequest { unselected_services: vec![service], ..Default::default() });
    }
    parts
}

fn split_finished(mut first: DeployStackRequest) -> Vec<DeployStackRequest> {
    let services = mem::take(&mut first.services);

    let mut parts = vec![first];
    for service in services {
        parts.push(DeployStackRequest { services: vec![service], ..Default::default() });
    }
    parts
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::FutureExt;

    use super::*;

    fn outcome_after(conflicts: u32) -> Result<ChangeAnswer, Status> {
        let mut submissions = 0;
        let submit = || {
            submissions += 1;
            let conflict = ErrorCode::OutOfSequence.add_to(Status::unknown("out of sequence"));
            ready(if submissions > conflicts { Ok(ChangeAnswer::default()) } else { Err(conflict) })
        };
        repeat_after_conflicts(submit).now_or_never().unwrap()
    }

    #[test]
    fn change_is_submitted_again_after_a_conflict() {
        outcome_after(SUBMISSIONS_MAX - 1).unwrap();
    }

    #[test]
    fn lasting_conflict_is_explained() {
        let status = outcome_after(SUBMISSIONS_MAX).unwrap_err();

        assert!(status.message().starts_with("nothing was changed"), "{status:?}");
    }

    #[test]
    fn manager_without_the_call_is_to_be_upgraded() {
        let status = explain(Status::unimplemented("this method is not known"));

        assert!(status.message().contains("upgrade this manager"), "{status:?}");
    }
}
