//! `swarm.v1.Updates`: pauses and resumes the updates of services, returns their earlier specs, and
//! moves their tasks to emptier nodes.

use actors_manager::control::logic::{plan::PlanTime, rebalance, updates};
use protocol::swarm::{
    HistoryRequest, HistoryResponse, PauseRequest, PauseResponse, RebalanceRequest,
    RebalanceResponse, ResumeRequest, ResumeResponse, updates_server,
};
use tonic::{Request, Response, Status};

use super::{Control, advisor::run_blocking, status::control_error};

#[tonic::async_trait]
impl updates_server::Updates for Control {
    async fn pause(
        &self,
        request: Request<PauseRequest>,
    ) -> Result<Response<PauseResponse>, Status> {
        let (id, now) = (request.into_inner().service_id, self.now());
        let (view, service_id) = (self.read().await?, id.clone());
        run_blocking(move || updates::check_update(&view, &service_id)).await?;
        self.write(move |transaction| updates::pause(transaction, &id, now)).await?;
        Ok(Response::new(PauseResponse {}))
    }

    async fn resume(
        &self,
        request: Request<ResumeRequest>,
    ) -> Result<Response<ResumeResponse>, Status> {
        let (id, now) = (request.into_inner().service_id, self.now());
        self.write(move |transaction| updates::resume(transaction, &id, now)).await?;
        Ok(Response::new(ResumeResponse {}))
    }

    async fn history(
        &self,
        request: Request<HistoryRequest>,
    ) -> Result<Response<HistoryResponse>, Status> {
        let view = self.read().await?;
        let specs = updates::earlier_specs(&view, &request.get_ref().service_id);
        specs.map(Response::new).map_err(|error| control_error(&error))
    }

    async fn rebalance(
        &self,
        request: Request<RebalanceRequest>,
    ) -> Result<Response<RebalanceResponse>, Status> {
        let RebalanceRequest { service_id, dry_run } = request.into_inner();
        let instant = tokio::time::Instant::now().into_std();
        let (view, now) = (self.read().await?, PlanTime { wall: self.now(), instant });
        let response = run_blocking(move || rebalance::plan(&view, &service_id, now)).await?;
        let moves = response.get_ref().moves.clone();
        if !dry_run && !moves.is_empty() {
            self.write(move |transaction| rebalance::start(transaction, &moves)).await?;
        }
        Ok(response)
    }
}
