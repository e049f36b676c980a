//! Real servers for the destination of backups: sshd, and the S3 server of SeaweedFS.

use std::{
    array, env, fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::{self, JoinHandle},
};

use nix::sys::socket::{Shutdown, shutdown};
use protocol::swarm::BackupKeys;
use tempfile::TempDir;

use crate::daemon::eventually;

const PASSPHRASE: &str = "a passphrase";

pub(crate) const S3_KEY_ID: &str = "backup-key";
pub(crate) const S3_SECRET: &str = "backup-secret";

/// The servers in SeaweedFS. Each has a port for HTTP, and one for gRPC.
const WEED_PARTS: [&str; 4] = ["s3", "master", "volume", "filer"];

/// Returns the keys for a folder.
pub(crate) fn folder_keys(folder: &Path) -> BackupKeys {
    let destination = folder.display().to_string();
    BackupKeys { destination, passphrase: PASSPHRASE.into(), ..Default::default() }
}

/// Returns a `PATH` whose first restic is version 0.18.
pub(crate) fn path_with_new_restic() -> String {
    let program =
        PathBuf::from(env::var("SWARM_TEST_RESTIC").expect("SWARM_TEST_RESTIC names restic"));
    let folder = program.parent().expect("it is in a folder");

    format!("{}:{}", folder.display(), env::var("PATH").expect("a search path"))
}

/// Creates a key without a passphrase, and beside it the public one.
pub(crate) fn generate_ssh_key(file: &Path, kind: &str) {
    let status =
        Command::new("ssh-keygen").args(["-q", "-N", "", "-t", kind, "-f"]).arg(file).status();
    assert!(status.expect("ssh-keygen starts").success());
}

/// Starts an sshd for each connection, whose account can use only SFTP. Dropping it ends them all. It needs root.
pub(crate) struct SftpServer {
    pub(crate) address: SocketAddr,
    top: PathBuf,
    /// A second handle of the socket, whose shutdown ends the thread.
    listener: TcpListener,
    thread: Option<JoinHandle<()>>,
}

impl SftpServer {
    /// Serves `top/home` on loopback, for the keys in its `.ssh/authorized_keys`. The host keys are `top/host-ed25519` and
    /// `top/host-ecdsa`.
    pub(crate) fn start(top: &Path) -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").expect("a port"), top)
    }

    /// The same on a socket that may be in another network namespace.
    pub(crate) fn on(listener: TcpListener, top: &Path) -> Self {
        fs::create_dir_all("/run/sshd").expect("sshd needs this folder");
        fs::create_dir_all(top.join("home/.ssh")).expect("a folder");
        for kind in ["ed25519", "ecdsa"] {
            generate_ssh_key(&top.join(format!("host-{kind}")), kind);
        }

        let accepting = listener.try_clone().expect("a descriptor");
        let served = top.to_owned();
        let thread = thread::spawn(move || {
            let connections = accepting.incoming().map_while(Result::ok);

            for mut session in Vec::from_iter(connections.map(|stream| run_sshd(stream, &served))) {
                session.kill().ok();
                session.wait().expect("it was started");
            }
        });

        let address = listener.local_addr().expect("it is bound");
        Self { address, top: top.to_owned(), listener, thread: Some(thread) }
    }

    /// Authorizes a new key, and returns all that leads to the folder `top/home/swarm`. Call it once.
    pub(crate) fn keys(&self) -> BackupKeys {
        let read = |name: &str| fs::read_to_string(self.top.join(name)).expect("a key");
        generate_ssh_key(&self.top.join("client"), "ed25519");
        fs::write(self.top.join("home/.ssh/authorized_keys"), read("client.pub")).expect("a file");

        let host = format!("[{}]:{}", self.address.ip(), self.address.port());
        let known =
            ["host-ed25519.pub", "host-ecdsa.pub"].map(|key| format!("{host} {}", read(key)));
        BackupKeys {
            destination: format!("sftp://root@{}/swarm", self.address),
            passphrase: PASSPHRASE.into(),
            ssh_private_key: read("client"),
            ssh_known_hosts: known.concat(),
            ..Default::default()
        }
    }
}

fn run_sshd(stream: TcpStream, top: &Path) -> Child {
    let top = top.display();
    let mut sshd = Command::new("/usr/sbin/sshd");
    sshd.args(["-i", "-f", "/dev/null", "-E", &format!("{top}/sshd.log")]);

    for option in [
        format!("HostKey {top}/host-ed25519"),
        format!("HostKey {top}/host-ecdsa"),
        format!("AuthorizedKeysFile {top}/home/.ssh/authorized_keys"),
        format!("ForceCommand internal-sftp -d {top}/home"),
        "Subsystem sftp internal-sftp".to_owned(),
        "AuthenticationMethods publickey".to_owned(),
        "StrictModes no".to_owned(),
    ] {
        sshd.arg("-o").arg(option);
    }

    let socket = OwnedFd::from(stream);
    sshd.stdin(socket.try_clone().expect("a descriptor")).stdout(socket);
    sshd.spawn().expect("sshd starts")
}

impl Drop for SftpServer {
    fn drop(&mut self) {
        shutdown(self.listener.as_raw_fd(), Shutdown::Both).expect("it listens");
        self.thread.take().expect("it is dropped once").join().ok();
    }
}

/// SeaweedFS, which `SWARM_TEST_SEAWEEDFS` names. It accepts [`S3_KEY_ID`] with [`S3_SECRET`].
pub(crate) struct S3Server {
    pub(crate) address: SocketAddr,
    child: Child,
    ports: [u16; 8],
    _folder: TempDir,
}

impl S3Server {
    /// Starts it on loopback.
    pub(crate) fn start() -> Self {
        Self::on("127.0.0.1")
    }

    /// Starts it in the network namespace of this thread. Another test may take one of its ports first, so it tries again.
    pub(crate) fn on(ip: &str) -> Self {
        eventually("a start of SeaweedFS", || {
            let mut server = Self::spawn(ip);

            let has_started =
                eventually("an answer of SeaweedFS", || match server.child.try_wait() {
                    Ok(None) => server.probe().map(|()| true),
                    Ok(Some(_)) | Err(_) => Ok(false),
                });
            if has_started { Ok(server) } else { Err("it has ended".to_owned()) }
        })
    }

    fn spawn(ip: &str) -> Self {
        let folder = TempDir::new().expect("a folder");
        let identity = serde_json::json!({
            "name": "backup",
            "credentials": [{"accessKey": S3_KEY_ID, "secretKey": S3_SECRET}],
            "actions": ["Admin", "Read", "Write", "List"],
        });
        let settings = serde_json::json!({"identities": [identity]}).to_string();
        fs::write(folder.path().join("s3.json"), settings).expect("a file");

        let listeners: [_; 8] = array::from_fn(|_| TcpListener::bind((ip, 0)).expect("a port"));
        let address = listeners[0].local_addr().expect("it is bound");
        let ports = listeners.map(|listener| listener.local_addr().expect("it is bound").port());

        let program = env::var("SWARM_TEST_SEAWEEDFS").expect("SWARM_TEST_SEAWEEDFS names weed");
        let mut weed = Command::new(program);
        weed.args(["server", "-dir=.", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        weed.args([format!("-ip={ip}"), format!("-ip.bind={ip}")]);
        for (part, ports) in WEED_PARTS.iter().zip(ports.chunks(2)) {
            weed.args([
                format!("-{part}.port={}", ports[0]),
                format!("-{part}.port.grpc={}", ports[1]),
            ]);
        }
        weed.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=100"]);
        weed.args(["-master.electionTimeout=300ms", "-master.heartbeatInterval=100ms"]);
        weed.args([
            "-volume.minFreeSpace=0",
            "-filer.localSocket=filer.sock",
            "-s3.localSocket=s3.sock",
        ]);

        weed.current_dir(&folder).env_clear().stdout(Stdio::null()).stderr(Stdio::null());
        Self { address, child: weed.spawn().expect("SeaweedFS starts"), ports, _folder: folder }
    }

    /// Succeeds once it refuses an anonymous request.
    fn probe(&self) -> Result<(), String> {
        let mut status = [0; "HTTP/1.0 403".len()];
        let asked = TcpStream::connect(self.address).and_then(|mut stream| {
            stream.write_all(b"GET /backups HTTP/1.0\r\n\r\n")?;
            stream.read_exact(&mut status)
        });

        asked.map_err(|error| error.to_string())?;
        if status.ends_with(b"403") {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&status).into_owned())
        }
    }

    /// Returns all that leads to a folder in a bucket, which does not exist yet.
    pub(crate) fn keys(&self) -> BackupKeys {
        let variables = [("AWS_ACCESS_KEY_ID", S3_KEY_ID), ("AWS_SECRET_ACCESS_KEY", S3_SECRET)];

        BackupKeys {
            destination: format!("s3:http://{}/backups/swarm", self.address),
            passphrase: PASSPHRASE.into(),
            variables: variables.map(|(name, value)| (name.into(), value.into())).into(),
            ..Default::default()
        }
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();

        // It has no flag for the place of these sockets.
        for (part, ports) in WEED_PARTS.iter().zip(self.ports.chunks(2)) {
            fs::remove_file(format!("/tmp/seaweedfs-{part}-grpc-{}.sock", ports[1])).ok();
        }
    }
}
