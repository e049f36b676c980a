//! `swarm.v1.Conditions`: tells a waiting client how a service is doing.

use actors_manager::control::logic::{observation::observe, service};
use protocol::swarm::{ObserveServiceRequest, ServiceObservation, conditions_server::Conditions};
use tonic::{Request, Response, Status};

use super::{Control, access::caller, advisor::run_blocking, operator_turns::OperatorTurns};

/// Serves the observations of one listener. Each reads all tasks of a service, so an operator gets one at a time.
pub(super) struct ConditionService {
    control: Control,
    turns: OperatorTurns,
}

impl ConditionService {
    pub(super) fn new(control: Control) -> Self {
        Self { control, turns: OperatorTurns::default() }
    }
}

#[tonic::async_trait]
impl Conditions for ConditionService {
    async fn observe_service(
        &self,
        request: Request<ObserveServiceRequest>,
    ) -> Result<Response<ServiceObservation>, Status> {
        let turn = self.turns.take(Some(&caller(&request)?)).await?;
        let view = self.control.read().await?;

        run_blocking(move || {
            let _turn = turn;
            Ok(observe(&view, service::get(&view, &request.get_ref().service_id)?))
        })
        .await
    }
}
