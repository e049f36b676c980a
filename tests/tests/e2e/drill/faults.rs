//! Kills and partitions. Each fault is repaired before its step ends.

use std::{process::Child, thread, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    cluster::{MANAGER, TIMED_OUT},
    finding::Finding,
    round::Round,
    steps::Machine,
};

/// Shorter than a transfer of the database, so that a kill falls into it.
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Long enough for the longest default delay before a restart.
const MANAGER_OFF_TIME: Duration = Duration::from_secs(35);

/// Waits for the client of a disturbed move, which may fail or succeed.
fn await_end(mut command: Child) {
    let status = command.wait().expect("its status");
    assert_ne!(status.code(), Some(TIMED_OUT), "the move hangs");
}

impl Round {
    pub(super) fn kill_database(&self) {
        let engine = &self.cluster.hosts.engines[self.server.host];
        engine.docker(&format!("kill {}", self.server.container));
    }

    pub(super) fn crash_database(&self) {
        self.cluster.hosts.engines[self.server.host].crash(&self.server.container);
    }

    /// A worker must restart the database by itself. On the manager's machine, the next daemon does.
    pub(super) fn crash_without_manager(&mut self) -> Result<(), Finding> {
        self.cluster.hosts.nodes[MANAGER].kill();
        self.crash_database();
        thread::sleep(MANAGER_OFF_TIME);

        let is_back =
            self.cluster.servers().iter().any(|server| server.container == self.server.container);
        self.cluster.start_daemon(MANAGER);

        if !is_back && self.server.host != MANAGER {
            return Err(Finding::NoService {
                reason: "the database stays down without a manager".to_owned(),
            });
        }
        Ok(())
    }

    pub(super) fn kill_daemon(&mut self, host: usize) {
        self.cluster.hosts.nodes[host].kill();
        self.cluster.start_daemon(host);
    }

    pub(super) fn kill_during_move(&mut self, host: usize) {
        let Some(command) = self.begin_move() else { return };
        self.kill_daemon(host);
        await_end(command);
    }

    /// Sends a signal to the client of a move, as Ctrl-C or a closed terminal does.
    pub(super) fn interrupt_move(&self, signal: Signal) {
        let Some(command) = self.begin_move() else { return };
        let pid = Pid::from_raw(command.id().try_into().expect("a process ID"));
        kill(pid, signal).expect("it can be signalled");
        await_end(command);
    }

    /// Starts a move, and returns its client once files arrive, or `None` if it has ended before.
    fn begin_move(&self) -> Option<Child> {
        let target = self.host(Machine::Other);
        let engine = &self.cluster.hosts.engines[target];
        let incoming = engine.folder().join("data/volumes/swarm-incoming/_data/data/postgres");
        let changed_at = || incoming.metadata().and_then(|folder| folder.modified()).ok();
        let left_by_earlier_move = changed_at();

        let line = self.move_command(target);
        eprintln!("$ swarmctl {line}");
        let mut command = self.cluster.command(&line).spawn().expect("swarmctl starts");
        while command.try_wait().expect("its status").is_none() {
            if changed_at().is_some_and(|time| Some(time) != left_by_earlier_move) {
                return Some(command);
            }
            thread::sleep(MOVE_POLL_INTERVAL);
        }
        await_end(command);
        None
    }

    pub(super) fn partition(&mut self, host: usize, seconds: u64) -> Result<(), Finding> {
        self.cluster.hosts.network.unplug(host);
        self.observe_fault(Duration::from_secs(seconds), Some(host))?;

        self.cluster.hosts.network.plug(host);
        Ok(())
    }
}
