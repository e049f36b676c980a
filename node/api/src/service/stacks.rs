//! `swarm.v1.Stacks` and `Plans`: plans, stores, reads and deletes the revisions of stacks, rolls back to an earlier revision,
//! and lists the secrets and configs that a stack no longer uses.
//!
//! The specs of a stack can take much memory, so a call waits for a turn before it holds them. A
//! ticket identifies a deployment, and orders deployments by their start.

use std::mem;

use actors_manager::{
    control::{Error, logic::plan::node_change},
    stacks::logic::{
        read,
        rights::author,
        submit::{ServiceRefusal, Submission, check_forget, forget, unsupported_beyond},
    },
};
use actors_state::store::{Transaction, View};
use prost::Message;
use protocol::release::Release;
use protocol::swarm::{
    DeployStackRequest, DeployStackResponse, DeploymentPlan, DeploymentTicket, ForgetStackRequest,
    ForgetStackResponse, GetStackRequest, GetStackResponse, ListUnusedRequest, ListUnusedResponse,
    PlanNodeChangeRequest, PlanNodeChangeResponse, RollbackStackRequest, Stack,
    plans_server::Plans, stacks_server::Stacks,
};
use rand::rngs::OsRng;
use rollout::{CONTENT_BYTES_MAX, SERVICE_KEY, SERVICES_MAX};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Control,
    access::caller,
    advisor::run_blocking,
    control::{checked, client_program},
    stack_turns::{StackTurns, receive_in_time},
    status::control_error,
};

type StackResult<T> = Result<Response<T>, Status>;

/// What happens to a valid deployment.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SubmitMode {
    /// Nothing is written, and the client may still create the objects that the services need.
    Check,
    Deploy,
}

/// Serves the calls about stacks on one listener.
pub(super) struct StackCalls {
    control: Control,
    turns: StackTurns,
}

impl StackCalls {
    pub(super) fn new(control: Control) -> Self {
        Self { control, turns: StackTurns::default() }
    }

    /// Receives and checks a deployment, and stores it as a new revision if the mode says so.
    async fn submit(
        &self,
        request: Request<Streaming<DeployStackRequest>>,
        mode: SubmitMode,
    ) -> StackResult<DeployStackResponse> {
        let caller = caller(&request)?;
        let client = client_program(&request);
        let turn = self.turns.take(&caller).await?;

        let request = receive_in_time(collect(request.into_inner())).await?;
        let name = request.name.clone();

        let view = self.control.read().await?;
        let now = self.control.now();
        let prepared = run_blocking(move || {
            let author = author(&view, &caller)?;
            let submission =
                Submission::deployment(&view, request, author, client, now, &mut OsRng)?;
            // After a mere check, the client can still create the objects that the services refer to.
            let needs_objects = mode == SubmitMode::Deploy;
            let verdict = submission.check(&view, needs_objects, &mut OsRng);
            Ok((verdict.map(|()| (submission.outline(), submission)), turn))
        });
        let (verdict, _turn) = prepared.await?.into_inner();
        let (plan, submission) = verdict.map_err(deployment_refusal)?;

        let stack = match mode {
            SubmitMode::Check => None,
            SubmitMode::Deploy => self.store(submission).await?.state(&name),
        };
        Ok(Response::new(DeployStackResponse { stack, plan: Some(plan) }))
    }

    /// Stores a revision, and returns the view after the write. `uploads` are the parts that do not fit into
    /// the transaction of the revision, so each is written beforehand in a transaction of its own.
    async fn store(&self, mut submission: Submission) -> Result<View, Status> {
        for (key, part) in mem::take(&mut submission.uploads) {
            self.control.write(move |tx| Ok(tx.put_state(&key, &part)?)).await?;
        }

        self.control.write(|tx| submission.commit(tx)).await
    }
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

/// Joins the messages of a deployment into one request: the first message, with the services of all. The limits are
/// checked after each message, so that a client cannot fill the manager's memory.
async fn collect(mut stream: Streaming<DeployStackRequest>) -> Result<DeployStackRequest, Status> {
    let mut request = stream.message().await?.unwrap_or_default();
    let mut bytes = request.encoded_len();
    while let Some(next) = stream.message().await? {
        bytes += next.encoded_len();
        request.services.extend(next.services);

        checked(unsupported_beyond(bytes, CONTENT_BYTES_MAX, "bytes of specs in a revision"))?;
        checked(unsupported_beyond(
            request.services.len(),
            SERVICES_MAX,
            "services in a revision",
        ))?;
    }

    // The stream also ends if the client is killed halfway. Deploying such a partial list could
    // remove the services that have not arrived.
    if request.services.len() as u64 != request.service_count {
        return Err(Status::invalid_argument(
            "the stream has another number of services than service_count",
        ));
    }
    Ok(request)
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
            let ticket = Some(read::ticket(&view, now, &mut OsRng));
            Ok(GetStackResponse { ticket, leader_release: Release::own().to_string(), ..answer })
        })
        .await
    }

    /// Deploys an earlier revision again. A dry run returns the resulting stack without storing it.
    async fn rollback(
        &self,
        request: Request<RollbackStackRequest>,
    ) -> StackResult<DeployStackResponse> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let name = request.name.clone();
        let is_dry_run = request.dry_run;
        let turn = self.turns.take(&caller).await?;

        let view = self.control.read().await?;
        let now = self.control.now();
        let mut scratch = Transaction::begin(&view);
        let prepared = run_blocking(move || {
            let submission = Submission::rollback(&view, request, author(&view, &caller)?, now)?;
            let needs_objects = true;
            let verdict = submission.check(&view, needs_objects, &mut OsRng);
            Ok((verdict.map(|()| (submission.outline(), submission)), turn))
        });
        let (verdict, _turn) = prepared.await?.into_inner();
        let (plan, submission) = verdict.map_err(rollback_refusal)?;

        let stack = if is_dry_run {
            // This transaction never reaches the store.
            checked(submission.commit(&mut scratch))?;
            scratch.state(&name)
        } else {
            self.store(submission).await?.state(&name)
        };
        Ok(Response::new(DeployStackResponse { stack, plan: Some(plan) }))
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
    /// Validates a deployment without storing it, so that a client learns of a refusal before it creates the
    /// objects that the services need.
    async fn plan_deployment(
        &self,
        request: Request<Streaming<DeployStackRequest>>,
    ) -> StackResult<DeploymentPlan> {
        let checked = self.submit(request, SubmitMode::Check).await?;
        Ok(checked.map(|answer| answer.plan.unwrap_or_default()))
    }

    /// Stores a deployment as a new revision. The answer does not wait for the rollout.
    async fn deploy(
        &self,
        request: Request<Streaming<DeployStackRequest>>,
    ) -> StackResult<DeployStackResponse> {
        self.submit(request, SubmitMode::Deploy).await
    }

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
