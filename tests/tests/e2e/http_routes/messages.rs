//! What becomes of unusual and of malformed messages. A `|` stands for the end of a line. Also tests streamed
//! bodies, timeouts, and which requests the proxy repeats.
//!
//! A `backend` is a socket on which the test listens in the place of a task. The host `a` has a
//! route to that task.

use std::{io::ErrorKind, net::TcpListener, thread::sleep, time::Duration};

use super::{END_OF_HEAD, GET, OK, RoutedCluster, read_until, receive, respond_and_close, send};
use crate::volume_data::assert_has;

/// A request of a client, and what the task gets of it.
struct ForwardedRequest {
    sent: &'static str,
    /// The text up to which the task reads. `has` and `lacks` apply to what it has read by then.
    ends_with: &'static str,
    has: &'static str,
    lacks: &'static str,
}

const FORWARDED_REQUESTS: &[ForwardedRequest] = &[
    // An unknown method, an odd path and an odd host pass unchanged.
    ForwardedRequest {
        sent: "PURGE /a%2Fb//c;d?e=%zz;f HTTP/1.1|Host: A.:1||",
        ends_with: END_OF_HEAD,
        has: "PURGE /a%2Fb//c;d?e=%zz;f HTTP/1.1|Host: A.:1|",
        lacks: "Length",
    },
    // The host of an absolute URL wins over the header.
    ForwardedRequest {
        sent: "GET http://a/x HTTP/1.1|Host: other||",
        ends_with: END_OF_HEAD,
        has: "GET /x HTTP/1.1|Host: a|",
        lacks: "other",
    },
    ForwardedRequest {
        sent: "GET http://a?q HTTP/1.0||",
        ends_with: END_OF_HEAD,
        has: "GET /?q HTTP/1.1|",
        lacks: "Transfer",
    },
    // A client can neither forge nor remove forwarding headers.
    ForwardedRequest {
        sent: "GET /cut?q HTTP/1.1|Host: a|X-Forwarded-Prefix: /forged||",
        ends_with: "X-Forwarded-Prefix: /cut||",
        has: "GET /?q ",
        lacks: "forged",
    },
    ForwardedRequest {
        sent: "GET / HTTP/1.1|Host: a|X-Forwarded-For: forged|Connection: x-forwarded-for||",
        ends_with: END_OF_HEAD,
        has: "X-Forwarded-For: 127.0.0.1|",
        lacks: "forged",
    },
    // Requests inside an upgrade to h2c would bypass the routes.
    ForwardedRequest {
        sent: "GET / HTTP/1.1|Host: a|Connection: Upgrade|Upgrade: h2c||",
        ends_with: END_OF_HEAD,
        has: "Host: a",
        lacks: "h2c",
    },
    ForwardedRequest {
        sent: "OPTIONS / HTTP/1.1|Host: a|Max-Forwards: 2||",
        ends_with: END_OF_HEAD,
        has: "Max-Forwards: 1|",
        lacks: "Max-Forwards: 2",
    },
    ForwardedRequest {
        sent: "GET / HTTP/1.1|Host: a|TE: gzip, trailers||",
        ends_with: END_OF_HEAD,
        has: "Connection: TE|",
        lacks: "gzip",
    },
    // Trailers pass, and chunk extensions do not.
    ForwardedRequest {
        sent: "GET / HTTP/1.1|Host: a|Transfer-Encoding: chunked|Trailer: x||1;e=f|b|0|X: y||",
        ends_with: "1|b|0|X: y||",
        has: "chunked",
        lacks: "e=f",
    },
    // A POST gets exactly one framing.
    ForwardedRequest {
        sent: "POST / HTTP/1.1|Host: a|Content-Length: 1|Transfer-Encoding: chunked||2|bb|0||",
        ends_with: "2|bb|0||",
        has: "chunked",
        lacks: "Length",
    },
    ForwardedRequest {
        sent: "POST / HTTP/1.1|Host: a||",
        ends_with: END_OF_HEAD,
        has: "Content-Length: 0",
        lacks: "chunked",
    },
];

#[test]
fn messages_keep_their_meaning_or_are_refused() {
    let cluster = RoutedCluster::start();
    let backend = cluster.backend("--http host=a,tls=off --http host=a,tls=off,path=/cut,strip");

    unroutable_and_ambiguous_requests_are_refused(&cluster);
    requests_keep_their_meaning(&cluster, &backend);
    responses_keep_their_meaning_or_become_502(&cluster, &backend);
    forwarding_headers_of_a_trusted_proxy_count(&cluster, &backend);
}

fn unroutable_and_ambiguous_requests_are_refused(cluster: &RoutedCluster) {
    for (request, status) in [
        // The host has no route, is missing, or is ambiguous.
        ("GET / HTTP/1.1|Host: b||", "404"),
        ("GET / HTTP/1.1||", "400"),
        ("GET / HTTP/1.1|Host: a|Host: b||", "400"),
        // An encoded `..` would leave the path of the route `/cut`.
        ("GET /cut/%2e%2e/ HTTP/1.1|Host: a||", "400"),
        // The proxy and the task could disagree about where the body ends.
        ("POST / HTTP/1.1|Host: a|Content-Length: 1|Content-Length: 2||", "400"),
        ("POST / HTTP/1.1|Host: a|Transfer-Encoding : chunked||", "400"),
        ("POST / HTTP/1.1|Host: a|Transfer-Encoding: chunked, identity||", "400"),
        // These requests are valid, but the proxy does not implement them.
        ("POST / HTTP/1.1|Host: a|Transfer-Encoding: gzip, chunked||", "501"),
        ("CONNECT a:1 HTTP/1.1|Host: a||", "501"),
    ] {
        cluster.await_head(request, status);
    }
}

/// Sends each unusual request of `FORWARDED_REQUESTS`, and checks in the place of the task what the
/// proxy has kept (`has`) and removed (`lacks`).
fn requests_keep_their_meaning(cluster: &RoutedCluster, backend: &TcpListener) {
    for ForwardedRequest { sent, ends_with, has, lacks } in FORWARDED_REQUESTS {
        let mut client = cluster.request(sent);
        let (mut server, received) = receive(backend, ends_with);
        assert!(received.contains(has), "{sent}: {received}");
        assert!(!received.contains(lacks), "{sent}: {received}");

        send(&mut server, OK);
        read_until(&mut client, "200 OK").expect("the response");
    }
}

fn responses_keep_their_meaning_or_become_502(cluster: &RoutedCluster, backend: &TcpListener) {
    for (response_of_task, part_for_client) in [
        // A body that ends with its connection is sent in chunks. `A` is the length, in
        // hexadecimal.
        ("HTTP/1.0 200 OK||to the end", "A|to the end|0||"),
        // An interim response and an unknown status do no harm, and cookies stay separate.
        (
            "HTTP/1.1 100 Continue||\
             HTTP/1.1 299 Odd|Connection: close|Set-Cookie: a|Set-Cookie: b||",
            "Set-Cookie: a|Set-Cookie: b|",
        ),
        // Two equal lengths are accepted, and chunks win over a length.
        ("HTTP/1.1 200 OK|Connection: close|Content-Length: 2|Content-Length: 2||ab", "||ab"),
        (
            "HTTP/1.1 200 OK|Connection: close|Content-Length: 1|Transfer-Encoding: chunked||\
             2|ab|0||",
            "2|ab|0||",
        ),
        // Conflicting lengths, an upgrade that was not requested, and another protocol are errors.
        ("HTTP/1.1 200 OK|Content-Length: 1|Content-Length: 2||ab", "502"),
        ("HTTP/1.1 101 OK|Upgrade: unasked||", "502"),
        ("SSH-2.0|", "502"),
    ] {
        let mut client = cluster.request(GET);
        respond_and_close(backend, response_of_task);
        read_until(&mut client, part_for_client).expect(response_of_task);
    }
}

/// The test plays a load balancer in front of the cluster, whose `X-Forwarded-*` headers are
/// trusted.
fn forwarding_headers_of_a_trusted_proxy_count(cluster: &RoutedCluster, backend: &TcpListener) {
    cluster.manager.swarmctl("cluster update default --http-trusted-proxies 127.0.0.0/8");
    cluster.manager.swarmctl("service update web --http-add b");
    // The new route `b` has TLS, so a plain request is redirected to HTTPS.
    cluster.await_head("GET / HTTP/1.1|Host: b||", "308");

    // A request that has reached the trusted proxy over HTTPS is not redirected.
    let _client =
        cluster.request("GET / HTTP/1.1|Host: b|X-Forwarded-Proto: https|X-Forwarded-For: ::2||");
    receive(backend, "X-Forwarded-For: ::2, 127.0.0.1|");
}

#[test]
fn bodies_stream_and_only_harmless_requests_are_repeated() {
    let cluster = RoutedCluster::start();
    let backend = cluster.backend("--http host=a,tls=off --http host=quick,tls=off,timeout=1s");

    only_idempotent_requests_without_a_body_are_repeated(&cluster, &backend);
    bodies_stream_and_only_a_complete_request_times_out(&cluster, &backend);
}

/// `deliveries` is how often the task gets a request. The GET is tried again. The POST may already
/// have had an effect, and the body of the PUT has been streamed and cannot be sent again.
fn only_idempotent_requests_without_a_body_are_repeated(
    cluster: &RoutedCluster,
    backend: &TcpListener,
) {
    for (method, request, deliveries) in [
        ("GET ", GET, 2),
        ("POST", "POST / HTTP/1.1|Host: a||", 1),
        ("PUT ", "PUT / HTTP/1.1|Host: a|Content-Length: 1||a", 1),
    ] {
        let mut client = cluster.request(request);

        // The task closes each connection without a response.
        for _ in 0..deliveries {
            let (_server, head) = receive(backend, END_OF_HEAD);
            assert_has(&head, method);
        }

        read_until(&mut client, "502").expect("the proxy gives up");
    }
}

fn bodies_stream_and_only_a_complete_request_times_out(
    cluster: &RoutedCluster,
    backend: &TcpListener,
) {
    // The route `quick` has a timeout of one second, which does not begin while the request is
    // incomplete. The nine bytes of the body are `first` and `last`.
    let mut client = cluster.request("POST / HTTP/1.1|Host: quick|Content-Length: 9||first");
    let (mut server, _) = receive(backend, "first");
    sleep(Duration::from_millis(1500));

    send(&mut server, "HTTP/1.1 200 OK|Transfer-Encoding: chunked||5|event|");
    read_until(&mut client, "event").expect("the response streams");
    send(&mut client, "last");
    read_until(&mut server, "last").expect("the request streams");

    // A response that breaks off must not look complete.
    drop(server);
    let error = read_until(&mut client, "0||").expect_err("there is no last chunk");
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);

    // This request is complete and the task does not answer, so the timeout applies.
    cluster.await_head("POST / HTTP/1.1|Host: quick|Content-Length: 1||a", "504");
}
