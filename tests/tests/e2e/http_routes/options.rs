//! The options of routes: redirects, restrictions and compression.

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
};

use flate2::write::GzDecoder;

use super::{
    END_OF_HEAD, OK, RoutedCluster, header_of, read_head, read_until, receive, respond_and_close,
    send,
};
use crate::volume_data::assert_has;

const ROUTES: &str = "--http host=a,tls=off,compress --http host=a,tls=off,path=/admin,auth=secret:staff \
                      --http host=a,tls=off,path=/office,allow=192.0.2.0/24 \
                      --http host=rpc,tls=off,protocol=h2c --http host=www,tls=off,redirect=a \
                      --http host=a,tls=off,path=/tool,strip,prefix_redirects";

/// The user `ann` with the password `secret`, and the header with them.
const PASSWORD_FILE: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
const LOGIN: &str = "Authorization: Basic YW5uOnNlY3JldA==";

#[test]
fn routes_apply_their_options() {
    let cluster = RoutedCluster::start();
    add_secret(&cluster, "create staff", PASSWORD_FILE);
    let backend = cluster.backend(ROUTES);

    cluster.await_head("GET /x?y HTTP/1.1|Host: www:81||", "Location: http://a:81/x?y|");
    cluster.await_head("GET /tool?q HTTP/1.1|Host: a|Accept: text/html||", "Location: /tool/?q|");
    cluster.await_head("TRACE / HTTP/1.1|Host: a|Max-Forwards: 0||", " 501 ");
    restrictions_hold_for_every_spelling(&cluster, &backend);
    text_is_compressed_without_delay(&cluster, &backend);
    redirect_of_a_task_gets_the_prefix(&cluster, &backend);
    websocket_reaches_a_task_of_a_route_with_h2c(&cluster, &backend);
    file_that_cannot_be_read_lets_no_one_in(&cluster);
}

/// Runs a command of `swarmctl secret` with a file that has this text.
fn add_secret(cluster: &RoutedCluster, command: &str, text: &str) {
    let file = cluster.manager.state().with_file_name("htpasswd");
    fs::write(&file, text).expect("a file");
    cluster.manager.swarmctl(&format!("secret {command} --file {}", file.display()));
}

fn restrictions_hold_for_every_spelling(cluster: &RoutedCluster, backend: &TcpListener) {
    for (request, expected) in [
        ("GET /admin HTTP/1.1|Host: a||", "Www-Authenticate: Basic"),
        ("GET /ADMIN;x HTTP/1.1|Host: A.:80||", " 401 "),
        ("GET /admin HTTP/1.1|Host: a|Authorization: Basic YW5uOng=||", " 401 "),
        ("GET /%6fffice%2Fx HTTP/1.1|Host: a|X-Forwarded-For: 192.0.2.1||", " 403 "),
    ] {
        assert_has(&read_head(&mut cluster.request(request)), expected);
    }

    let mut client =
        cluster.request(&format!("GET /admin HTTP/1.1|Host: a|{LOGIN}|X-Original-URL: /office||"));
    let (mut server, request) = receive(backend, END_OF_HEAD);
    assert!(!request.contains("/office"), "{request}");
    send(&mut server, OK);
    assert_has(&read_head(&mut client), " 200 ");
}

/// Reads one chunk of a body.
fn read_chunk(client: &mut impl Read) -> Vec<u8> {
    let line = read_until(client, "|").expect("a chunk");
    let length = usize::from_str_radix(line.trim_end_matches('|'), 16).expect("its length");

    let mut chunk = vec![0; length];
    client.read_exact(&mut chunk).expect("its data");
    read_until(client, "|").expect("its end");
    chunk
}

fn text_is_compressed_without_delay(cluster: &RoutedCluster, backend: &TcpListener) {
    let mut client = cluster.request("GET / HTTP/1.1|Host: a|Accept-Encoding: gzip||");
    let (mut server, _) = receive(backend, END_OF_HEAD);
    send(&mut server, "HTTP/1.1 200 OK|Connection: close|Content-Type: text/html||first");
    assert_eq!(header_of(&read_head(&mut client), "Content-Encoding"), Some("gzip"));

    let mut decoder = GzDecoder::new(Vec::new());
    decoder.write_all(&read_chunk(&mut client)).and_then(|()| decoder.flush()).expect("gzip");
    assert_eq!(decoder.get_ref(), b"first");

    drop(server);
    decoder.write_all(&read_chunk(&mut client)).expect("gzip");
    assert_eq!(decoder.finish().expect("a right checksum"), b"first");
}

fn redirect_of_a_task_gets_the_prefix(cluster: &RoutedCluster, backend: &TcpListener) {
    let mut client = cluster.request("GET /tool/ HTTP/1.1|Host: a||");

    respond_and_close(
        backend,
        "HTTP/1.1 302 Found|Connection: close|Location: http://a/graph|Content-Location: /x||",
    );

    let head = read_head(&mut client);
    assert_eq!(header_of(&head, "Content-Location"), Some("/tool/x"));
    assert_eq!(header_of(&head, "Location"), Some("http://a/tool/graph"));
}

fn websocket_reaches_a_task_of_a_route_with_h2c(cluster: &RoutedCluster, backend: &TcpListener) {
    let mut client =
        cluster.request("GET / HTTP/1.1|Host: rpc|Connection: Upgrade|Upgrade: websocket||");

    respond_and_close(backend, "HTTP/1.1 101 OK|Connection: Upgrade|Upgrade: websocket||");

    assert_has(&read_head(&mut client), " 101 ");
}

fn file_that_cannot_be_read_lets_no_one_in(cluster: &RoutedCluster) {
    add_secret(cluster, "create plain", "ann:secret");
    let refusal = cluster.manager.refused("service update web --http-add host=b,auth=secret:plain");

    assert_has(&refusal, "has no USER:HASH");

    add_secret(cluster, "create cut", "ann:$apr1$Zx9/k.Qa$ZXOgs");
    let refusal = cluster.manager.refused("service update web --http-add host=b,auth=secret:cut");

    assert_has(&refusal, "has a truncated or damaged hash in line 1");
}
