//! `swarm.v1.Updates`: pauses and resumes the updates of services, returns their earlier specs, and
//! moves their tasks to emptier nodes. It also promotes canaries, and starts and stops runs.

use actors_manager::control::logic::{plan::PlanTime, rebalance, runs, updates};
use protocol::random::os_random;
use protocol::{
    id::ServiceId,
    swarm::{
        HistoryRequest, HistoryResponse, PauseRequest, PauseResponse, PromoteRequest,
        PromoteResponse, RebalanceRequest, RebalanceResponse, ResumeRequest, ResumeResponse,
        StartRunRequest, StartRunResponse, StopRunRequest, StopRunResponse, updates_server,
    },
};
use tonic::{Request, Response, Status};

use super::{advisor::run_blocking, local_volumes::LocalVolumeService, status::control_error};

#[tonic::async_trait]
impl updates_server::Updates for LocalVolumeService {
    async fn pause(
        &self,
        request: Request<PauseRequest>,
    ) -> Result<Response<PauseResponse>, Status> {
        let (id, now) = (request.into_inner().service_id, self.control.now());
        let (view, service_id) = (self.control.read().await?, id.clone());
        run_blocking(move || updates::check_update(&view, &service_id)).await?;
        self.control.write(move |transaction| updates::pause(transaction, &id, now)).await?;
        Ok(Response::new(PauseResponse {}))
    }

    async fn resume(
        &self,
        request: Request<ResumeRequest>,
    ) -> Result<Response<ResumeResponse>, Status> {
        let (id, now) = (request.into_inner().service_id, self.control.now());
        self.control.write(move |transaction| updates::resume(transaction, &id, now)).await?;
        Ok(Response::new(ResumeResponse {}))
    }

    /// Lets the update of a service go on from its canaries to the other tasks.
    async fn promote(
        &self,
        request: Request<PromoteRequest>,
    ) -> Result<Response<PromoteResponse>, Status> {
        let now = self.control.now();
        self.control
            .write(move |transaction| updates::promote(transaction, request.get_ref(), now))
            .await?;
        Ok(Response::new(PromoteResponse {}))
    }

    /// Starts a run, and returns the ID of its job: a scheduled job itself, or a one-off job that
    /// is made from a service and gets `new_id`.
    async fn start_run(
        &self,
        request: Request<StartRunRequest>,
    ) -> Result<Response<StartRunResponse>, Status> {
        let new_id = ServiceId::random(&mut os_random());
        let run = request.get_ref().clone();

        let calls = self.calls().await?;
        let planned_job = runs::planned_job(&calls.store.view(), &run);
        let specs = Vec::from_iter(&planned_job);
        let found = Box::pin(calls.find_copies(&specs)).await;

        let now = self.control.now();
        let writing = self.control.write(move |transaction| {
            runs::start(transaction, new_id, &run, now)?;
            runs::check_found_copies(transaction, &run, &found)
        });
        let view = writing.await?;

        let job = runs::job_of(&view, request.get_ref())
            .ok_or_else(|| Status::not_found("the service has been removed meanwhile"))?;
        Ok(Response::new(StartRunResponse { service_id: job.id.to_string() }))
    }

    /// Cancels a run of a job: the run that the request names, or else the active run. The answer does not wait
    /// until its tasks have stopped.
    async fn stop_run(
        &self,
        request: Request<StopRunRequest>,
    ) -> Result<Response<StopRunResponse>, Status> {
        let now = self.control.now();
        self.control
            .write(move |transaction| runs::stop(transaction, request.get_ref(), now))
            .await?;
        Ok(Response::new(StopRunResponse {}))
    }

    async fn history(
        &self,
        request: Request<HistoryRequest>,
    ) -> Result<Response<HistoryResponse>, Status> {
        let view = self.control.read().await?;
        let specs = updates::earlier_specs(&view, &request.get_ref().service_id);
        specs.map(Response::new).map_err(|error| control_error(&error))
    }

    async fn rebalance(
        &self,
        request: Request<RebalanceRequest>,
    ) -> Result<Response<RebalanceResponse>, Status> {
        let RebalanceRequest { service_id, dry_run } = request.into_inner();
        let instant = tokio::time::Instant::now().into_std();
        let (view, now) =
            (self.control.read().await?, PlanTime { wall: self.control.now(), instant });
        let response = run_blocking(move || rebalance::plan(&view, &service_id, now)).await?;
        let moves = response.get_ref().moves.clone();
        if !dry_run && !moves.is_empty() {
            self.control.write(move |transaction| rebalance::start(transaction, &moves)).await?;
        }
        Ok(response)
    }
}
