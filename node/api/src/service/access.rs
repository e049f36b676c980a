//! Identifies the caller of a request, from its connection and from the headers of a manager that
//! forwards it, and checks its access. Forwarding headers are removed before a service sees the request.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use actors_runtime::environment::Clock;
use actors_security::access::logic::projects::Reach;
use actors_security::{
    access::logic::{
        self, AccessDenied, ApiListener, Caller, ClusterContext, ForwardedIdentity, RpcCall,
        may_forward, operator,
    },
    ca::logic::{Subject, organizational_unit},
};
use actors_state::store::View;
use http::{
    HeaderMap, Request,
    header::{HeaderValue, USER_AGENT},
};
use node_os::audit::AuditClient;
use node_transport::{
    identity::CommittedView,
    remote::peer::{ClientCertificate, OperatorConnection, Peer},
};
use protocol::{
    id::NodeId,
    operator::{Operator, OperatorRole, UNIT as UNIT_OF_OPERATORS},
    release::{ClientProgram, Release},
    rpc::{self, Rpc},
};
use tonic::Status;

use super::status::access_denied;

/// Marks a forwarded call. The next three headers name the certificate subject of the original caller.
pub(super) const FORWARDED: &str = "forwarded_cert";
pub(super) const COMMON_NAME: &str = "forwarded_cert_cn";
pub(super) const ORGANIZATION: &str = "forwarded_cert_org";
pub(super) const UNIT: &str = "forwarded_cert_ou";

/// The address of the original caller of a forwarded call.
pub(super) const REMOTE_ADDRESS: &str = "remote_addr";

/// Marks a forwarded call with the address of its original caller.
pub(super) const REDIRECT: &str = "redirect";

/// Replaces the address of a caller on the control socket.
pub(super) const CONTROL_SOCKET: &str = "control-socket";

/// Checks the access of calls on one listener.
#[derive(Clone)]
pub struct Access {
    /// The listener.
    pub listener: ApiListener,
    /// The certificate subject of this node.
    pub own: Subject,
    /// Returns the committed view, which contains the nodes of the cluster.
    pub view: CommittedView,
    /// The time against which certificates are checked.
    pub clock: Arc<dyn Clock>,
}

/// The address of the original caller, in the extensions of a request. Calls through the control
/// socket have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallerAddress(pub SocketAddr);

/// The address at which the caller can reach this manager, in the extensions of a request.
///
/// For a forwarded call it is the address at which the forwarding manager has reached this one. A
/// loopback address is left out then: on another machine it would mean that machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LocalAddress(pub(super) IpAddr);

/// An identified call, with the forwarding headers that its peer is allowed to send.
#[derive(Clone, Debug)]
pub(super) struct IncomingCall {
    pub(super) rpc: &'static Rpc,
    /// None on the control socket.
    pub(super) peer: Option<Peer>,
    /// The original caller, if a manager forwards the call.
    forwarded: Option<ForwardedIdentity>,
    address: Option<SocketAddr>,
    here: Option<IpAddr>,
    /// The original callers according to the forwarding managers; empty for a direct call.
    pub(super) redirects: Vec<String>,
}

impl IncomingCall {
    /// Whether another manager forwards this call. SwarmKit's managers send either `forwarded_cert` or
    /// `redirect`.
    pub(super) fn is_forwarded(&self) -> bool {
        self.forwarded.is_some() || !self.redirects.is_empty()
    }

    /// Whether the call comes through the control socket, which makes it this manager's own.
    pub(super) fn is_own(&self) -> bool {
        self.peer.is_none()
    }

    /// The connection, if it is that of an operator.
    pub(super) fn operator(&self) -> Option<&OperatorConnection> {
        self.peer.as_ref()?.operator.as_deref()
    }

    /// Returns who calls over the network, and from where. It names no caller for an anonymous client.
    pub(super) fn remote_client(&self, view: &View, own: &Subject) -> Option<AuditClient> {
        let certificate = self.peer.as_ref()?.certificate.as_deref();
        let node = certificate.map(|it| it.subject.node_id.to_string());
        let known = self.operator().and_then(|connection| connection.known.as_ref());
        let from = self.address.map(|address| address.to_string()).unwrap_or_default();
        let operator = known.map(|known| known.operator.name.clone());
        let direct = AuditClient { operator, node, from, ..AuditClient::default() };
        if !self.is_forwarded() || !certificate.is_some_and(|it| may_forward(it.certificate(), own))
        {
            return Some(direct);
        }
        let mut client = AuditClient { via: direct.node.clone(), ..direct };
        match &self.forwarded {
            None => client.from = CONTROL_SOCKET.to_owned(),
            Some(ForwardedIdentity { common_name: id, units, .. })
                if *units == [UNIT_OF_OPERATORS] =>
            {
                let stored =
                    view.resource(&id.as_str().into()).and_then(|it| Operator::of(&it.body));
                (client.node, client.operator) =
                    (None, Some(stored.map_or(id.clone(), |it| it.name)));
            }
            Some(named) => {
                client.node = Some(named.common_name.clone()).filter(|id| !id.is_empty())
            }
        }
        Some(client)
    }
}

fn is_old_swarmctl(headers: &HeaderMap) -> bool {
    let user_agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());

    ClientProgram::of(user_agent.unwrap_or_default()) == ClientProgram::OldSwarmctl
}

/// An old `swarmctl` may call a method that we have retired. On `Unimplemented`, it would do the work itself.
fn unknown_method(headers: &HeaderMap) -> Status {
    if is_old_swarmctl(headers) {
        Status::failed_precondition("the manager no longer has this method: upgrade swarmctl")
    } else {
        Status::unimplemented("this method is not known")
    }
}

impl Access {
    /// Determines the method and the peer of a call, and removes the headers that only managers may send.
    pub(super) fn identify<B>(&self, request: &mut Request<B>) -> Result<IncomingCall, Status> {
        let rpc = rpc::find(request.uri().path());
        let peer =
            match self.listener {
                ApiListener::Socket => None,
                ApiListener::Network => {
                    let peer = request.extensions().get::<Peer>().cloned();
                    Some(peer.ok_or_else(|| {
                        Status::permission_denied("Permission denied: no peer info")
                    })?)
                }
            };
        let sent = ForwardedHeaders::take(request.headers_mut());
        let certificate = peer.as_ref().and_then(|peer| peer.certificate.as_deref());
        let ForwardedHeaders { forwarded, address, redirects } = match certificate {
            Some(presented) if may_forward(presented.certificate(), &self.own) => sent,
            // Only managers may forward calls. The identity is not trusted, but it is kept as a
            // mark that the call is not the peer's own.
            Some(_) => {
                ForwardedHeaders { forwarded: sent.forwarded, ..ForwardedHeaders::default() }
            }
            None => ForwardedHeaders::default(),
        };
        let rpc = rpc.ok_or_else(|| unknown_method(request.headers()))?;
        let here = peer.as_ref().map(|peer| peer.local_ip);
        let (address, here) = match &forwarded {
            Some(_) => (address, here.filter(|here| !here.is_loopback())),
            None => (peer.as_ref().map(|peer| peer.address), here),
        };
        let address = address.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
        Ok(IncomingCall { rpc, peer, forwarded, address, here, redirects })
    }

    /// Checks the access of a call that this manager answers, and adds the caller to its extensions.
    pub(super) fn authorize<B>(
        &self,
        arrival: &IncomingCall,
        request: &mut Request<B>,
    ) -> Result<(), Status> {
        let caller = self.caller(arrival)?;
        request.extensions_mut().insert(caller);
        if let Some(address) = arrival.address {
            request.extensions_mut().insert(CallerAddress(address));
        }
        if let Some(here) = arrival.here {
            request.extensions_mut().insert(LocalAddress(here));
        }
        Ok(())
    }

    /// Checks the access of a call before its message is read.
    pub(super) fn check_access(&self, arrival: &IncomingCall) -> Result<(), Status> {
        self.caller(arrival).map(drop)
    }

    /// Refuses a change by the `swarmctl` of an earlier release, which would drop the fields that it does not know.
    ///
    /// The code must not be `Unimplemented`: on that, such a client tries again with the calls of SwarmKit.
    pub(super) fn check_client(
        &self,
        arrival: &IncomingCall,
        headers: &HeaderMap,
    ) -> Result<(), Status> {
        if arrival.rpc.is_read_only || !is_old_swarmctl(headers) {
            return Ok(());
        }

        // The refusal names our release, which a caller without access must not learn.
        self.check_access(arrival)?;
        Err(Status::failed_precondition(format!(
            "this swarmctl is older than the manager, and nothing was changed: \
             upgrade swarmctl to {}",
            Release::own()
        )))
    }

    fn caller(&self, arrival: &IncomingCall) -> Result<Caller, Status> {
        self.with(arrival, |call, cluster| match arrival.operator() {
            Some(connection) => {
                operator::authorize(call.rpc, connection.known.as_ref(), cluster.view)
            }
            None => logic::authorize(call, cluster),
        })
    }

    /// Returns the caller to name to the leader, or none for an anonymous client. The leader checks an operator
    /// again.
    pub(super) fn forwarded_identity(
        &self,
        arrival: &IncomingCall,
    ) -> Result<Option<ForwardedIdentity>, Status> {
        self.with(arrival, |call, cluster| {
            if let Some(OperatorConnection { known, .. }) = arrival.operator() {
                operator::authorize(call.rpc, known.as_ref(), cluster.view)?;
                return Ok(known.as_ref().map(|known| known.forwarded(cluster)));
            }
            Ok(logic::forwarded_subject(call, cluster)?.map(|subject| ForwardedIdentity {
                common_name: subject.node_id.to_string(),
                organization: subject.cluster_id.to_string(),
                units: vec![organizational_unit(subject.role).to_owned()],
            }))
        })
    }

    fn with<T>(
        &self,
        arrival: &IncomingCall,
        check: impl FnOnce(&RpcCall<'_>, ClusterContext<'_>) -> Result<T, AccessDenied>,
    ) -> Result<T, Status> {
        let presented = arrival.peer.as_ref().and_then(|peer| peer.certificate.as_deref());
        let call = RpcCall {
            rpc: arrival.rpc,
            listener: self.listener,
            certificate: presented.map(ClientCertificate::certificate),
            forwarded: arrival.forwarded.as_ref(),
        };
        let (view, now) = ((self.view)(), self.clock.now());
        let cluster = ClusterContext { own: &self.own, view: &view, now: &now };
        check(&call, cluster).map_err(|denied| {
            let addr = arrival.peer.as_ref().map(|peer| peer.address);
            tracing::info!(path = arrival.rpc.path, ?addr, error = %denied, "rpc denied");
            let forwarder = presented.filter(|_| arrival.is_forwarded());
            access_denied(&denied, forwarder.map(|forwarder| &forwarder.subject.node_id))
        })
    }
}

/// Returns the caller that `Access::authorize` has added to the request.
pub(super) fn caller<T>(request: &tonic::Request<T>) -> Result<Caller, Status> {
    let caller = request.extensions().get::<Caller>().cloned();
    caller
        .ok_or_else(|| Status::internal("cannot identify the caller: the call was not authorized"))
}

/// Returns what a caller reaches in a view; `None` if that is everything.
pub(super) fn reach(view: &View, caller: Option<&Caller>) -> Option<Reach> {
    Reach::of_caller(view, caller?)
}

/// Returns the objects of a view that a caller may read.
pub(super) fn visible_part(view: View, caller: Option<&Caller>) -> View {
    reach(&view, caller).map_or(view, |reach| reach.visible_view())
}

/// Returns the role of the caller, if it is an operator.
pub(super) fn operator_role(extensions: &http::Extensions) -> Option<OperatorRole> {
    let Caller::Operator { role, .. } = extensions.get()? else { return None };
    Some(*role)
}

/// Returns the node that calls.
pub(super) fn calling_node<T>(request: &tonic::Request<T>) -> Result<NodeId, Status> {
    let unknown = || Status::permission_denied("Permission denied: no peer info");
    caller(request)?.node().cloned().ok_or_else(unknown)
}

/// Returns the address of the caller, if it is known.
pub(super) fn calling_address<T>(request: &tonic::Request<T>) -> Option<IpAddr> {
    request.extensions().get::<CallerAddress>().map(|CallerAddress(address)| address.ip())
}

/// The headers that a manager adds to a call that it forwards.
#[derive(Default)]
struct ForwardedHeaders {
    forwarded: Option<ForwardedIdentity>,
    address: Option<SocketAddr>,
    redirects: Vec<String>,
}

impl ForwardedHeaders {
    /// Removes the headers from a request, also unknown ones that begin with `forwarded_cert`.
    fn take(headers: &mut HeaderMap) -> Self {
        let all = |name: &str| headers.get_all(name).iter().map(text).collect::<Vec<_>>();
        let first = |name: &str| headers.get(name).map(text).unwrap_or_default();
        let forwarded = headers.contains_key(FORWARDED).then(|| ForwardedIdentity {
            common_name: first(COMMON_NAME),
            organization: first(ORGANIZATION),
            units: all(UNIT),
        });
        let parsed = Self {
            forwarded,
            address: first(REMOTE_ADDRESS).parse().ok(),
            redirects: all(REDIRECT),
        };
        let others = [REMOTE_ADDRESS, REDIRECT];
        let is_ours = |name: &str| name.starts_with(FORWARDED) || others.contains(&name);
        let names: Vec<_> = headers.keys().filter(|name| is_ours(name.as_str())).cloned().collect();
        for name in names {
            headers.remove(name);
        }
        parsed
    }
}

/// Returns the text of a header, or an empty one if it is not ASCII. IDs always are.
fn text(value: &HeaderValue) -> String {
    value.to_str().unwrap_or_default().to_owned()
}
