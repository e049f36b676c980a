//! Kills and partitions. Each fault is repaired before its step ends.

use std::{thread, time::Duration};

use nix::sys::signal::Signal;

use super::{round::Round, steps::Machine};

/// Shorter than a transfer of the database, so that a kill falls into it.
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Round {
    pub(super) fn kill_database(&self) {
        let engine = &self.cluster.hosts.engines[self.server.host];
        engine.docker(&format!("kill {}", self.server.container));
    }

    pub(super) fn kill_daemon(&mut self, host: usize) {
        self.cluster.hosts.nodes[host].kill();
        self.cluster.start_daemon(host);
    }

    pub(super) fn kill_engine(&mut self, host: usize) {
        let engine = &mut self.cluster.hosts.engines[host];
        engine.end(Signal::SIGKILL);
        engine.launch();
    }

    /// Kills a daemon when the target of a move begins to receive. The move may fail or succeed.
    pub(super) fn kill_during_move(&mut self, host: usize) {
        let target = self.host(Machine::Other);
        let engine = &self.cluster.hosts.engines[target];
        let incoming = engine.folder().join("data/volumes/swarm-incoming");

        let line = self.move_command(target);
        eprintln!("$ swarmctl {line}");
        let mut command = self.cluster.command(&line).spawn().expect("swarmctl starts");
        while !incoming.exists() && command.try_wait().expect("its status").is_none() {
            thread::sleep(MOVE_POLL_INTERVAL);
        }

        self.kill_daemon(host);
        command.wait().expect("its status");
    }

    pub(super) fn partition(&self, host: usize, seconds: u64) {
        let network = &self.cluster.hosts.network;
        network.unplug(host);
        thread::sleep(Duration::from_secs(seconds));
        network.plug(host);
    }
}
