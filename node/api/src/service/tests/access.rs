//! Which callers each listener accepts, which forwarding headers are trusted, and what services see.

use std::{
    convert::Infallible,
    future::pending,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use actors_runtime::environment::testing::{BEGINNING, environment};
use actors_security::{
    access::logic::{ApiListener, Caller, RENEWABLE_SECONDS},
    ca::logic::Validity,
};
use actors_state::store::{Transaction, View};
use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, Request, Response, request};
use node_transport::remote::{ClientCertificate, Peer};
use proptest::{collection::vec, prelude::*};
use prost_types::Timestamp;
use protocol::{
    error_code::ErrorCode,
    objects::{Cluster, Node},
    release::{Release, USER_AGENT},
    wire::{
        self, IssueNodeCertificateRequest, JoinTokens, NodeRole, node_ca_client::NodeCaClient,
        node_ca_server::NodeCaServer,
    },
};
use tonic::{Code, Status, body::Body};
use tower::{Layer, ServiceBuilder, ServiceExt, service_fn};

use super::{Access, ApiLayer, CaService, World, check, front, run, subject};
use crate::service::{CallerAddress, access::LocalAddress};

const SESSION: &str = "/docker.swarmkit.v1.Dispatcher/Session";
const ROOT: &str = "/docker.swarmkit.v1.CA/GetRootCACertificate";

/// A cluster with a manager, a worker and a token.
pub(super) fn view() -> View {
    let mut tx = Transaction::begin(&View::default());
    let annotations = wire::Annotations { name: "default".to_owned(), ..Default::default() };
    let tokens = JoinTokens { worker: "token".to_owned(), ..Default::default() };
    let cluster = wire::Cluster {
        id: "c".to_owned(),
        spec: Some(wire::ClusterSpec { annotations: Some(annotations), ..Default::default() }),
        root_ca: Some(wire::RootCa { join_tokens: Some(tokens), ..Default::default() }),
        ..Default::default()
    };
    tx.create(Cluster::from(cluster)).expect("created");
    for (id, role) in [("n1", NodeRole::Manager), ("w", NodeRole::Worker)] {
        let role = role.into();
        let node = wire::Node { id: id.to_owned(), role, ..Default::default() };
        tx.create(Node::from(node)).expect("created");
    }
    tx.seal(1, Timestamp::default()).view
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

/// A peer, with the node ID, the role and the seconds since expiry of its certificate.
pub(super) fn peer(certificate: Option<(&str, NodeRole, i64)>) -> Peer {
    let certificate = certificate.map(|(node_id, role, ended_seconds_ago)| {
        let not_after_seconds = BEGINNING - ended_seconds_ago;
        let window = Validity { not_before_seconds: 0, not_after_seconds };
        Arc::new(ClientCertificate {
            subject: subject(node_id, role),
            window,
            is_early: false,
            chain: Vec::new(),
        })
    });
    Peer {
        address: address("10.0.0.9:999"),
        local_ip: HERE,
        certificate,
        operator: None,
        is_bulk: false,
    }
}

/// The address at which peers reach this node.
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

pub(super) const VALID: i64 = -24 * 60 * 60;

fn manager() -> Peer {
    peer(Some(("n1", NodeRole::Manager, VALID)))
}

fn worker() -> Peer {
    peer(Some(("w", NodeRole::Worker, VALID)))
}

/// Adds all headers that only managers may send.
fn passed_on(mut request: Request<Body>, node: &str, unit: &str, cluster: &str) -> Request<Body> {
    let headers = request.headers_mut();
    for (name, value) in [
        ("forwarded_cert", "true"),
        ("forwarded_cert_cn", node),
        ("forwarded_cert_org", cluster),
        ("forwarded_cert_ou", unit),
        ("forwarded_cert_later", "what a later version adds"),
        ("remote_addr", "10.0.0.7:777"),
        ("redirect", "10.0.0.7:777"),
    ] {
        headers.append(name, value.parse().expect("a value"));
    }
    request
}

/// Returns the request that reaches a service inside `front`, and the status of the response.
async fn through(front: ApiLayer, request: Request<Body>) -> (Option<request::Parts>, Status) {
    let seen = Arc::new(ArcSwapOption::default());
    let given = seen.clone();
    let service = service_fn(move |request: Request<Body>| {
        given.store(Some(Arc::new(request.into_parts().0)));
        async { Ok::<_, Infallible>(Status::ok("").into_http()) }
    });
    let response: Response<Body> = front.layer(service).oneshot(request).await.expect("it answers");
    let status = Status::from_header_map(response.headers()).expect("it has no body");
    (seen.load_full().map(|seen| seen.as_ref().clone()), status)
}

fn request(path: &str, peer: Option<Peer>) -> Request<Body> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = path.parse().expect("a path");
    request.headers_mut().insert("kept", "value".parse().expect("a value"));
    if let Some(peer) = peer {
        request.extensions_mut().insert(peer);
    }
    request
}

#[test]
fn forwarding_headers_reach_no_service() {
    run(&view(), async |world| {
        let other = {
            let mut subject = subject("n1", NodeRole::Manager);
            subject.cluster_id = "another".into();
            let window = Validity { not_before_seconds: 0, not_after_seconds: BEGINNING };
            let certificate = Some(Arc::new(ClientCertificate {
                subject,
                window,
                is_early: false,
                chain: Vec::new(),
            }));
            Peer { certificate, ..peer(None) }
        };
        for (listener, peer) in [
            (ApiListener::Network, Some(peer(None))),
            (ApiListener::Network, Some(worker())),
            (ApiListener::Network, Some(manager())),
            (ApiListener::Network, Some(other)),
            (ApiListener::Socket, None),
        ] {
            let request = passed_on(request(ROOT, peer.clone()), "n1", "swarm-manager", "c");
            let (seen, _) = through(front(&world.store, listener), request).await;
            let headers = seen.expect("it is open to anybody").headers;
            let expected: HeaderMap =
                [("kept".parse().expect("a name"), "value".parse().expect("a value"))]
                    .into_iter()
                    .collect();
            assert_eq!(headers, expected, "{peer:?}");
        }
    });
}

/// A forwarding manager on the same machine uses an address that no other machine can reach.
#[test]
fn loopback_address_of_a_forwarded_call_is_hidden() {
    run(&view(), async |world| {
        let local_peer = || Peer { local_ip: IpAddr::from([127, 0, 0, 1]), ..manager() };
        let own = request(SESSION, Some(local_peer()));
        let for_another = passed_on(request(SESSION, Some(local_peer())), "w", "swarm-worker", "c");
        for (request, has_address) in [(own, true), (for_another, false)] {
            let (seen, _) = through(front(&world.store, ApiListener::Network), request).await;
            let seen = seen.expect("it is let in").extensions;
            assert_eq!(seen.get::<LocalAddress>().is_some(), has_address);
        }
    });
}

#[test]
fn service_receives_the_caller_and_its_address() {
    use ApiListener::{Network, Socket};
    let node = |id: &str, role| Some(Caller::Node { id: id.into(), role });
    let (here, there) = (Some("10.0.0.9:999"), Some("10.0.0.7:777"));
    run(&view(), async |world| {
        for (what, listener, peer, named, caller, from) in [
            ("the socket", Socket, None, None, Some(Caller::LocalNode("n1".into())), None),
            (
                "a claim on the socket",
                Socket,
                None,
                Some(("w", "swarm-worker", "c")),
                Some(Caller::LocalNode("n1".into())),
                None,
            ),
            ("a worker", Network, Some(worker()), None, node("w", NodeRole::Worker), here),
            ("a manager", Network, Some(manager()), None, node("n1", NodeRole::Manager), here),
            (
                "a manager for a worker",
                Network,
                Some(manager()),
                Some(("w", "swarm-worker", "c")),
                node("w", NodeRole::Worker),
                there,
            ),
            (
                "a worker for a manager",
                Network,
                Some(worker()),
                Some(("n1", "swarm-manager", "c")),
                None,
                None,
            ),
            ("anonymous", Network, Some(peer(None)), None, None, None),
            ("a manager, anonymous", Network, Some(manager()), Some(("", "", "")), None, None),
        ] {
            let mut request = request(SESSION, peer);
            if let Some((node, unit, cluster)) = named {
                request = passed_on(request, node, unit, cluster);
            }
            let (seen, status) = through(front(&world.store, listener), request).await;
            let code = if caller.is_some() { Code::Ok } else { Code::PermissionDenied };
            assert_eq!(status.code(), code, "{what}");
            let seen = seen.as_ref().map(|parts| &parts.extensions);
            assert_eq!(seen.and_then(|seen| seen.get::<Caller>()), caller.as_ref(), "{what}");
            let found = seen.and_then(|seen| seen.get::<CallerAddress>());
            assert_eq!(found, from.map(|from| CallerAddress(address(from))).as_ref(), "{what}");
            let reached = seen.and_then(|seen| seen.get::<LocalAddress>());
            let is_peer = caller.is_some() && listener == Network;
            assert_eq!(reached, is_peer.then_some(&LocalAddress(HERE)), "{what}");
        }
    });
}

#[test]
fn refused_call_has_a_reason_and_reaches_no_service() {
    run(&view(), async |world| {
        for (path, peer, code, text) in [
            (
                SESSION,
                Some(peer(None)),
                Code::PermissionDenied,
                "Permission denied: unauthorized peer role: rpc error: code = PermissionDenied \
                 desc = no client certificates in request",
            ),
            (
                SESSION,
                Some(peer(Some(("w", NodeRole::Worker, 1)))),
                Code::PermissionDenied,
                "Permission denied: the certificate of node w has expired and can only \
                 be renewed",
            ),
            (SESSION, None, Code::PermissionDenied, "Permission denied: no peer info"),
            ("/a.Service/Method", Some(manager()), Code::Unimplemented, "this method is not known"),
        ] {
            let (seen, status) =
                through(front(&world.store, ApiListener::Network), request(path, peer)).await;
            assert!(seen.is_none(), "{path}");
            assert_eq!((status.code(), status.message()), (code, text), "{path}");
        }
    });
}

/// What the `swarmctl` of release 0.6 sends.
const OLD_SWARMCTL: &str = "swarm-settings/5 tonic/0.14.2";

const UPDATE: &str = "/docker.swarmkit.v1.Control/UpdateService";

fn request_by(user_agent: &str, path: &str, peer: Peer) -> Request<Body> {
    let mut request = request(path, Some(peer));
    request.headers_mut().insert("user-agent", user_agent.parse().expect("a value"));
    request
}

#[test]
fn old_swarmctl_changes_nothing_directly_or_through_another_manager() {
    let direct = request_by(OLD_SWARMCTL, UPDATE, manager());
    let forwarded = request_by(&format!("{OLD_SWARMCTL} tonic/0.14.2"), UPDATE, manager());
    let forwarded = passed_on(forwarded, "n1", "swarm-manager", "c");
    let advice = format!("upgrade swarmctl to {}", Release::own());

    run(&view(), async |world| {
        for request in [direct, forwarded] {
            let (seen, status) = through(front(&world.store, ApiListener::Network), request).await;

            assert!(seen.is_none());
            assert_eq!(status.code(), Code::FailedPrecondition);
            assert!(status.message().ends_with(&advice), "{status:?}");
        }
    });
}

#[test]
fn retired_method_is_not_unimplemented_for_an_old_swarmctl() {
    run(&view(), async |world| {
        for (user_agent, code) in
            [(OLD_SWARMCTL, Code::FailedPrecondition), (USER_AGENT, Code::Unimplemented)]
        {
            let request = request_by(user_agent, "/swarm.v1.Plans/Deploy", manager());
            let (_, status) = through(front(&world.store, ApiListener::Network), request).await;

            assert_eq!(status.code(), code, "{user_agent}");
        }
    });
}

#[test]
fn old_swarmctl_reads_and_other_clients_write() {
    run(&view(), async |world| {
        for (user_agent, path) in [
            (OLD_SWARMCTL, "/docker.swarmkit.v1.Control/ListServices"),
            (USER_AGENT, UPDATE),
            ("grpc-go/1.60.1", UPDATE),
            ("tonic/0.14.2", SESSION),
        ] {
            let request = request_by(user_agent, path, manager());
            let (seen, status) = through(front(&world.store, ApiListener::Network), request).await;

            assert!(seen.is_some(), "{user_agent}: {status:?}");
        }
    });
}

#[test]
fn old_swarmctl_without_access_does_not_learn_the_release() {
    run(&view(), async |world| {
        let request = request_by(OLD_SWARMCTL, UPDATE, peer(None));
        let (_, status) = through(front(&world.store, ApiListener::Network), request).await;

        assert_eq!(status.code(), Code::PermissionDenied);
    });
}

#[test]
fn only_the_denial_of_a_forwarding_manager_has_its_code() {
    let expired = || peer(Some(("n1", NodeRole::Manager, 1)));
    let rejected = Some(ErrorCode::ForwarderRejected);
    run(&view(), async |world| {
        for (what, peer, named, code) in [
            ("a demoted manager", worker(), Some(("n1", "swarm-manager")), rejected),
            ("a manager that has expired", expired(), Some(("w", "swarm-worker")), rejected),
            ("the caller of a manager", manager(), Some(("", "")), None),
            ("a caller that has expired", expired(), None, None),
        ] {
            let mut request = request(SESSION, Some(peer));
            if let Some((node, unit)) = named {
                request = passed_on(request, node, unit, "c");
            }
            let (_, status) = through(front(&world.store, ApiListener::Network), request).await;
            assert_eq!(status.code(), Code::PermissionDenied, "{what}");
            assert_eq!(ErrorCode::of(&status), code, "{what}");
        }
    });
}

/// Requests a certificate as `peer`, which forwards the request of `named` if that is given.
async fn ask(
    world: &World,
    peer: Peer,
    named: Option<(&'static str, &'static str)>,
    token: &str,
) -> Result<String, Status> {
    let services = front(&world.store, ApiListener::Network).layer(NodeCaServer::new(
        CaService::new(world.leadership.clone(), "n1".into(), pending().boxed().shared()),
    ));
    let connected = ServiceBuilder::new()
        .map_request(move |mut request: Request<Body>| {
            request.extensions_mut().insert(peer.clone());
            let cluster = |node: &str| if node.is_empty() { "" } else { "c" };
            match named {
                Some((node, unit)) => passed_on(request, node, unit, cluster(node)),
                None => request,
            }
        })
        .service(services);
    let request = IssueNodeCertificateRequest {
        // The same signing request again belongs to the same node.
        csr: format!("csr {token}").into(),
        token: token.to_owned(),
        ..Default::default()
    };
    let answer = NodeCaClient::new(connected).issue_node_certificate(request).await?;
    Ok(answer.into_inner().node_id)
}

#[test]
fn certificate_is_issued_to_the_caller() {
    run(&view(), async |world| {
        for (peer, named, node) in [
            (worker(), None, "w"),
            (manager(), None, "n1"),
            (manager(), Some(("w", "swarm-worker")), "w"),
            (peer(Some(("w", NodeRole::Worker, RENEWABLE_SECONDS))), None, "w"),
        ] {
            assert_eq!(ask(world, peer, named, "").await.expect("asked"), node);
        }
        let text = "A valid join token is necessary to join this cluster";
        // This node was a manager when it received the call that it forwards.
        let demoted = (worker(), Some(("n1", "swarm-manager")));
        for (peer, named) in [(peer(None), None), (manager(), Some(("", ""))), demoted] {
            let refused = ask(world, peer.clone(), named, "").await;
            check(refused, Code::InvalidArgument, text);
            let joined = ask(world, peer, named, "token").await.expect("let in");
            assert!(!["n1", "w"].contains(&joined.as_str()), "it is a new node");
        }
        let ended =
            ask(world, peer(Some(("w", NodeRole::Worker, RENEWABLE_SECONDS + 1))), None, "");
        assert_eq!(ended.await.expect_err("too late").code(), Code::PermissionDenied);
    });
}

proptest! {
    #[test]
    fn whatever_a_peer_says_of_a_call_is_taken_out_of_it(
        sent in vec((0..6_usize, vec(any::<u8>(), 0..40)), 0..12), is_manager: bool,
    ) {
        const NAMES: [&str; 6] = [
            "forwarded_cert",
            "forwarded_cert_cn",
            "forwarded_cert_org",
            "forwarded_cert_ou",
            "remote_addr",
            "redirect",
        ];
        let access = Access {
            listener: ApiListener::Network,
            own: subject("n1", NodeRole::Manager),
            view: Arc::new(View::default),
            clock: environment().clock,
        };
        let mut request = request(ROOT, Some(if is_manager { manager() } else { worker() }));
        for (name, value) in &sent {
            if let Ok(value) = HeaderValue::from_bytes(value) {
                request.headers_mut().append(NAMES[*name], value);
            }
        }
        let is_named = request.headers().contains_key("forwarded_cert");
        let is_redirected = is_manager && request.headers().contains_key("redirect");
        let arrival = access.identify(&mut request).expect("the method is known");
        prop_assert_eq!(request.headers().len(), 1, "one is not about this");
        prop_assert_eq!(arrival.is_forwarded(), is_named || is_redirected);
    }
}
