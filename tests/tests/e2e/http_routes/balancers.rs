//! A balancer in front of the proxy, and a node behind it that goes down. The balancer is on loopback.

use std::{fs, net::TcpListener};

use super::{
    END_OF_HEAD, OK, RoutedCluster, connect, read_head, read_until, receive, respond_and_close,
    send, tls_client,
};
use crate::{checks::require, daemon::eventually, volume_data::assert_has, volumes::await_output};

const PROBE: &str = "GET /.well-known/swarm-ready HTTP/1.0||";
const PROXY_HEADER: &str = "PROXY TCP4 192.0.2.7 127.0.0.1 5000 80|";

#[test]
fn balancer_is_served_once_it_is_trusted() {
    let cluster = RoutedCluster::start();
    let backend = cluster.backend("--http host=a,tls=off,allow=192.0.2.0/24 --http secure");
    cluster.manager.swarmctl("cluster update default --http-proxy-protocol --http-access-log");
    cluster.await_head(PROBE, " 200 ");

    untrusted_balancer_is_explained(&cluster);

    cluster.manager.swarmctl("cluster update default --http-trusted-proxies 127.0.0.1");
    cluster.await_head(&format!("{PROXY_HEADER}{PROBE}"), " 200 ");
    assert!(gets_certificate_without_a_name(&cluster));
    balancer_names_the_client(&cluster, &backend);
    header_can_be_required(&cluster);
}

fn header_can_be_required(cluster: &RoutedCluster) {
    cluster.manager.swarmctl("cluster update default --http-proxy-protocol=required");

    eventually("a closed connection", || {
        let response = read_until(&mut cluster.request(PROBE), END_OF_HEAD);
        require(response.is_err(), format!("{response:?}"))
    });
    cluster.await_head(&format!("{PROXY_HEADER}{PROBE}"), " 200 ");
    await_output(&cluster.manager, "http ls", "127.0.0.1 is refused, because it sends no PROXY");
}

/// Begins a handshake for an IP address, for which a client sends no SNI. No root fits the certificate that it may get.
fn gets_certificate_without_a_name(cluster: &RoutedCluster) -> bool {
    let root = rcgen::generate_simple_self_signed([]).expect("a root").cert.pem();
    let mut client = tls_client("127.0.0.1", &root).expect("a client");
    let mut socket = connect("127.0.0.1", cluster.https_port).expect("the proxy listens");

    let error = client.complete_io(&mut socket).expect_err("the root does not fit");
    error.to_string().contains("invalid peer certificate")
}

fn untrusted_balancer_is_explained(cluster: &RoutedCluster) {
    assert_has(&read_head(&mut cluster.request(&format!("{PROXY_HEADER}{PROBE}"))), " 400 ");
    assert!(!gets_certificate_without_a_name(cluster));

    let mut client = cluster.request("GET / HTTP/1.1|Host: secure|X-Forwarded-Proto: https||");
    read_until(&mut client, "add it to --http-trusted-proxies").expect("an explanation");
    await_output(&cluster.manager, "http ls", "127.0.0.1 forwards HTTPS requests as plain HTTP");
}

fn balancer_names_the_client(cluster: &RoutedCluster, backend: &TcpListener) {
    assert_has(&read_head(&mut cluster.request("GET / HTTP/1.1|Host: a||")), " 403 ");

    for (request, client_ip) in [
        (
            &*format!("{PROXY_HEADER}GET / HTTP/1.1|Host: a|X-Forwarded-For: 10.0.0.1||"),
            "192.0.2.7",
        ),
        ("GET / HTTP/1.1|Host: a|X-Forwarded-For: 192.0.2.8||", "192.0.2.8"),
    ] {
        let mut client = cluster.request(request);
        let (mut server, forwarded) = receive(backend, END_OF_HEAD);
        assert_has(&forwarded, &format!("X-Forwarded-For: {client_ip}"));
        send(&mut server, OK);
        assert_has(&read_head(&mut client), " 200 ");

        eventually("the client in the log", || {
            let log = fs::read_to_string(cluster.manager.state().join("http-access.log"))
                .unwrap_or_default();
            require(log.contains(&format!(r#""client":"{client_ip}""#)), log)
        });
    }
}

#[test]
fn request_does_not_wait_for_a_node_that_is_down() {
    let mut cluster = RoutedCluster::start();
    let backend = cluster.backend("--http host=a,tls=off,timeout=0");
    cluster.await_head("GET / HTTP/1.1|Host: other||", " 404 ");
    let mut client = cluster.request("POST / HTTP/1.1|Host: a||");
    let _silent_task = receive(&backend, END_OF_HEAD);

    // The worker's proxy keeps the connection open, as a machine without power would.
    cluster.worker.kill();

    assert_has(&read_head(&mut client), " 502 ");
}

/// The balancer stands for other machines, which this test has not.
#[test]
fn name_under_localhost_admits_only_its_own_node() {
    let cluster = RoutedCluster::start();
    let backend = cluster.backend(
        "--http host=admin.localhost,tls=off --http host=open.localhost,tls=off,allow=192.0.2.0/24 \
         --http host=open.localhost,tls=off,path=/admin",
    );
    cluster
        .manager
        .swarmctl("cluster update default --http-trusted-proxies 127.0.0.1 --http-proxy-protocol");
    let from_afar = |host: &str, path: &str| {
        format!("GET {path} HTTP/1.1|Host: {host}|X-Forwarded-For: 192.0.2.7||")
    };
    // Only a trusted balancer may send this header, so the proxy has the setting when it answers.
    cluster.await_head(&format!("{PROXY_HEADER}{PROBE}"), " 200 ");

    for refused in [from_afar("Admin.Localhost.", "/"), from_afar("open.localhost", "/ADMIN")] {
        let mut client = cluster.request(&refused);
        assert_has(&read_head(&mut client), " 403 ");
        read_until(&mut client, "`allow`").expect("the remedy");
    }

    for admitted in ["GET / HTTP/1.1|Host: admin.localhost||", &from_afar("open.localhost", "/")] {
        let mut client = cluster.request(admitted);
        respond_and_close(&backend, OK);
        assert_has(&read_head(&mut client), " 200 ");
    }
    assert_has(&cluster.manager.swarmctl("http ls"), "only from the node itself");
}
