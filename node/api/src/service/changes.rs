//! `swarm.v1.Changes`: plans deployments, rollbacks and the commands of projects, and stores them.
//!
//! The specs of a stack can take much memory, so a call waits for a turn before it holds them.

use std::{iter, mem};

use actors_manager::{
    control::Error,
    project_commands::logic::{
        preparation::prepare,
        submit::{PlannedCommand, find, needs_volumes},
    },
    stacks::logic::{
        rights::author,
        submit::{ServiceRefusal, Submission},
    },
};
use actors_state::{
    api::Caller,
    store::{Transaction, View},
};
use futures_util::stream;
use protocol::random::os_random;
use protocol::{
    release::ClientProgram,
    swarm::{
        ChangeAnswer, ChangeRequest, CommandRequest, DeploymentChange, ListLocalVolumesRequest,
        ListLocalVolumesResponse, Preparation, ProjectCommand, RollbackStackRequest,
        change_request::Change, changes_server::Changes,
    },
};
use rollout::{BEYOND_LIMIT_KEY, SERVICE_KEY};
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    access::caller,
    advisor::run_blocking,
    change_request,
    control::{checked, client_program},
    local_volumes::LocalVolumeService,
    preparation,
    projects::unknown_command,
    stack_turns::{StackTurn, StackTurns, receive_in_time},
    status::control_error,
    streams::ResponseStream,
};

/// What happens to a valid change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plan,
    Submit,
}

/// A call whose request has arrived.
struct ChangeCall {
    mode: Mode,
    caller: Caller,
    client: ClientProgram,
    turn: StackTurn,
}

/// Serves the changes of stacks and projects on one listener.
pub(super) struct ChangeCalls {
    volumes: LocalVolumeService,
    turns: StackTurns,
}

impl ChangeCalls {
    pub(super) fn new(volumes: LocalVolumeService) -> Self {
        Self { volumes, turns: StackTurns::default() }
    }

    async fn answer(
        &self,
        request: Request<Streaming<ChangeRequest>>,
        mode: Mode,
    ) -> Result<ChangeAnswer, Status> {
        let caller = caller(&request)?;
        let client = client_program(&request);
        let turn = self.turns.take(&caller).await?;

        let change =
            Box::pin(receive_in_time(change_request::receive(request.into_inner()))).await?;
        let call = ChangeCall { mode, caller, client, turn };

        match change {
            Change::Deployment(deployment) => Box::pin(self.deployment(call, *deployment)).await,
            Change::Rollback(rollback) => Box::pin(self.rollback(call, rollback)).await,
            Change::Command(command) => {
                let command = Box::pin(self.command(call, *command)).await?;
                Ok(ChangeAnswer { command: Some(command), ..Default::default() })
            }
        }
    }

    /// Checks a deployment, and stores its revision if the mode says so. The mounts of a project are planned in every call.
    async fn deployment(
        &self,
        call: ChangeCall,
        change: DeploymentChange,
    ) -> Result<ChangeAnswer, Status> {
        let ChangeCall { mode, caller, client, turn } = call;
        let DeploymentChange { project, finished } = change;

        let Some(finished) = finished else {
            let project = project.filter(|_| mode == Mode::Plan);
            let project = checked(project.ok_or_else(Error::incomplete))?;
            let preparation =
                Box::pin(preparation::answer(&self.volumes, &caller, project, turn)).await?;
            return Ok(ChangeAnswer { preparation: Some(preparation), ..Default::default() });
        };

        let name = finished.name.clone();
        let view = self.volumes.control.read().await?;
        let now = self.volumes.control.now();
        let prepared = run_blocking(move || {
            let author = author(&view, &caller)?;
            let random = &mut os_random();
            let submission = match project {
                Some(project) => {
                    let mounts = prepare(&view, project, &caller, random);
                    Submission::project_deployment(
                        &view, finished, mounts, author, client, now, random,
                    )?
                }
                None => Submission::deployment(&view, finished, author, client, now, random)?,
            };

            // After a mere plan, the client can still create the objects that the services refer to.
            let needs_objects = mode == Mode::Submit;
            let verdict = submission.check(&view, needs_objects, random);
            Ok((verdict.map(|()| Box::new(submission)), turn))
        });
        let (verdict, _turn) = prepared.await?.into_inner();
        let submission = verdict.map_err(deployment_refusal)?;

        let plan = Some(submission.outline());
        let stack = match mode {
            Mode::Plan => None,
            Mode::Submit => self.store(submission).await?.state(&name),
        };
        Ok(ChangeAnswer { plan, stack, ..Default::default() })
    }

    /// Deploys an earlier revision again. A plan returns the resulting stack without storing it.
    async fn rollback(
        &self,
        call: ChangeCall,
        request: RollbackStackRequest,
    ) -> Result<ChangeAnswer, Status> {
        let ChangeCall { mode, caller, turn, .. } = call;
        let name = request.name.clone();

        let view = self.volumes.control.read().await?;
        let now = self.volumes.control.now();
        let mut scratch = Transaction::begin(&view);
        let prepared = run_blocking(move || {
            let submission = Submission::rollback(&view, request, author(&view, &caller)?, now)?;
            let needs_objects = true;
            let verdict = submission.check(&view, needs_objects, &mut os_random());
            Ok((verdict.map(|()| Box::new(submission)), turn))
        });
        let (verdict, _turn) = prepared.await?.into_inner();
        let submission = verdict.map_err(rollback_refusal)?;

        let plan = Some(submission.outline());
        let stack = match mode {
            Mode::Plan => {
                // This transaction never reaches the store.
                checked(submission.commit(&mut scratch))?;
                scratch.state(&name)
            }
            Mode::Submit => self.store(submission).await?.state(&name),
        };
        Ok(ChangeAnswer { plan, stack, ..Default::default() })
    }

    /// Stores a revision, and returns the view after the write. `uploads` are the parts that do not fit into
    /// the transaction of the revision, so each is written beforehand in a transaction of its own.
    async fn store(&self, mut submission: Box<Submission>) -> Result<View, Status> {
        let control = &self.volumes.control;
        for (key, part) in mem::take(&mut submission.uploads) {
            control.write(move |tx| Ok(tx.put_state(&key, &part)?)).await?;
        }

        control.write(move |tx| submission.commit(tx)).await
    }

    /// Plans a command, and stores it if the mode says so.
    async fn command(
        &self,
        call: ChangeCall,
        request: CommandRequest,
    ) -> Result<ProjectCommand, Status> {
        let control = &self.volumes.control;
        if call.mode == Mode::Plan {
            return Ok(self.plan_command(call, request).await?.command);
        }

        if let Some(stored) = find(&control.read().await?, &request.project, &request.id) {
            return Ok(stored);
        }

        let planned = self.plan_command(call, request.clone()).await?;
        checked(planned.check_confirmed(&request))?;

        let now = control.now();
        let view = control.write(move |tx| planned.commit(tx, now)).await?;

        let stored = find(&view, &request.project, &request.id);
        checked(stored.ok_or_else(|| unknown_command(&request.project)))
    }

    async fn plan_command(
        &self,
        call: ChangeCall,
        request: CommandRequest,
    ) -> Result<PlannedCommand, Status> {
        let ChangeCall { caller, turn, .. } = call;

        let mut volumes = ListLocalVolumesResponse::default();
        if needs_volumes(&request) {
            let listed = self.volumes.calls().await?.list(ListLocalVolumesRequest::default()).await;
            volumes = listed.map_err(|error| Status::unavailable(error.to_string()))?;
        }

        let view = self.volumes.control.read().await?;
        let planned = run_blocking(move || {
            let _turn = turn;
            PlannedCommand::new(&view, &request, author(&view, &caller)?, volumes)
        });
        Ok(planned.await?.into_inner())
    }
}

#[tonic::async_trait]
impl Changes for ChangeCalls {
    type PlanStream = ResponseStream<ChangeAnswer>;

    async fn plan(
        &self,
        request: Request<Streaming<ChangeRequest>>,
    ) -> Result<Response<Self::PlanStream>, Status> {
        let answer = self.answer(request, Mode::Plan).await.map_err(mark_exceeded_limit)?;
        Ok(Response::new(split(answer)))
    }

    async fn submit(
        &self,
        request: Request<Streaming<ChangeRequest>>,
    ) -> Result<Response<ChangeAnswer>, Status> {
        self.answer(request, Mode::Submit).await.map(Response::new).map_err(mark_exceeded_limit)
    }
}

/// Gives each prepared service a message of its own, so that a large project does not exceed the size limit of one message.
fn split(mut first: ChangeAnswer) -> ResponseStream<ChangeAnswer> {
    let services =
        first.preparation.as_mut().map(|preparation| mem::take(&mut preparation.services));
    let later = services.into_iter().flatten().map(|service| {
        let preparation = Preparation { services: vec![service], ..Default::default() };
        ChangeAnswer { preparation: Some(preparation), ..Default::default() }
    });

    Box::pin(stream::iter(iter::once(first).chain(later).map(Ok)))
}

/// Lets a client tell a stack that is too large for a revision from a manager that lacks the call.
fn mark_exceeded_limit(status: Status) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }

    let mut metadata = status.metadata().clone();
    metadata.insert(BEYOND_LIMIT_KEY, 1_u32.into());
    Status::with_metadata(Code::FailedPrecondition, status.message(), metadata)
}

/// Returns the gRPC status for a service that a deployment cannot have. The metadata has the position of the
/// service in the request, so that the client can tell which of its specs is refused.
fn deployment_refusal(ServiceRefusal { position, error, .. }: ServiceRefusal) -> Status {
    let mut status = control_error(&error);
    if let Some(position) = position {
        status.metadata_mut().insert(SERVICE_KEY, position.into());
    }
    status
}

/// Returns the gRPC status for a service that cannot be rolled back. The text names the service,
/// because the client has sent no specs to which a position could refer.
fn rollback_refusal(ServiceRefusal { name, error, .. }: ServiceRefusal) -> Status {
    Status::new(control_error(&error).code(), format!("cannot roll back service {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeded_limit_does_not_look_like_an_unknown_call() {
        let status = mark_exceeded_limit(Status::unimplemented("too many services"));

        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(status.metadata().contains_key(BEYOND_LIMIT_KEY));
    }
}
