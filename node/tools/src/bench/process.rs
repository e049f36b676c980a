//! The CPU time and memory of a manager's process.

use std::{path::Path, time::Duration};

use procfs::process::Process;
use tokio::net::UnixStream;

/// The CPU time and memory of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) processor: Duration,
    pub(super) resident_bytes: u64,
    /// The peak of resident memory.
    pub(super) peak_bytes: u64,
}

/// Returns the usage of a process, or `None` if it does not exist.
pub(super) fn usage(pid: i32) -> Option<Usage> {
    let process = Process::new(pid).ok()?;
    let (stat, status) = (process.stat().ok()?, process.status().ok()?);
    let ticks = stat.utime + stat.stime;
    Some(Usage {
        processor: Duration::from_millis(ticks * 1000 / procfs::ticks_per_second()),
        resident_bytes: status.vmrss? * 1024,
        peak_bytes: status.vmhwm? * 1024,
    })
}

/// Returns the PID of the process that listens on a socket.
pub(super) async fn owner(socket: &Path) -> Option<i32> {
    UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_process_has_no_usage() {
        let own = i32::try_from(std::process::id()).expect("a process id");
        let usage = usage(own).expect("it runs");
        assert!(usage.resident_bytes > 1 << 20 && usage.peak_bytes >= usage.resident_bytes);
        assert_eq!(super::usage(-1), None);
    }
}
