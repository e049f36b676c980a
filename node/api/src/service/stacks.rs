//! `swarm.v1.Stacks`: stores and reads the revisions of stacks.

use std::{mem, sync::Arc, time::Duration};

use actors_manager::{
    control::{Error, logic::viewer::Redact},
    stacks::logic::{
        read,
        rights::author,
        submit::{ServiceRefusal, Submission, check_forget, unsupported_beyond},
    },
};
use actors_state::{
    api::Caller,
    store::{Transaction, View},
};
use prost::Message;
use protocol::{
    operator::OperatorRole,
    swarm::{
        CheckStackResponse, DeployStackRequest, DeployStackResponse, ForgetStackRequest,
        ForgetStackResponse, GetStackRequest, GetStackResponse, ListUnusedRequest,
        ListUnusedResponse, RollbackStackRequest, Stack, stacks_server::Stacks,
    },
};
use rand::rngs::OsRng;
use rollout::{CONTENT_BYTES_MAX, SERVICE_KEY, SERVICES_MAX};
use tokio::{sync::Semaphore, time::timeout};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Control,
    access::{caller, operator_role},
    advisor::run_blocking,
    control::{checked, settings_level},
    operator_turns::OperatorTurns,
    status::control_error,
};

/// How many calls of one listener hold the specs of a stack at once. Further ones wait.
const CALLS_MAX: usize = 8;

/// How long the specs may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

type StackResult<T> = Result<Response<T>, Status>;

pub(super) struct StackCalls {
    control: Control,
    turns: OperatorTurns,
    permits: Arc<Semaphore>,
}

impl StackCalls {
    pub(super) fn new(control: Control) -> Self {
        Self {
            control,
            turns: OperatorTurns::default(),
            permits: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }

    async fn turn(&self, caller: &Caller) -> Result<impl Send + use<>, Status> {
        Ok((self.turns.take(Some(caller)).await?, self.permits.clone().acquire_owned().await))
    }

    /// Checks a deployment, and stores it if `writes`.
    async fn submit(
        &self,
        request: Request<Streaming<DeployStackRequest>>,
        writes: bool,
    ) -> StackResult<DeployStackResponse> {
        let (caller, level) = (caller(&request)?, settings_level(&request));
        let turn = self.turn(&caller).await?;
        let late = |_| Status::deadline_exceeded("the request was not sent in time");
        let request =
            timeout(READ_TIMEOUT, collect(request.into_inner())).await.map_err(late)??;
        let (name, view, now) =
            (request.name.clone(), self.control.read().await?, self.control.now());
        let prepared = run_blocking(move || {
            let new = Submission::deployment(
                &view,
                request,
                author(&view, &caller)?,
                level,
                now,
                &mut OsRng,
            )?;
            Ok((new.check(&view, writes, &mut OsRng).map(|()| new), turn))
        });
        let (new, _turn) = prepared.await?.into_inner();
        let new = new.map_err(|ServiceRefusal { position, error, .. }| {
            let mut status = control_error(&error);
            if let Some(position) = position {
                status.metadata_mut().insert(SERVICE_KEY, position.into());
            }
            status
        })?;
        let stack = if writes { self.store(new).await?.state(&name) } else { None };
        Ok(Response::new(DeployStackResponse { stack }))
    }

    async fn store(&self, mut new: Submission) -> Result<View, Status> {
        for (key, part) in mem::take(&mut new.uploads) {
            self.control.write(move |tx| Ok(tx.put_state(&key, &part)?)).await?;
        }
        self.control.write(|tx| new.commit(tx)).await
    }
}

/// Returns the first message with the services of all.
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
    // A client that is killed ends its stream too, and the missing services would be pruned.
    if request.services.len() as u64 != request.service_count {
        return Err(Status::invalid_argument(
            "the stream has another number of services than service_count",
        ));
    }
    Ok(request)
}

#[tonic::async_trait]
impl Stacks for StackCalls {
    async fn get(&self, request: Request<GetStackRequest>) -> StackResult<GetStackResponse> {
        let is_viewer = operator_role(request.extensions()) == Some(OperatorRole::Viewer);
        let turn = if request.get_ref().with_specs {
            Some(self.turn(&caller(&request)?).await?)
        } else {
            None
        };
        let (view, now) = (self.control.read().await?, self.control.now());
        run_blocking(move || {
            let (mut answer, _turn) = (read::get(&view, request.get_ref())?, turn);
            if is_viewer {
                answer.redact();
            }
            Ok(GetStackResponse { ticket: Some(read::ticket(&view, now, &mut OsRng)), ..answer })
        })
        .await
    }

    async fn check(
        &self,
        request: Request<Streaming<DeployStackRequest>>,
    ) -> StackResult<CheckStackResponse> {
        Ok(self.submit(request, false).await?.map(|_| CheckStackResponse {}))
    }

    async fn deploy(
        &self,
        request: Request<Streaming<DeployStackRequest>>,
    ) -> StackResult<DeployStackResponse> {
        self.submit(request, true).await
    }

    async fn rollback(
        &self,
        request: Request<RollbackStackRequest>,
    ) -> StackResult<DeployStackResponse> {
        let (caller, request) = (caller(&request)?, request.into_inner());
        let (name, is_dry, turn) =
            (request.name.clone(), request.dry_run, self.turn(&caller).await?);
        let (view, now) = (self.control.read().await?, self.control.now());
        let mut copy = Transaction::begin(&view);
        let prepared = run_blocking(move || {
            let new = Submission::rollback(&view, request, author(&view, &caller)?, now)?;
            Ok((new.check(&view, true, &mut OsRng).map(|()| new), turn))
        });
        let (new, _turn) = prepared.await?.into_inner();
        let new = new.map_err(|ServiceRefusal { name, error, .. }| {
            Status::new(
                control_error(&error).code(),
                format!("cannot roll back service {name}: {error}"),
            )
        })?;
        let stack = match is_dry {
            true => checked(new.commit(&mut copy)).map(|()| copy.state(&name))?,
            false => self.store(new).await?.state(&name),
        };
        Ok(Response::new(DeployStackResponse { stack }))
    }

    async fn forget(
        &self,
        request: Request<ForgetStackRequest>,
    ) -> StackResult<ForgetStackResponse> {
        let (caller, name) = (caller(&request)?, request.into_inner().name);
        let (turn, view) = (self.turn(&caller).await?, self.control.read().await?);
        let ticket = |view: &View, name: &str| view.state::<Stack>(name)?.ticket;
        let checked = ticket(&view, &name);
        let allowed = run_blocking(move || {
            check_forget(&view, &name, &author(&view, &caller)?).map(|()| (name, turn))
        });
        let (name, _turn) = allowed.await?.into_inner();
        self.control
            .write(move |tx| match ticket(tx, &name) {
                Some(newest) if checked.as_ref() != Some(&newest) => {
                    Err(Error::FailedPrecondition(format!(
                        "stack {name} has just been deployed: try again"
                    )))
                }
                Some(_) | None => Ok(tx.remove_state::<Stack>(&name)?),
            })
            .await?;
        Ok(Response::new(ForgetStackResponse {}))
    }

    async fn list_unused(
        &self,
        request: Request<ListUnusedRequest>,
    ) -> StackResult<ListUnusedResponse> {
        let (turn, view) = (self.turn(&caller(&request)?).await?, self.control.read().await?);
        run_blocking(move || {
            let _turn = turn;
            read::unused(&view, &request.get_ref().name)
        })
        .await
    }
}
