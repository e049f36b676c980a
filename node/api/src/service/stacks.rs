//! `swarm.v1.Stacks` and `Plans`: reads and deletes the revisions of stacks, lists the secrets and configs that a stack no longer
//! uses, and plans the change of a node.
//!
//! The specs of a stack can take much memory, so a call waits for a turn before it holds them. A
//! ticket identifies a deployment, and orders deployments by their start.

use actors_manager::{
    control::{Error, logic::plan::node_change},
    stacks::logic::{
        read,
        rights::author,
        submit::{check_forget, forget},
    },
};
use actors_state::store::{Transaction, View};
use protocol::random::os_random;
use protocol::release::Release;
use protocol::swarm::{
    DeploymentTicket, ForgetStackRequest, ForgetStackResponse, GetStackRequest, GetStackResponse,
    ListUnusedRequest, ListUnusedResponse, PlanNodeChangeRequest, PlanNodeChangeResponse, Stack,
    plans_server::Plans, stacks_server::Stacks,
};
use tonic::{Request, Response, Status};

use super::{Control, access::caller, advisor::run_blocking, stack_turns::StackTurns};

type StackResult<T> = Result<Response<T>, Status>;

/// Serves the calls about stacks on one listener.
pub(super) struct StackCalls {
    control: Control,
    turns: StackTurns,
}

impl StackCalls {
    pub(super) fn new(control: Control) -> Self {
        Self { control, turns: StackTurns::default() }
    }
}

/// Returns the ticket of the newest deployment of a stack.
fn newest_ticket(view: &View, name: &str) -> Option<DeploymentTicket> {
    view.state::<Stack>(name)?.ticket
}

/// Removes a stack's record. Fails if the stack has been deployed again since `checked_ticket`, the
/// deployment for which the caller's rights were checked.
fn forget_unless_deployed(
    tx: &mut Transaction,
    name: &str,
    checked_ticket: Option<DeploymentTicket>,
) -> Result<(), Error> {
    let ticket = newest_ticket(tx, name);
    if ticket.is_some() && ticket != checked_ticket {
        let text = format!("stack {name} has just been deployed: try again");
        return Err(Error::FailedPrecondition(text));
    }

    Ok(forget(tx, name)?)
}

#[tonic::async_trait]
impl Stacks for StackCalls {
    /// Returns a stack, with a new ticket for the client's next deployment.
    async fn get(&self, request: Request<GetStackRequest>) -> StackResult<GetStackResponse> {
        let turn = if request.get_ref().with_specs {
            Some(self.turns.take(&caller(&request)?).await?)
        } else {
            None
        };

        let view = self.control.read().await?;
        let now = self.control.now();
        run_blocking(move || {
            let _turn = turn;
            let answer = read::get(&view, request.get_ref())?;
            let ticket = Some(read::ticket(&view, now, &mut os_random()));
            Ok(GetStackResponse { ticket, leader_release: Release::own().to_string(), ..answer })
        })
        .await
    }

    /// Ends the rollout of a stack and deletes its revisions, if the caller has the right. Its objects stay.
    async fn forget(
        &self,
        request: Request<ForgetStackRequest>,
    ) -> StackResult<ForgetStackResponse> {
        let caller = caller(&request)?;
        let name = request.into_inner().name;
        let turn = self.turns.take(&caller).await?;

        let view = self.control.read().await?;
        let checked_ticket = newest_ticket(&view, &name);
        let allowed = run_blocking(move || {
            check_forget(&view, &name, &author(&view, &caller)?)?;
            Ok((name, turn))
        });
        let (name, _turn) = allowed.await?.into_inner();

        self.control.write(move |tx| forget_unless_deployed(tx, &name, checked_ticket)).await?;
        Ok(Response::new(ForgetStackResponse {}))
    }

    /// Lists the secrets and configs of a stack that no revision, service or service history names.
    async fn list_unused(
        &self,
        request: Request<ListUnusedRequest>,
    ) -> StackResult<ListUnusedResponse> {
        let turn = self.turns.take(&caller(&request)?).await?;
        let view = self.control.read().await?;

        run_blocking(move || {
            let _turn = turn;
            read::unused(&view, &request.get_ref().name)
        })
        .await
    }
}

#[tonic::async_trait]
impl Plans for StackCalls {
    async fn plan_node_change(
        &self,
        request: Request<PlanNodeChangeRequest>,
    ) -> StackResult<PlanNodeChangeResponse> {
        let turn = self.turns.take(&caller(&request)?).await?;
        let view = self.control.read().await?;

        run_blocking(move || {
            let _turn = turn;
            node_change::answer(&view, request.into_inner())
        })
        .await
    }
}
