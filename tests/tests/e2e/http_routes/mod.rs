//! HTTP routes to processes, on one machine. In the messages of these tests, a `|` stands for the
//! end of a line. A `backend` is a socket on which a test listens in the place of a task.

mod balancers;
mod chains;
mod connections;
mod deployments;
mod early_answers;
mod messages;
mod nginx;
mod options;
mod problems;
mod workloads;

use std::{
    fs,
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use nix::sys::{
    socket::{setsockopt, sockopt::ReceiveTimeout},
    time::TimeVal,
};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::lasting,
    ingress::free_port,
    swarm::Swarm,
    volume_data::assert_has,
};

/// A request for the host `a`, which most tests route to their service.
const GET: &str = "GET / HTTP/1.1|Host: a||";
const OK: &str = "HTTP/1.1 200 OK|Connection: close|Content-Length: 0||";
const END_OF_HEAD: &str = "||";

/// How long a socket waits, so that a missing message fails its test instead of hanging it.
const READ_TIMEOUT_SECONDS: u16 = 60;

fn connect(ip: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((ip, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(READ_TIMEOUT_SECONDS.into())))?;
    Ok(stream)
}

/// Reads up to `end` and no further, with `|` for the end of a line. If a read fails, the message
/// of the error is the text that has arrived so far.
fn read_until(stream: &mut impl Read, end: &str) -> io::Result<String> {
    let mut text = String::new();
    while !text.ends_with(end) {
        let mut byte = [0];
        if let Err(error) = stream.read_exact(&mut byte) {
            return Err(io::Error::new(error.kind(), text));
        }

        match byte {
            [b'\r'] => {}
            [b'\n'] => text.push('|'),
            [other] => text.push(other.into()),
        }
    }
    Ok(text)
}

/// Reads the status line and the headers of a response.
#[track_caller]
fn read_head(client: &mut TcpStream) -> String {
    read_until(client, END_OF_HEAD).expect("a response")
}

/// Writes a text in which `|` stands for the end of a line.
fn send(stream: &mut impl Write, text: &str) {
    stream.write_all(text.replace('|', "\r\n").as_bytes()).expect("the peer reads");
}

/// Accepts a connection from the proxy. Returns the connection and its request, read up to `end`.
#[track_caller]
fn receive(backend: &TcpListener, end: &str) -> (TcpStream, String) {
    let (mut stream, _) = backend.accept().expect("a request");
    let request = read_until(&mut stream, end).expect("the request up to the expected end");
    (stream, request)
}

/// Answers the next request in the place of the task.
#[track_caller]
fn respond_and_close(backend: &TcpListener, response: &str) {
    let (mut server, _request) = receive(backend, END_OF_HEAD);
    send(&mut server, response);
}

/// Returns the value of a header in the head of a response.
fn header_of<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    head.split('|').find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// A successful response over HTTPS.
#[derive(Debug)]
pub(crate) struct HttpsPage {
    /// The certificate of the server, in DER.
    pub(crate) certificate: Vec<u8>,
    pub(crate) response: String,
}

/// Returns a TLS client for a host that trusts only one root.
fn tls_client(host: &str, root_pem: &str) -> anyhow::Result<ClientConnection> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(root_pem.as_bytes())?)?;

    let config = ClientConfig::builder_with_provider(node::crypto::provider().into())
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(ClientConnection::new(config.into(), host.to_owned().try_into()?)?)
}

/// Requests `/` of a host whose certificate must come from `root`. Any status but 200 is an error.
pub(crate) fn https_get(ip: &str, port: u16, host: &str, root: &str) -> Result<HttpsPage, String> {
    let page = https_get_with_headers(ip, port, host, root, "")?;
    if !page.response.starts_with("HTTP/1.1 200") {
        return Err(format!("{ip}: {}", page.response));
    }
    Ok(page)
}

/// Requests the page `/` with further header lines, and returns the response whatever its status is.
pub(crate) fn https_get_with_headers(
    ip: &str,
    port: u16,
    host: &str,
    root: &str,
    headers: &str,
) -> Result<HttpsPage, String> {
    let get = || -> anyhow::Result<HttpsPage> {
        let mut stream = StreamOwned::new(tls_client(host, root)?, connect(ip, port)?);
        let request =
            format!("GET / HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;

        let chain = stream.conn.peer_certificates().expect("it was verified");
        Ok(HttpsPage { certificate: chain[0].to_vec(), response })
    };
    get().map_err(|error| format!("{ip}: {error}"))
}

/// Waits until the service of `docs/examples/web.yml` answers over HTTPS. Like a user, the function
/// takes the URL and the root certificate from the output of `swarmctl`.
pub(crate) fn await_sample(swarmctl: impl Fn(&[&str]) -> Result<String, String>) {
    let port_of_url = |word: &str| word.strip_prefix("https://hello.localhost:")?.parse().ok();

    let page = eventually("the sample", || {
        let routes = swarmctl(&["http", "ls"])?;
        let Some(port) = routes.split_whitespace().find_map(port_of_url) else {
            return Err(routes);
        };
        let root = swarmctl(&["http", "ca"])?;
        https_get("127.0.0.1", port, "hello.localhost", &root)
    });
    // The example runs `swarmd sample-http`, whose page names the slot of the task.
    assert_has(&page.response, "slot ");
}

/// A manager whose proxy listens, and a worker that runs the tasks.
struct RoutedCluster {
    manager: Daemon,
    worker: Daemon,
    http_port: u16,
    https_port: u16,
}

impl RoutedCluster {
    fn start() -> Self {
        Self::with_manager_at(lasting("m1"))
    }

    /// Starts the manager, whose place must have the host name `m1`, and the worker `w1`.
    fn with_manager_at(place: Place) -> Self {
        let mut swarm = Swarm::on(vec![Place { metrics: true, ..place }]);
        let worker = swarm.worker(Place::here("w1"));
        let manager = swarm.managers.remove(0);

        // Both nodes share a machine, so only one of them can open the ports.
        let http_port = free_port();
        let https_port = free_port();
        manager.swarmctl(&format!(
            "cluster update default --http-ports {http_port},{https_port} \
             --http-nodes node.role==manager"
        ));
        // A paused node gets no new tasks, so all tasks run on the worker.
        manager.swarmctl("node pause m1");

        Self { manager, worker, http_port, https_port }
    }

    /// Creates the service `web`, whose task only sleeps, and returns a listener on the task's
    /// port. The test plays the task, so it sees and controls every byte behind the proxy.
    fn backend(&self, flags: &str) -> TcpListener {
        self.backend_on(&self.worker, flags)
    }

    /// The same for a task that the flags place on this node.
    fn backend_on(&self, node: &Daemon, flags: &str) -> TcpListener {
        self.manager.swarmctl(&format!(
            "service create --name web --stop-grace-period 30s {flags} host sleep 1000"
        ));
        self.manager.await_replicas("web", "1/1");

        // The daemon tells a process in `SWARM_PORT_80` which real port stands for its port 80.
        let pid = node.tasks()[0];
        let environment = fs::read_to_string(format!("/proc/{pid}/environ")).expect("it runs");
        let port = environment
            .split('\0')
            .find_map(|variable| variable.strip_prefix("SWARM_PORT_80="))
            .expect("a port");

        let listener = TcpListener::bind(format!("127.0.0.1:{port}")).expect("it is free");
        // The timeout also limits `accept`, and connections inherit it.
        let timeout = TimeVal::new(READ_TIMEOUT_SECONDS.into(), 0);
        setsockopt(&listener, ReceiveTimeout, &timeout).expect("a socket");
        listener
    }

    /// Waits until the proxy has opened its HTTP port, and returns a connection to that port.
    fn await_connection(&self) -> TcpStream {
        eventually("a proxy", || {
            connect("127.0.0.1", self.http_port).map_err(|error| error.to_string())
        })
    }

    /// Sends a request, or its beginning, on a new connection to the proxy.
    fn request(&self, text: &str) -> TcpStream {
        let mut stream = self.await_connection();
        send(&mut stream, text);
        stream
    }

    /// Repeats a request until the head of the response contains `expected`, because a new route
    /// takes time to reach the proxy.
    #[track_caller]
    fn await_head(&self, request: &str, expected: &str) {
        eventually(expected, || match read_until(&mut self.request(request), END_OF_HEAD) {
            Ok(head) if head.contains(expected) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}
