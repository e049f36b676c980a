//! A proxy between a daemon and its engine that disturbs their connections.

use std::{
    fs,
    io::{self, ErrorKind, Read, Write},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use tempfile::TempDir;
use tokio::sync::watch::{self, Receiver, Sender};

/// How often threads look whether the fault has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The delay of a late request, or of each part of a late response.
const DELAY: Duration = Duration::from_millis(500);

const ERROR: &[u8] = b"HTTP/1.1 500 Internal Server Error\r\nContent-Type: application/json\r\n\
    Content-Length: 33\r\nConnection: close\r\n\r\n{\"message\":\"a fault of the test\"}";

const GARBAGE: &[u8] = b"\x00\xffgarbage\r\n\r\n";

/// What happens to connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Nothing.
    None,
    /// Every part of a response is late.
    Slow,
    /// Requests to resize a terminal are late.
    LateResize,
    /// The engine makes a change, but the connection ends before the response.
    Cut,
    /// The response is an error.
    Error,
    /// The response is not HTTP.
    Garbage,
    /// They are refused.
    Refuse,
}

/// A Unix socket that forwards connections to an engine. Dropping it ends its threads.
pub(super) struct Proxy {
    faults: Sender<Fault>,
    folder: TempDir,
}

impl Proxy {
    pub(super) fn start(engine: PathBuf) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let socket = socket(&folder);
        let (faults, changes) = watch::channel(Fault::None);
        let listener = listen(&socket);
        thread::spawn(move || accept(&socket, &engine, listener, &changes));
        Self { faults, folder }
    }

    /// Its address for clients.
    pub(super) fn host(&self) -> String {
        format!("unix://{}", socket(&self.folder).display())
    }

    /// Ends all connections. `fault` is for the next ones.
    pub(super) fn set(&self, fault: Fault) {
        self.faults.send_replace(fault);
    }
}

fn socket(folder: &TempDir) -> PathBuf {
    folder.path().join("s")
}

fn listen(socket: &Path) -> UnixListener {
    let _ = fs::remove_file(socket);
    let listener = UnixListener::bind(socket).expect("a socket");
    listener.set_nonblocking(true).expect("a socket");
    listener
}

/// Accepts connections until the proxy is dropped. While they are refused, there is no listener.
fn accept(socket: &Path, engine: &Path, first: UnixListener, faults: &Receiver<Fault>) {
    let mut listener = Some(first);
    while faults.has_changed().is_ok() {
        let is_open = *faults.borrow() != Fault::Refuse;
        if is_open != listener.is_some() {
            listener = is_open.then(|| listen(socket));
        }
        if let Some(Ok((client, _))) = listener.as_ref().map(UnixListener::accept) {
            let (engine, faults) = (engine.to_owned(), faults.clone());
            thread::spawn(move || serve(client, &engine, faults));
        } else {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Serves one connection until it ends or the fault changes. It has a single request.
fn serve(mut client: UnixStream, engine: &Path, mut faults: Receiver<Fault>) -> io::Result<()> {
    let fault = *faults.borrow_and_update();
    let mut request = vec![0; 65_536];
    let length = client.read(&mut request)?;
    match fault {
        Fault::Error => return client.write_all(ERROR),
        Fault::Garbage => return client.write_all(GARBAGE),
        Fault::LateResize if String::from_utf8_lossy(&request[..length]).contains("/resize?") => {
            thread::sleep(DELAY);
        }
        Fault::None | Fault::Slow | Fault::LateResize | Fault::Cut | Fault::Refuse => {}
    }
    let mut server = UnixStream::connect(engine)?;
    server.write_all(&request[..length])?;
    thread::scope(|scope| {
        scope.spawn(|| forward(&client, &server, fault, &faults));
        if fault == Fault::Cut && request.starts_with(b"POST ") {
            let _ = (&server).read_exact(&mut [0]);
            close(&server, &client);
        } else {
            forward(&server, &client, fault, &faults);
        }
    });
    Ok(())
}

/// Copies what one side sends until either side ends or the fault changes, and ends the connection.
fn forward(mut from: &UnixStream, mut to: &UnixStream, fault: Fault, faults: &Receiver<Fault>) {
    from.set_read_timeout(Some(POLL_INTERVAL)).expect("a socket");
    let mut buffer = [0; 65_536];
    while matches!(faults.has_changed(), Ok(false)) {
        match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => {
                if fault == Fault::Slow {
                    thread::sleep(DELAY);
                }
                if to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    close(from, to);
}

fn close(one: &UnixStream, other: &UnixStream) {
    // The other direction may have closed them already.
    let _ = one.shutdown(Shutdown::Both);
    let _ = other.shutdown(Shutdown::Both);
}
