//! One health check: a process that runs in the same way as the task, and all processes that it starts.

use std::{
    collections::BTreeSet,
    io::{self, PipeReader, Read, pipe},
    os::fd::{AsFd, BorrowedFd},
    process::Stdio,
};

use rustix::{
    io::ioctl_fionbio,
    process::{
        Pid, Signal, WaitStatus, getpid, kill_process, kill_process_group, pidfd_send_signal,
    },
};

use super::{
    CHECK, CHECK_VARIABLE,
    cgroup::Cgroup,
    directory::TaskDirectory,
    entry,
    health::CheckResult,
    process::{Stat, carries, open, processes},
    record::ProcessSpec,
    report::EntryReport,
};

/// The maximum number of passes over all processes to kill those that a check has left behind: they may start
/// others meanwhile.
const PASSES_MAX: usize = 50;

/// The maximum number of characters of a failed check's output that are reported. They fit into the exit
/// record.
const OUTPUT_CHARACTERS_MAX: usize = 500;

/// The number of bytes of a check's output that are kept: the last ones, which explain a failure.
const OUTPUT_BYTES_MAX: usize = 4 * OUTPUT_CHARACTERS_MAX;

/// The number of bytes per read, and the maximum number of reads in a row. Together they empty the largest
/// pipe that a process without privileges can create.
const READ_BYTES: usize = 16 * 1024;
const READS_MAX: usize = 64;

/// A health check that was started.
pub(super) struct RunningHealthCheck {
    /// The main process, which leads its own session and process group as soon as it has created them.
    main: Pid,
    report: PipeReader,
    /// The control group that contains only health checks; none where processes are not counted.
    group: Option<Cgroup>,
    /// The pipe with the output; none after its end.
    output: Option<PipeReader>,
    written: Vec<u8>,
    is_killed: bool,
}

impl RunningHealthCheck {
    /// Starts a health check of a task.
    pub(super) fn spawn(directory: &TaskDirectory, instructions: &ProcessSpec) -> io::Result<Self> {
        let counted = instructions.control_groups.iter().find(|group| group.counts_below());
        // Without this group, the check joins the group of the task.
        let group = counted.and_then(|group| group.create_for_checks().ok());
        let (report, report_end) = pipe()?;
        let (output, output_end) = pipe()?;
        ioctl_fionbio(&output, true)?;
        let child = entry(directory, &instructions.task_id)
            .arg(CHECK)
            .stdin(Stdio::from(report_end))
            .stdout(Stdio::from(output_end.try_clone()?))
            .stderr(Stdio::from(output_end))
            .spawn()?;
        let (main, output) = (Pid::from_child(&child), Some(output));
        Ok(Self { main, report, group, output, written: Vec::new(), is_killed: false })
    }

    /// Returns the pipe with the output until its end.
    pub(super) fn output(&self) -> Option<BorrowedFd<'_>> {
        self.output.as_ref().map(AsFd::as_fd)
    }

    /// Reads the available output without waiting for more, so that a full pipe does not block the check.
    pub(super) fn read_output(&mut self) {
        let mut bytes = [0; READ_BYTES];
        for _ in 0..READS_MAX {
            let Some(output) = &mut self.output else { return };
            match output.read(&mut bytes) {
                Ok(count) if count > 0 => {
                    self.written.extend_from_slice(&bytes[..count]);
                    let surplus = self.written.len().saturating_sub(OUTPUT_BYTES_MAX);
                    self.written.drain(..surplus);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(_) | Err(_) => self.output = None,
            }
        }
    }

    /// Returns how the check ended and the end of its output, on one line.
    pub(super) fn failure(&self, status: WaitStatus) -> String {
        let ended = match status.exit_status() {
            _ if self.is_killed => "timed out".to_owned(),
            Some(code) => format!("exit code {code}"),
            None => "killed".to_owned(),
        };
        let output = last_words(&self.written);
        if output.is_empty() { ended } else { format!("{ended}: {output}") }
    }

    /// Returns whether `pid` is the main process of the check.
    pub(super) fn is(&self, pid: Pid) -> bool {
        self.main == pid
    }

    /// Kills the check. Its main process must not have been reaped.
    pub(super) fn kill(&mut self) {
        self.is_killed = true;
        // Both are needed, because the process may not lead its own group yet.
        kill_process_group(self.main, Signal::KILL).ok();
        kill_process(self.main, Signal::KILL).ok();
    }

    /// Kills the processes that the check has left behind. Its main process must have been reaped. `task` is
    /// the main process of the task, whose descendants do not belong to the check.
    pub(super) fn kill_descendants(&self, task: Pid) {
        if let Some(group) = &self.group {
            group.kill_now();
            return;
        }
        let mut killed = BTreeSet::new();
        for _ in 0..PASSES_MAX {
            let left = self.left(task.as_raw_pid());
            let fresh: Vec<_> = left.iter().filter(|stat| killed.insert(stat.pid)).collect();
            if fresh.is_empty() {
                return;
            }
            for stat in fresh {
                let Ok(Some(process)) = open(stat.pid) else { continue };
                // Read again, because the PID may have been reused before the process was opened.
                if Stat::of(stat.pid).is_ok_and(|now| now.start_ticks == stat.start_ticks) {
                    pidfd_send_signal(process, Signal::KILL).ok();
                }
            }
        }
    }

    /// Returns the remaining processes of the check. These are children of the shim, which adopts all
    /// orphans, that are in the session of the check or have its variable, and all their descendants.
    fn left(&self, task: i32) -> Vec<Stat> {
        let myself = getpid().as_raw_pid();
        let session = self.main.as_raw_pid();
        let mut rest = processes().unwrap_or_default();
        let is_of_check = |stat: &mut Stat| {
            stat.parent == myself
                && stat.pid != task
                && (stat.session == session
                    || carries(stat.pid, CHECK_VARIABLE, &session.to_string()))
        };
        let mut found: Vec<_> = rest.extract_if(.., is_of_check).collect();
        let mut looked_at = 0;
        while let Some(parent) = found.get(looked_at).map(|stat| stat.pid) {
            found.extend(rest.extract_if(.., |stat| stat.parent == parent));
            looked_at += 1;
        }
        found.retain(|stat| !stat.has_ended());
        found
    }

    /// Returns the result of the check. Its main process must have been reaped.
    pub(super) fn ended(self, status: WaitStatus) -> io::Result<CheckResult> {
        match EntryReport::read(self.report)? {
            EntryReport::Started if status.exit_status() == Some(0) => Ok(CheckResult::Succeeded),
            EntryReport::Started => Ok(CheckResult::Failed),
            EntryReport::Failed(failure) => Err(io::Error::other(failure.reason)),
            EntryReport::NoReport => Err(io::Error::other("it was ended before its command ran")),
        }
    }
}

/// Returns the end of an output, on one line.
fn last_words(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
    let surplus = words.chars().count().saturating_sub(OUTPUT_CHARACTERS_MAX);
    words.chars().skip(surplus).collect()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn any_output_becomes_one_short_line(output in vec(any::<u8>(), 0..OUTPUT_BYTES_MAX)) {
            let words = last_words(&output);
            prop_assert!(words.chars().count() <= OUTPUT_CHARACTERS_MAX && words.lines().count() <= 1);
        }
    }

    #[test]
    fn the_end_of_an_output_says_why_it_failed() {
        let long = format!("{} connection\n refused\n", "x".repeat(OUTPUT_CHARACTERS_MAX));
        assert!(last_words(long.as_bytes()).ends_with("x connection refused"));
    }
}
