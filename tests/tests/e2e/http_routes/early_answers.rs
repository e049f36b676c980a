//! A task answers before it has read the request.

use std::{io::Write, thread};

use super::{END_OF_HEAD, RoutedCluster, read_head, receive, send};
use crate::volume_data::assert_has;

const UPLOAD_BYTES: usize = 8 << 20;

/// Whether the proxy first writes or reads after the close is a matter of chance.
const ROUNDS: usize = 30;

#[test]
fn refusal_of_an_upload_reaches_the_visitor_although_the_task_closes() {
    let cluster = RoutedCluster::start();
    // The proxy reaches a process of its own node without a relay, as it reaches a container.
    cluster.manager.swarmctl("node activate m1");
    let backend = cluster
        .backend_on(&cluster.manager, "--constraint node.role==manager --http host=a,tls=off");
    cluster.await_head("TRACE / HTTP/1.1|Host: a|Max-Forwards: 0||", " 501 ");
    let upload = vec![0; UPLOAD_BYTES];

    for _ in 0..ROUNDS {
        let head = format!("POST / HTTP/1.1|Host: a|Content-Length: {UPLOAD_BYTES}||");
        let mut client = cluster.request(&head);

        thread::scope(|scope| {
            scope.spawn(|| client.write_all(&upload).ok());
            let (mut server, _) = receive(&backend, END_OF_HEAD);
            send(&mut server, "HTTP/1.1 413 Too Large|Connection: close|Content-Length: 0||");
        });

        assert_has(&read_head(&mut client), " 413 ");
    }
}
