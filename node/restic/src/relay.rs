//! restic on a node that has no way to the destination. In place of rclone it starts `swarm-relay`, which is this program,
//! and which connects its standard streams to a private socket of the daemon.

use std::{
    env,
    fs::File,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, AsRawFd},
        unix::{self, fs::symlink},
    },
    path::{Path, PathBuf},
    process::exit,
    thread,
};

use tokio::net::{UnixListener, UnixStream};

use crate::{
    activity::Progress,
    error::Error,
    process::Launch,
    programs::{Programs, Route},
    snapshot::{Snapshot, add_backup, restore_folder},
    workspace::Workspace,
};

/// The process name with which the program of the daemon runs as a relay. It is a link in the workspace of restic.
const NAME: &str = "./swarm-relay";

const SOCKET: &str = "relay.sock";
const BUFFER_BYTES: usize = 64 << 10;

/// Returns whether this process has been started as a relay.
pub fn requested() -> bool {
    env::args_os().next().is_some_and(|name| name == NAME)
}

/// Copies in both directions, until restic or the daemon closes its end. It may be called only if [`requested`] returned
/// true.
pub fn main() -> ! {
    exit(i32::from(connect_streams().is_err()))
}

fn connect_streams() -> io::Result<()> {
    let daemon = unix::net::UnixStream::connect(SOCKET)?;
    let to_daemon = daemon.try_clone()?;
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);

    thread::spawn(move || exit(i32::from(copy(input, to_daemon).is_err())));
    copy(daemon, output)
}

/// `io::copy` would use `splice`, which can lock a pipe against its reader while it waits for a socket.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];

    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => to.write_all(&buffer[..count])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// The way of one process of restic to a repository. While restic runs, the caller carries the bytes of [`Self::accept`] to
/// [`crate::Repository::serve`] and back.
pub struct Relay {
    programs: Programs,
    password: String,
    listener: UnixListener,
    workspace: Workspace,
    progress: Progress,
}

impl Relay {
    pub fn open(programs: &Programs, password: &str) -> Result<Self, Error> {
        let workspace = programs.workspace()?;
        let listen = || {
            symlink(&programs.relay_program, workspace.path().join(NAME))?;

            // The full path may be too long for a socket.
            let folder = File::open(workspace.path())?;
            UnixListener::bind(format!("/proc/self/fd/{}/{SOCKET}", folder.as_raw_fd()))
        };

        Ok(Self {
            programs: programs.clone(),
            password: password.to_owned(),
            listener: listen().map_err(|error| Error::of_file(workspace.path(), &error))?,
            workspace,
            progress: Progress::default(),
        })
    }

    /// Waits until restic has started its relay.
    pub async fn accept(&self) -> Result<UnixStream, Error> {
        Ok(self.listener.accept().await.map_err(Error::of_pipe)?.0)
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns a private folder, which is deleted after this relay and its restic have ended.
    pub fn folder(&self) -> &Path {
        self.workspace.path()
    }

    /// Stores a snapshot of folders whose paths are absolute, and have no links.
    pub async fn save(
        &self,
        folders: &[PathBuf],
        parent_id: Option<&str>,
    ) -> Result<Snapshot, Error> {
        let mut launch = self.restic();
        add_backup(&mut launch, parent_id)?;
        launch.command.arg("--").args(folders);

        Snapshot::of(&launch.run().await?, &self.programs)
    }

    /// Restores one folder of a snapshot below `target`, which must not exist. Returns where that folder is. It takes no lock.
    pub async fn restore(&self, id: &str, path: &str, target: &Path) -> Result<PathBuf, Error> {
        restore_folder(&self.programs, self.restic(), id, path, target).await
    }

    /// This restic is killed without warning, because without its relay it could not remove its lock anyway.
    fn restic(&self) -> Launch {
        let route = Route { program: NAME, remote: "leader", password: &self.password };
        Launch { progress: self.progress.clone(), ..self.programs.restic(&self.workspace, &route) }
    }
}
