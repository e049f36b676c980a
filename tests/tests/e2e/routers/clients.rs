//! Clients for HTTP and DNS. They use the network namespace of their thread. There is also a name server that
//! stands for one outside the cluster.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpStream, UdpSocket},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};

use crate::{daemon::eventually, network::within};

/// Long enough for a busy machine.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a connection is tried that is expected to be lost.
const LOSS_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address.parse().expect("an address"), limit)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).map(|()| stream)
}

pub(crate) fn is_reachable(address: &str) -> bool {
    connect(address, LOSS_TIMEOUT).is_ok()
}

/// Returns the body of a page.
pub(crate) fn get(address: &str, path: &str) -> Result<String, String> {
    let exchange = || {
        let (mut stream, mut answer) = (connect(address, ANSWER_TIMEOUT)?, String::new());
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    let answer = exchange().map_err(|error| error.to_string())?;
    answer.split_once("\r\n\r\n").map(|(_, body)| body.trim().to_owned()).ok_or(answer)
}

/// Returns the sorted answers of a name server, or its error.
pub(crate) fn look_up(server: &str, name: &str, kind: RecordType, is_tcp: bool) -> Vec<String> {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    let (query, server) = (query.to_vec().expect("it is valid"), format!("{server}:53"));
    let exchange = || {
        let mut response = vec![0; 512];
        if is_tcp {
            let (mut stream, mut length) = (connect(&server, ANSWER_TIMEOUT)?, [0; 2]);
            stream.write_all(&[&(query.len() as u16).to_be_bytes()[..], &query].concat())?;
            stream.read_exact(&mut length)?;
            response.resize(u16::from_be_bytes(length).into(), 0);
            return stream.read_exact(&mut response).map(|()| response);
        }
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        socket.connect(&server)?;
        socket.send(&query)?;
        socket.recv(&mut response).map(|length| response[..length].to_vec())
    };
    let response = Message::from_vec(&exchange().expect("a response")).expect("it is valid");
    if response.metadata.response_code != ResponseCode::NoError {
        return vec![format!("{:?}", response.metadata.response_code)];
    }
    let mut answers = Vec::from_iter(response.answers.iter().map(|record| record.data.to_string()));
    answers.sort();
    answers
}

/// The address that `serve_name` gives for any name.
pub(crate) const SERVED_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);

/// Starts a name server outside the cluster, which answers one query with `SERVED_ADDRESS` and then
/// ends.
pub(crate) fn serve_name(namespace: &Path, address: &str) -> JoinHandle<()> {
    let upstream = within(namespace, || UdpSocket::bind((address, 53))).expect("a free port");
    upstream.set_read_timeout(Some(ANSWER_TIMEOUT)).expect("a timeout");
    thread::spawn(move || {
        let mut query = [0; 512];
        let (length, client) = upstream.recv_from(&mut query).expect("a query");
        let query = Message::from_vec(&query[..length]).expect("it is valid");

        let mut response = Message::response(query.metadata.id, OpCode::Query);
        let address = RData::A(SERVED_ADDRESS.into());
        let ttl = 1;
        response.add_answer(Record::from_rdata(query.queries[0].name.clone(), ttl, address));
        upstream.send_to(&response.to_vec().expect("it is valid"), client).expect("it is sent");
    })
}

/// Constant requests to the service `web`, each of which must reach `db`.
pub(super) struct Load {
    is_over: Arc<AtomicBool>,
    /// The number of requests of each client, and its thread.
    clients: Vec<(Arc<AtomicUsize>, JoinHandle<Vec<String>>)>,
}

impl Load {
    /// Starts a client for each target. Every other request takes a while, so some are always open.
    pub(super) fn start(namespace: PathBuf, targets: Vec<String>) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let start = |target: String| {
            let requests = Arc::new(AtomicUsize::new(0));
            let (counted, is_over, namespace) =
                (requests.clone(), is_over.clone(), namespace.clone());
            let send = move || {
                let mut failures = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let path = ["/", "/?0.3"][counted.fetch_add(1, Ordering::Relaxed) % 2];
                    match get(&target, path) {
                        Ok(answer) if answer.ends_with(" data") => {}
                        other => failures.push(format!("{target}{path}: {other:?}")),
                    }
                }
                failures
            };
            (requests, thread::spawn(move || within(&namespace, send)))
        };
        Self { clients: targets.into_iter().map(start).collect(), is_over }
    }

    /// Waits until each client has sent some more requests.
    pub(super) fn await_more(&self) {
        let counts =
            || Vec::from_iter(self.clients.iter().map(|(count, _)| count.load(Ordering::Relaxed)));
        let before = counts();
        eventually("more requests", || match counts() {
            now if now.iter().zip(&before).all(|(now, before)| *now > before + 5) => Ok(()),
            now => Err(format!("{now:?}")),
        });
    }

    /// Returns the requests that have failed.
    pub(super) fn end(mut self) -> Vec<String> {
        self.is_over.store(true, Ordering::Relaxed);
        self.clients.drain(..).flat_map(|(_, client)| client.join().expect("it ends")).collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}
