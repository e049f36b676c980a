//! A process that holds a listening socket while no daemon runs, and gives it to the next one.
//!
//! A container mounts the inode of a socket, and no other socket can be bound to that. Clients that connect
//! meanwhile wait in the backlog.

use std::{
    env,
    fs::{self, File},
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::{fs::MetadataExt, net::UnixListener},
    },
    path::{Path, PathBuf},
    process::{Stdio, exit},
};

use nix::poll::{PollFd, PollFlags, poll};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use tokio::{io::Interest, net::UnixStream, process::Command};

/// The process name with which the program of the daemon runs as a keeper.
const NAME: &str = "socket-keeper";

/// The socket in the folder of a task at which its keeper answers.
const CONTROL: &str = "keeper";

/// How often a keeper looks whether its socket was removed or replaced, in milliseconds.
const WATCH_INTERVAL_MS: u16 = 1_000;

/// Returns whether this process has been started as a keeper.
pub fn requested() -> bool {
    env::args_os().next().is_some_and(|name| name == NAME)
}

/// Runs a keeper to its end. It may be called only if [`requested`] returned true.
pub fn main() -> ! {
    // Signals for the daemon's terminal must not reach it, and lists of processes would show `exe`.
    nix::unistd::setsid().ok();
    fs::write("/proc/self/comm", NAME).ok();
    let folder = PathBuf::from(env::args_os().nth(1).unwrap_or_default());
    exit(i32::from(keep(&folder.join(CONTROL)).is_err()))
}

/// Sends the standard input to each client of the socket that is the standard output.
fn keep(path: &Path) -> io::Result<()> {
    let control = UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (kept, own) = (io::stdin(), fs::metadata(path)?.ino());
    // The daemon learns from the end of its connection that this process has ended.
    let mut _daemon = None;
    while fs::metadata(path).is_ok_and(|socket| socket.ino() == own) {
        if poll(&mut [PollFd::new(control.as_fd(), PollFlags::POLLIN)], WATCH_INTERVAL_MS) != Ok(1)
        {
            continue;
        }
        let Ok((client, _)) = control.accept() else { continue };
        let (descriptors, mut space) = ([kept.as_fd()], [MaybeUninit::uninit(); 64]);
        let mut rights = SendAncillaryBuffer::new(&mut space);
        rights.push(SendAncillaryMessage::ScmRights(&descriptors));
        sendmsg(&client, &[IoSlice::new(b"1")], &mut rights, SendFlags::NOSIGNAL).ok();
        _daemon = Some(client);
    }
    Ok(())
}

/// Returns a path to a file in an open folder. It is short enough for a socket.
fn short_path(folder: &File, name: &str) -> PathBuf {
    format!("/proc/self/fd/{}/{name}", folder.as_raw_fd()).into()
}

/// Binds a socket in place of an earlier one.
pub(super) fn bind(folder: &Path, name: &str) -> io::Result<UnixListener> {
    fs::remove_file(folder.join(name)).ok();
    let folder = File::open(folder)?;
    UnixListener::bind(short_path(&folder, name))
}

/// Starts a keeper in place of an earlier one.
pub(super) fn start(folder: &Path, kept: &UnixListener) -> io::Result<()> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(NAME).arg(folder).env_clear().current_dir("/").stderr(Stdio::null());
    command.stdin(OwnedFd::from(kept.try_clone()?)).stdout(OwnedFd::from(bind(folder, CONTROL)?));
    command.spawn().map(drop)
}

/// Returns the socket of a keeper, and a connection that ends with the keeper. `None` if it has ended.
pub(super) async fn ask(folder: &Path) -> io::Result<Option<(UnixListener, UnixStream)>> {
    let folder = File::open(folder)?;
    let keeper = match UnixStream::connect(short_path(&folder, CONTROL)).await {
        Err(error)
            if [io::ErrorKind::ConnectionRefused, io::ErrorKind::NotFound]
                .contains(&error.kind()) =>
        {
            return Ok(None);
        }
        connected => connected?,
    };
    let receive = || {
        let mut space = [MaybeUninit::uninit(); 64];
        let mut rights = RecvAncillaryBuffer::new(&mut space);
        recvmsg(&keeper, &mut [IoSliceMut::new(&mut [0])], &mut rights, RecvFlags::CMSG_CLOEXEC)?;
        let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = rights.drain().next() else {
            return Err(io::Error::other("the keeper of the socket has not sent it"));
        };
        descriptors.next().ok_or_else(|| io::Error::other("no descriptor is left"))
    };
    let kept = keeper.async_io(Interest::READABLE, receive).await?;
    Ok(Some((kept.into(), keeper)))
}
