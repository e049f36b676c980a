//! Kills the processes that remain after a task's shim was killed. The kernel has killed the main
//! process; all others have lost their reaper.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use node_shim::{Cgroup, ProcessIdentity, Stat, TASK_ID_VARIABLE};
use rustix::process::{Signal, pidfd_send_signal};

/// How often the processes are searched. Those that are started during one pass are found in the next.
const PASSES_MAX: usize = 20;

/// How long a killed process may take to end in one pass, in milliseconds.
const END_MS: u16 = 500;

/// A task whose shim is gone.
#[derive(Debug)]
pub(super) struct OrphanProcesses {
    /// Every process of the task has this id in its environment, unless it removed it.
    pub(super) task_id: String,
    /// All processes in these groups belong to the task.
    pub(super) control_groups: Vec<Cgroup>,
    /// The main process, if it was started.
    pub(super) main: Option<ProcessIdentity>,
    /// Whether the shim has only just ended. Then the session id of the main process cannot have
    /// been reused, and all processes in the session belong to the task.
    pub(super) fresh: bool,
}

impl OrphanProcesses {
    /// Kills all processes of the task. Returns when they have ended or cannot be killed, and
    /// whether none remains. Blocks.
    pub(super) fn kill(&self) -> io::Result<bool> {
        // Every group is tried, even if another one fails.
        let remaining = self.control_groups.iter().filter(|group| !group.kill()).count();
        for _ in 0..PASSES_MAX {
            let found = self.find()?;
            if found.is_empty() {
                return Ok(remaining == 0);
            }
            let killed: Vec<_> = found
                .into_iter()
                .filter(|process| pidfd_send_signal(process, Signal::KILL).is_ok())
                .collect();
            if killed.is_empty() {
                return Ok(false);
            }
            for process in &killed {
                let mut waited = [PollFd::new(process.as_fd(), PollFlags::POLLIN)];
                poll(&mut waited, PollTimeout::from(END_MS)).ok();
            }
        }
        Ok(false)
    }

    fn find(&self) -> io::Result<Vec<OwnedFd>> {
        let mut found = Vec::new();
        let main = self.main.as_ref().map(ProcessIdentity::open).transpose()?.flatten();
        found.extend(main.filter(|(_, stat)| !stat.has_ended()).map(|(process, _)| process));
        for stat in node_shim::processes()? {
            if stat.has_ended() || !(self.in_session(&stat) || self.carries_id(stat.pid)) {
                continue;
            }
            let identity = ProcessIdentity {
                pid: stat.pid,
                start_ticks: stat.start_ticks,
                boot_id: node_shim::boot_id()?,
            };
            // The process was inspected before it was opened, so its identity is checked again.
            found.extend(identity.open()?.map(|(process, _)| process));
        }
        Ok(found)
    }

    fn in_session(&self, stat: &Stat) -> bool {
        self.fresh
            && self.main.as_ref().is_some_and(|main| {
                stat.session == main.pid && stat.start_ticks >= main.start_ticks
            })
    }

    fn carries_id(&self, pid: i32) -> bool {
        node_shim::carries(pid, TASK_ID_VARIABLE, &self.task_id)
    }
}
