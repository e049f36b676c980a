//! The clients that put a proxy under load, the parsing of their figures, and idle connections for measuring
//! memory.

use std::{
    fmt,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, pki_types::CertificateDer,
};

use crate::servers::run;

const IDLE_CONNECTIONS_MAX: usize = 10_000;

/// How fast a proxy answers.
pub(crate) struct Figures {
    http1_per_second: f64,
    http1_p99_millis: f64,
    http2_per_second: f64,
}

impl Figures {
    /// Keeps 64 requests in flight for four seconds, first over HTTP/1.1 and then over HTTP/2. No
    /// request may fail, because errors would look fast.
    pub(crate) fn measure(folder: &Path, port: u16) -> Self {
        let http1 = run(folder, &format!("wrk -t1 -c64 -d4 --latency https://localhost:{port}/"));
        assert!(!http1.contains("Non-2xx"), "{http1}");

        let http2 = run(folder, &format!("h2load -c8 -m8 -D4 https://localhost:{port}/"));
        assert!(http2.contains(" 0 failed"), "{http2}");
        // The summary reads `finished in 4.00s, 12345.00 req/s`.
        let (_, http2_summary) = http2.rsplit_once("finished in").expect("a summary");

        Self {
            http1_per_second: number(word_after(&http1, "Requests/sec:")),
            http1_p99_millis: milliseconds(word_after(&http1, " 99%")),
            http2_per_second: number(word_after(http2_summary, ",")),
        }
    }

    /// Returns the median of each figure. The medians may come from different rounds.
    pub(crate) fn median(rounds: &[Self]) -> Self {
        let median_of = |figure: fn(&Self) -> f64| {
            let mut values = Vec::from_iter(rounds.iter().map(figure));
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };

        Self {
            http1_per_second: median_of(|round| round.http1_per_second),
            http1_p99_millis: median_of(|round| round.http1_p99_millis),
            http2_per_second: median_of(|round| round.http2_per_second),
        }
    }
}

impl fmt::Display for Figures {
    /// Writes the figures as one line, in which `99 %` is the 99th percentile of the latency over HTTP/1.1.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "HTTP/1.1 {:.0}/s, 99 % {:.1} ms; HTTP/2 {:.0}/s",
            self.http1_per_second, self.http1_p99_millis, self.http2_per_second
        )
    }
}

/// Returns the word that follows the first occurrence of a label in the output of a tool.
fn word_after<'o>(output: &'o str, label: &str) -> &'o str {
    let (_, rest) = output.split_once(label).expect("the label is printed");
    rest.split_whitespace().next().expect("a figure")
}

fn number(word: &str) -> f64 {
    word.parse().expect("a number")
}

/// Converts a time that `wrk` prints, such as `850.00us`, `1.20ms` or `1.05s`.
fn milliseconds(time: &str) -> f64 {
    if let Some(micros) = time.strip_suffix("us") {
        number(micros) / 1e3
    } else if let Some(millis) = time.strip_suffix("ms") {
        number(millis)
    } else {
        number(time.trim_end_matches('s')) * 1e3
    }
}

/// Opens idle connections, so that the caller can measure their cost in the proxy's memory. Stops
/// at [`IDLE_CONNECTIONS_MAX`] or at the first failure. Raises this process's limit on open files,
/// because each connection needs a descriptor.
pub(crate) fn idle_connections(port: u16, root: CertificateDer<'_>) -> Vec<TcpStream> {
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE).expect("a limit");
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit).expect("it is the hard limit");

    let mut roots = RootCertStore::empty();
    roots.add(root).expect("a root");
    let config = Arc::new(
        ClientConfig::builder_with_provider(node::crypto::provider().into())
            .with_safe_default_protocol_versions()
            .expect("ring supports them")
            .with_root_certificates(roots)
            .with_no_client_auth(),
    );

    (0..IDLE_CONNECTIONS_MAX).map_while(|_| open_and_use(port, config.clone()).ok()).collect()
}

/// Opens a TLS connection and makes one request, so that the proxy allocates as much memory for the
/// connection as for a real client. Returns the socket, which keeps the connection open.
fn open_and_use(port: u16, config: Arc<ClientConfig>) -> anyhow::Result<TcpStream> {
    let tls = ClientConnection::new(config, "localhost".try_into()?)?;
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_nodelay(true)?;

    let mut stream = StreamOwned::new(tls, socket);
    stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    let mut first_byte = [0];
    stream.read_exact(&mut first_byte)?;
    Ok(stream.sock)
}
