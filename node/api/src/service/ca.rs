//! `docker.swarmkit.v1.CA` and `NodeCA`: root and node certificates, for nodes and for anonymous
//! clients that want to join.

use std::{net::SocketAddr, time::Duration};

use actors_manager::control::Error;
use actors_security::{
    access::logic::Caller,
    ca::logic::{calls, is_final},
};
use actors_state::store::{NotWritten, TransactError, View};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use node_os::audit::AuditTarget;
use node_transport::identity::Issuer;
use protocol::random::os_random;
use protocol::{
    id::NodeId,
    wire::{
        GetRootCaCertificateRequest, GetRootCaCertificateResponse, GetUnlockKeyRequest,
        GetUnlockKeyResponse, IssueNodeCertificateRequest, IssueNodeCertificateResponse,
        NodeCertificateStatusRequest, NodeCertificateStatusResponse, ca_server,
        issuance_status::State, node_ca_server,
    },
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use tracing::field::{DisplayValue, display};

use super::{
    RaftReader, ShutdownSignal,
    access::{CallerAddress, caller},
    status::{control_error, not_leader, signer_stopped, transaction_error},
};

/// How long a renewal waits for its certificate.
const ISSUANCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves certificates. Only the leader answers.
#[derive(Clone)]
pub struct CaService {
    leadership: RaftReader,
    node_id: NodeId,
    /// Resolves when the daemon ends. Waiting calls end then and do not delay the shutdown.
    end: ShutdownSignal,
}

impl CaService {
    /// Calls through the control socket are made as `node_id`. Waiting calls end with `end`.
    pub fn new(leadership: RaftReader, node_id: NodeId, end: ShutdownSignal) -> Self {
        Self { leadership, node_id, end }
    }

    async fn ask(
        &self,
        caller: Caller,
        request: IssueNodeCertificateRequest,
    ) -> Result<IssueNodeCertificateResponse, TransactError<Error>> {
        let store = &self.leadership.store;
        store.transact(move |tx| calls::issue(tx, &caller, &request, &mut os_random())).await
    }

    /// Waits until the request has an answer that satisfies `is_meant`.
    async fn wait_for_issuance(
        &self,
        request: &NodeCertificateStatusRequest,
        is_meant: impl Fn(&NodeCertificateStatusResponse) -> bool,
    ) -> Result<NodeCertificateStatusResponse, Error> {
        let store = &self.leadership.store;
        loop {
            let view = store.view();
            if let Some(answer) = calls::status(&view, request)?.filter(&is_meant) {
                return Ok(answer);
            }
            store.watch_cache().changed(view.index()).await;
        }
    }

    async fn current(&self) -> Result<View, Status> {
        self.leadership.linearizable_view().await.map_err(not_leader)
    }
}

/// Returns the caller's address as a log field.
fn address<T>(request: &Request<T>) -> Option<DisplayValue<SocketAddr>> {
    request.extensions().get::<CallerAddress>().map(|CallerAddress(address)| display(*address))
}

/// The status of a certificate request that was not committed.
pub(super) fn issuance_error(error: &TransactError<Error>) -> Status {
    let is_stopped = *error == TransactError::NotWritten(NotWritten::NotLeader);
    if is_stopped { signer_stopped() } else { transaction_error(error) }
}

#[tonic::async_trait]
impl ca_server::Ca for CaService {
    async fn get_root_ca_certificate(
        &self,
        request: Request<GetRootCaCertificateRequest>,
    ) -> Result<Response<GetRootCaCertificateResponse>, Status> {
        let view = self.current().await?;
        if matches!(caller(&request), Ok(Caller::Anonymous)) {
            // A node that finds the root of another cluster here does not call again, so this line
            // is its only trace.
            tracing::info!(
                addr = address(&request),
                "root certificate requested by anonymous client"
            );
        }
        calls::root(&view).map(Response::new).map_err(|error| control_error(&error))
    }

    async fn get_unlock_key(
        &self,
        _: Request<GetUnlockKeyRequest>,
    ) -> Result<Response<GetUnlockKeyResponse>, Status> {
        let view = self.current().await?;
        calls::unlock_key(&view).map(Response::new).map_err(|error| control_error(&error))
    }
}

#[tonic::async_trait]
impl node_ca_server::NodeCa for CaService {
    async fn issue_node_certificate(
        &self,
        request: Request<IssueNodeCertificateRequest>,
    ) -> Result<Response<IssueNodeCertificateResponse>, Status> {
        let (caller, addr) = (caller(&request)?, address(&request));
        let asked = self.ask(caller, request.into_inner()).await;
        if let Err(TransactError::Aborted(error)) = &asked {
            tracing::info!(addr, %error, "certificate request denied");
        }
        let mut response = Response::new(asked.map_err(|error| issuance_error(&error))?);
        let id = response.get_ref().node_id.clone();
        let role = self
            .leadership
            .store
            .view()
            .node(&id.as_str().into())
            .map(|node| node.spec.desired_role());
        let detail = role.map_or("", |role| role.as_str_name()).to_lowercase();
        response.extensions_mut().insert(AuditTarget { id, detail, ..AuditTarget::default() });
        Ok(response)
    }

    async fn node_certificate_status(
        &self,
        request: Request<NodeCertificateStatusRequest>,
    ) -> Result<Response<NodeCertificateStatusResponse>, Status> {
        self.current().await?;
        tokio::select! {
            biased;
            answered = self.wait_for_issuance(request.get_ref(), |_| true) => {
                answered.map(Response::new).map_err(|error| control_error(&error))
            }
            () = self.end.clone() => Err(Status::unavailable("the manager is stopping")),
        }
    }
}

impl Issuer for CaService {
    fn issue(&self, csr: String) -> BoxFuture<'static, Result<Bytes, String>> {
        let certificates = self.clone();
        let issued = async move {
            let csr = Bytes::from(csr);
            let request = IssueNodeCertificateRequest { csr: csr.clone(), ..Default::default() };
            let own = Caller::LocalNode(certificates.node_id.clone());
            let asked = certificates.ask(own, request);
            let asked = asked.await.map_err(|error| error.to_string())?;
            let request = NodeCertificateStatusRequest { node_id: asked.node_id };
            // An earlier request of this node may be answered first.
            let is_ours = |answer: &NodeCertificateStatusResponse| {
                answer.certificate.as_ref().is_some_and(|it| it.csr == csr && is_final(it))
            };
            let answered = certificates.wait_for_issuance(&request, is_ours).await;
            let answer = answered.map_err(|error| error.to_string())?;
            let status = answer.status.unwrap_or_default();
            // A certificate that is to be rotated has been issued before.
            match (status.state(), answer.certificate) {
                (State::Issued | State::Rotate, Some(issued)) => Ok(issued.certificate),
                (state, _) if status.err.is_empty() => Err(format!("it is {state:?}")),
                _ => Err(status.err),
            }
        };
        let late = || format!("no answer within {} seconds", ISSUANCE_TIMEOUT.as_secs());
        timeout(ISSUANCE_TIMEOUT, issued)
            .map(move |issued| issued.unwrap_or_else(|_| Err(late())))
            .boxed()
    }
}
