//! `swarm.v1.Permissions`: applies the limits of deployers to calls that a client has not made yet.

use actors_manager::{
    control::Error,
    images::{catalog::is_admin, retention},
    stacks::logic::{rights::author, submit::check_forget},
};
use actors_security::access::logic::deployer;
use actors_state::{api::Caller, store::View};
use protocol::{
    defaults::INTENDED_CALLS_MAX,
    rpc,
    swarm::{
        CheckPermissionsRequest, CheckPermissionsResponse, ForgetStackRequest, ImageRequest,
        IntendedCall, permissions_server::Permissions,
    },
};
use tonic::{Request, Response, Status};

use super::{Control, access::caller, advisor::run_blocking, operator_turns::OperatorTurns};

/// Checks intended calls, for each operator one request at a time.
pub(super) struct PermissionService {
    control: Control,
    turns: OperatorTurns,
}

impl PermissionService {
    pub(super) fn new(control: Control) -> Self {
        Self { control, turns: OperatorTurns::default() }
    }
}

#[tonic::async_trait]
impl Permissions for PermissionService {
    async fn check(
        &self,
        request: Request<CheckPermissionsRequest>,
    ) -> Result<Response<CheckPermissionsResponse>, Status> {
        let caller = caller(&request)?;
        let calls = request.into_inner().calls;
        if calls.len() > INTENDED_CALLS_MAX {
            let text = format!("send at most {INTENDED_CALLS_MAX} calls in one request");
            return Err(Status::invalid_argument(text));
        }
        if is_admin(&caller) {
            return Ok(Response::new(CheckPermissionsResponse {}));
        }

        let turn = self.turns.take(Some(&caller)).await?;
        let view = self.control.read().await?;
        run_blocking(move || {
            let _turn = turn;
            for call in &calls {
                if let Err(refusal @ Error::PermissionDenied(_)) = check_call(&view, &caller, call)
                {
                    return Err(refusal);
                }
            }
            Ok(CheckPermissionsResponse {})
        })
        .await
    }
}

/// Makes the checks that a deployer's call would meet. A method of a later release is left to the call itself.
fn check_call(view: &View, caller: &Caller, call: &IntendedCall) -> Result<(), Error> {
    let Some(rpc) = rpc::find(&call.path) else { return Ok(()) };

    match rpc.path {
        "/swarm.v1.Stacks/Forget" => {
            let request: ForgetStackRequest = deployer::decode(&call.request)?;
            check_forget(view, &request.name, &author(view, caller)?)
        }
        "/swarm.v1.ClusterImages/RemoveImage" => {
            let request: ImageRequest = deployer::decode(&call.request)?;
            retention::remove(view, &request.image, is_admin(caller)).map(drop)
        }
        _ => deployer::check(&author(view, caller)?.name, rpc, &call.request, view),
    }
}
