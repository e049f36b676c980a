//! HTTP/2 frames as clients in other languages send them.

use std::time::Duration;

use actors_state::store::View;
use futures_util::{StreamExt, stream};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex},
    net::UnixStream,
    time::timeout,
};

use super::{port::BEGINNING, run};
use crate::service::{Health, HealthServer, for_nodes};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;

const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// `:authority` as the latest field of the dynamic table.
const KNOWN_AUTHORITY: &[u8] = &[0x80 | 62];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a small payload").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn text(text: &str) -> Vec<u8> {
    [&[u8::try_from(text.len()).expect("a short text")], text.as_bytes()].concat()
}

/// The authority as Python's client sends it first: name and value, to be added to the dynamic table.
fn authority(value: &str) -> Vec<u8> {
    [vec![0x40], text(":authority"), text(value)].concat()
}

/// The headers of a health check.
fn headers(stream: u32, authority: &[u8]) -> Vec<u8> {
    let path = [vec![0x04], text("/docker.swarmkit.v1.Health/Check")].concat();
    let content_type = [vec![0x0f, 0x10], text("application/grpc")].concat();
    // POST and http, by their indexes in the static table.
    let block = [&[0x83, 0x86], &path[..], authority, &content_type].concat();
    frame(HEADERS, END_HEADERS, stream, &block)
}

/// An empty message, which ends a request.
fn message(stream: u32) -> Vec<u8> {
    frame(DATA, END_STREAM, stream, &[0; 5])
}

/// Reads until a stream is answered with a message; otherwise returns the frame that ended it.
async fn answered(client: &mut (impl AsyncRead + Unpin), stream: u32) -> Result<(), u8> {
    loop {
        let mut header = [0; 9];
        client.read_exact(&mut header).await.expect("the connection is open");
        let [_, high, low, kind, _, of @ ..] = header;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([high, low]))];
        client.read_exact(&mut payload).await.expect("a whole frame");
        match kind {
            DATA if of == stream.to_be_bytes() => return Ok(()),
            RST_STREAM | GOAWAY => return Err(kind),
            _ => {}
        }
    }
}

#[test]
fn control_socket_accepts_every_authority() {
    run(&View::default(), async |world| {
        let long = "%2Fa".repeat(30);
        for value in
            ["%2Frun%2Fswarmd.sock", "/run/swarmd.sock", "a b:c:d", "ü", "localhost", &long]
        {
            let path = world.folder.path().join("s");
            let mut client = UnixStream::connect(path).await.expect("it listens");
            let first = [BEGINNING, &headers(1, &authority(value)), &message(1)].concat();
            client.write_all(&first).await.expect("written");
            assert_eq!(answered(&mut client, 1).await, Ok(()), "{value}");
            let second = [headers(3, KNOWN_AUTHORITY), message(3)].concat();
            client.write_all(&second).await.expect("written");
            assert_eq!(answered(&mut client, 3).await, Ok(()), "{value}, by its index");
        }
    });
}

/// Cancels many calls before the server can accept any of them, and makes one more.
async fn cancel_many(client: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<(), u8> {
    const CALLS: u32 = 1_000;
    let mut bytes = BEGINNING.to_vec();
    for call in 0..CALLS {
        let stream = 2 * call + 1;
        bytes.extend(headers(stream, &authority("m1")));
        // CANCEL, as clients send it after their deadline.
        bytes.extend(frame(RST_STREAM, 0, stream, &8u32.to_be_bytes()));
    }
    let last = 2 * CALLS + 1;
    bytes.extend([headers(last, &authority("m1")), message(last)].concat());
    client.write_all(&bytes).await.expect("written");
    answered(client, last).await
}

#[test]
fn cancelled_calls_do_not_close_the_connection_of_others() {
    run(&View::default(), async |world| {
        let socket = UnixStream::connect(world.folder.path().join("s")).await;
        assert_eq!(cancel_many(&mut socket.expect("it listens")).await, Ok(()));

        let (mut client, other) = duplex(1 << 20);
        let incoming = stream::iter([Ok::<_, std::io::Error>(other)]).chain(stream::pending());
        let port = for_nodes().add_service(HealthServer::new(Health::Raft));
        tokio::select! {
            biased;
            outcome = timeout(Duration::from_secs(60), cancel_many(&mut client)) => {
                assert_eq!(outcome.expect("an answer"), Ok(()));
            }
            _ = port.serve_with_incoming(incoming) => panic!("it serves"),
        }
    });
}
