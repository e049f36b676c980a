//! `swarm.v1.Projects`: plans and stores the commands of Compose projects, and says which volumes they protect.

use actors_manager::{
    control::Error,
    project_commands::logic::submit::{PlannedCommand, find, needs_volumes},
    stacks::logic::{data_record::protecting_projects, rights::author},
};
use actors_state::api::Caller;
use protocol::swarm::{
    CommandRequest, FindProtectedVolumesRequest, FindProtectedVolumesResponse, GetCommandRequest,
    ListLocalVolumesRequest, ListLocalVolumesResponse, Preparation, PrepareRequest, ProjectCommand,
    projects_server::Projects,
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    access::caller, advisor::run_blocking, control::checked, local_volumes::LocalVolumeService,
    preparation, stack_turns::StackTurns, streams::ResponseStream,
};

/// Serves the calls about the commands of projects on one listener.
pub(super) struct ProjectCalls {
    volumes: LocalVolumeService,
    turns: StackTurns,
}

impl ProjectCalls {
    pub(super) fn new(volumes: LocalVolumeService) -> Self {
        Self { volumes, turns: StackTurns::default() }
    }

    async fn plan_command(
        &self,
        caller: Caller,
        request: CommandRequest,
    ) -> Result<PlannedCommand, Status> {
        let turn = self.turns.take(&caller).await?;
        let volumes = self.volumes_for(&request).await?;
        let view = self.volumes.control.read().await?;

        let planned = run_blocking(move || {
            let _turn = turn;
            PlannedCommand::new(&view, &request, author(&view, &caller)?, volumes)
        });
        Ok(planned.await?.into_inner())
    }

    /// Asks all nodes for their volumes, if the request deletes any.
    async fn volumes_for(
        &self,
        request: &CommandRequest,
    ) -> Result<ListLocalVolumesResponse, Status> {
        if !needs_volumes(request) {
            return Ok(ListLocalVolumesResponse::default());
        }

        let listed = self.volumes.calls().await?.list(ListLocalVolumesRequest::default()).await;
        listed.map_err(|error| Status::unavailable(error.to_string()))
    }
}

fn unknown_command(project: &str) -> Error {
    Error::NotFound(format!(
        "the leader no longer knows the command: `swarmctl -p {project} ps` shows its outcome"
    ))
}

#[tonic::async_trait]
impl Projects for ProjectCalls {
    type PrepareStream = ResponseStream<Preparation>;

    async fn plan(
        &self,
        request: Request<CommandRequest>,
    ) -> Result<Response<ProjectCommand>, Status> {
        let caller = caller(&request)?;
        let planned = self.plan_command(caller, request.into_inner()).await?;

        Ok(Response::new(planned.command))
    }

    async fn submit(
        &self,
        request: Request<CommandRequest>,
    ) -> Result<Response<ProjectCommand>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let control = &self.volumes.control;

        if let Some(stored) = find(&control.read().await?, &request.project, &request.id) {
            return Ok(Response::new(stored));
        }

        let planned = self.plan_command(caller, request.clone()).await?;
        checked(planned.check_confirmed(&request))?;

        let now = control.now();
        let view = control.write(move |tx| planned.commit(tx, now)).await?;

        let stored = find(&view, &request.project, &request.id);
        checked(stored.ok_or_else(|| unknown_command(&request.project))).map(Response::new)
    }

    async fn get_command(
        &self,
        request: Request<GetCommandRequest>,
    ) -> Result<Response<ProjectCommand>, Status> {
        let GetCommandRequest { project, id } = request.into_inner();
        let stored = find(&self.volumes.control.read().await?, &project, &id);

        checked(stored.ok_or_else(|| unknown_command(&project))).map(Response::new)
    }

    async fn prepare(
        &self,
        request: Request<Streaming<PrepareRequest>>,
    ) -> Result<Response<Self::PrepareStream>, Status> {
        let caller = caller(&request)?;
        let turn = self.turns.take(&caller).await?;

        let answers =
            preparation::answer(&self.volumes, caller, request.into_inner(), turn).await?;
        Ok(Response::new(answers))
    }

    async fn find_protected_volumes(
        &self,
        request: Request<FindProtectedVolumesRequest>,
    ) -> Result<Response<FindProtectedVolumesResponse>, Status> {
        let view = self.volumes.control.read().await?;

        run_blocking(move || {
            let projects = protecting_projects(&view, &request.get_ref().names);
            Ok(FindProtectedVolumesResponse { projects })
        })
        .await
    }
}
