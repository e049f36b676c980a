//! `swarm.v1.Advisor`: explains why tasks do not run, and plans what a service spec or a drain would change.
//! It reads a committed view and does not involve the control loops.

use actors_manager::control::{
    Error,
    logic::{explain, plan, viewer},
};
use actors_manager::stacks::logic::service_harms;
use node_os::blocking::spawn_blocking;
use protocol::operator::OperatorRole;
use protocol::random::os_random;
use protocol::swarm::{
    ExplainRequest, ExplainResponse, PlanDrainRequest, PlanDrainResponse, PlanRequest,
    PlanResponse, advisor_server,
};
use tonic::{Request, Response, Status};

use super::{Control, access::operator_role, status::control_error};

/// Runs `compute` on a blocking thread: with many nodes it takes longer than other calls may wait.
pub(super) async fn run_blocking<T: Send + 'static>(
    compute: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<Response<T>, Status> {
    let answer = spawn_blocking(compute).await;
    let answer =
        answer.map_err(|_| Status::internal("internal error while computing the answer"))?;
    answer.map(Response::new).map_err(|error| control_error(&error))
}

#[tonic::async_trait]
impl advisor_server::Advisor for Control {
    async fn explain(
        &self,
        request: Request<ExplainRequest>,
    ) -> Result<Response<ExplainResponse>, Status> {
        let view = self.read().await?;
        let is_viewer = operator_role(request.extensions()) == Some(OperatorRole::Viewer);

        let explain = if is_viewer { viewer::explain } else { explain::answer };
        run_blocking(move || explain(&view, request.get_ref())).await
    }

    async fn plan(&self, request: Request<PlanRequest>) -> Result<Response<PlanResponse>, Status> {
        let view = self.read().await?;
        let instant = tokio::time::Instant::now().into_std();
        let now = plan::PlanTime { wall: self.now(), instant };
        run_blocking(move || {
            let request = request.into_inner();
            let plan = plan::answer(&view, request.clone(), now, &mut os_random())?;

            Ok(PlanResponse { findings: service_harms::of_plan(&view, request), ..plan })
        })
        .await
    }

    async fn plan_drain(
        &self,
        request: Request<PlanDrainRequest>,
    ) -> Result<Response<PlanDrainResponse>, Status> {
        let view = self.read().await?;
        let now = self.now();
        run_blocking(move || plan::drain::answer(&view, request.get_ref(), now)).await
    }
}
