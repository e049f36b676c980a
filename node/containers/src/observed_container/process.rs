//! What the kernel says about the processes of a container. It proves an end without the engine.

use std::{
    fs, io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::Path,
    time::Duration,
};

use nix::{
    libc::{ENOENT, ESRCH},
    sys::resource::{Resource, getrlimit},
};
use node_os::blocking::spawn_blocking;
use node_shim::{ProcessIdentity, Stat, boot_id};
use protocol::wire;
use serde_json::{Value, json};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::Semaphore,
    time::sleep,
};

/// The limit of open files is divided by this number for the descriptors that watch processes.
const DESCRIPTOR_SHARE: u64 = 4;

/// How often a process is looked at if no descriptor can be spared for it.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The main process of a container on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContainerProcess {
    pub(crate) container_id: String,
    pub(crate) identity: ProcessIdentity,
    /// The PID namespace of the daemon that has seen the process. The PID means nothing in another.
    pub(crate) pid_namespace: u64,
}

impl ContainerProcess {
    /// Finds the process that the engine names. It must be in the container's cgroup, because the
    /// PIDs of an engine on another machine or in another namespace belong to other processes here.
    pub(crate) fn find(status: &wire::ContainerStatus) -> Option<Self> {
        let process = Self {
            container_id: status.container_id.clone(),
            identity: ProcessIdentity::of(status.pid).ok()?,
            pid_namespace: own_pid_namespace().ok()?,
        };
        is_in_container(status.pid, &status.container_id).ok()?.then_some(process)
    }

    /// Reads what an earlier daemon has saved, unless this daemon cannot see the process.
    pub(crate) fn load(path: &Path) -> Option<Self> {
        let saved: Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        let container_id = saved["container_id"].as_str()?.to_owned();
        let pid_namespace = saved["pid_namespace"].as_u64()?;
        let identity = ProcessIdentity {
            pid: i32::try_from(saved["pid"].as_i64()?).ok()?,
            start_ticks: saved["start_ticks"].as_u64()?,
            boot_id: saved["boot_id"].as_str()?.to_owned(),
        };

        let has_rebooted = identity.boot_id != boot_id().ok()?;
        let is_visible = pid_namespace == own_pid_namespace().ok()?;
        (has_rebooted || is_visible).then_some(Self { container_id, identity, pid_namespace })
    }

    /// Saves the process for the next daemon. An incomplete file counts as none.
    pub(crate) fn save(&self, path: &Path) -> io::Result<()> {
        let saved = json!({
            "container_id": self.container_id,
            "pid_namespace": self.pid_namespace,
            "pid": self.identity.pid,
            "start_ticks": self.identity.start_ticks,
            "boot_id": self.identity.boot_id,
        });
        fs::write(path, saved.to_string())
    }

    /// Waits until all threads of the process have ended. An error proves nothing.
    pub(crate) async fn await_exit(&self) -> io::Result<()> {
        let must_poll = self.identity.open()?.is_some_and(|(opened, _)| !can_spare(&opened));
        while must_poll && self.identity.is_running() {
            sleep(POLL_INTERVAL).await;
        }

        let Some((descriptor, _)) = self.identity.open()? else { return Ok(()) };
        #[expect(deprecated, reason = "its successor is unsafe; an owned descriptor is sound here")]
        let descriptor = AsyncFd::with_interest(descriptor, Interest::READABLE)?;
        descriptor.readable().await.map(drop)
    }

    /// Whether the container certainly has no process that could write to a volume. It can outlive
    /// its main process if it shares the PIDs of the host, or if it was started again by hand.
    pub(crate) async fn is_container_empty(&self, searches: &Semaphore) -> bool {
        let _turn = searches.acquire().await;
        let container_id = self.container_id.clone();
        let search = spawn_blocking(move || has_living_process(&container_id));
        matches!(search.await, Ok(Ok(false)))
    }
}

/// Whether a new descriptor may stay open. It has the lowest free number, so as many are in use.
fn can_spare(descriptor: &OwnedFd) -> bool {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
    u64::try_from(descriptor.as_raw_fd()).is_ok_and(|in_use| in_use < limit / DESCRIPTOR_SHARE)
}

/// Searches all processes for one of a container. Fails if any cannot be read, as it may be that one.
fn has_living_process(container_id: &str) -> io::Result<bool> {
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Ok(pid) = name.to_string_lossy().parse::<i32>() else { continue };

        match is_living_in_container(pid, container_id) {
            Ok(false) => {}
            // The process has ended since it was listed.
            Err(error) if matches!(error.raw_os_error(), Some(ENOENT | ESRCH)) => {}
            found => return found,
        }
    }
    Ok(false)
}

fn is_living_in_container(pid: i32, container_id: &str) -> io::Result<bool> {
    Ok(is_in_container(pid, container_id)? && !Stat::of(pid)?.has_ended())
}

/// Returns the number that identifies the PID namespace of this daemon until a reboot.
pub(crate) fn own_pid_namespace() -> io::Result<u64> {
    Ok(fs::metadata("/proc/self/ns/pid")?.ino())
}

/// Engines name the cgroup of a container after its ID, as in `/docker/ID` or `docker-ID.scope`.
fn is_in_container(pid: i32, container_id: &str) -> io::Result<bool> {
    let cgroups = fs::read(format!("/proc/{pid}/cgroup"))?;
    Ok(!container_id.is_empty() && String::from_utf8_lossy(&cgroups).contains(container_id))
}
