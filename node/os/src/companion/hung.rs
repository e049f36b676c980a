//! Kills a replaced companion that hangs, because it keeps its ports, at which the kernel can still
//! give it clients.
//!
//! A companion that is only slow must finish its connections. It wakes at least once to notice its
//! replacement, so a companion counts as hung only if none of its threads runs at all.

use std::{fs, os::unix::fs::MetadataExt, path::Path, thread, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// How long a replaced companion may stay without any activity.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(10);

/// The process of a companion that has failed a probe.
pub(super) struct SilentCompanion {
    process: &'static str,
    pid: Pid,
    context_switches: Vec<String>,
}

impl SilentCompanion {
    /// Finds the process whose standard output refers to the file of `socket`. The credentials of
    /// the socket would name the daemon that has bound it.
    pub(super) fn find(process: &'static str, socket: &Path) -> Option<Self> {
        let socket_file = file_identity(socket)?;
        let is_companion = |pid: &Pid| {
            // The name comes first, because the output of another process may be on a hung mount.
            // The kernel cuts long names.
            let name = fs::read_to_string(format!("/proc/{pid}/comm"));
            name.is_ok_and(|name| process.starts_with(name.trim_end()))
                && file_identity(format!("/proc/{pid}/fd/1")) == Some(socket_file)
        };

        let entries = fs::read_dir("/proc").ok()?.flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let pid = numbers.map(Pid::from_raw).find(is_companion)?;
        Some(Self { process, pid, context_switches: context_switches(pid)? })
    }

    /// Starts a thread that kills the process unless it shows activity in time.
    pub(super) fn watch_in_background(self) {
        let watcher = thread::Builder::new().name("companion".to_owned());
        if let Err(error) = watcher.spawn(move || self.kill_if_hung()) {
            tracing::warn!(%error, "cannot watch a replaced companion process");
        }
    }

    fn kill_if_hung(self) {
        thread::sleep(ACTIVITY_TIMEOUT);

        // Another process that has got the same ID has other counts.
        let is_hung = context_switches(self.pid) == Some(self.context_switches);
        if is_hung && kill(self.pid, Signal::SIGKILL).is_ok() {
            tracing::warn!(process = self.process, pid = %self.pid, "hung companion process killed");
        }
    }
}

/// Returns the device and the inode of a file.
fn file_identity(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    let file = fs::metadata(path).ok()?;
    Some((file.dev(), file.ino()))
}

/// Returns the lines in which the kernel counts how often each thread of a process has run.
fn context_switches(pid: Pid) -> Option<Vec<String>> {
    let mut counts = Vec::new();
    for entry in fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten() {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let lines = status.lines().filter(|line| line.contains("ctxt_switches"));
        counts.extend(lines.map(str::to_owned));
    }
    if counts.is_empty() { None } else { Some(counts) }
}
