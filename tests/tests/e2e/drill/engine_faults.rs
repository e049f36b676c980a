//! Engines that stop, hang or have a full disk, while their nodes keep sending heartbeats.

use std::{
    fs,
    io::{self, Read},
    time::Duration,
};

use nix::sys::signal::Signal;

use super::{finding::Finding, round::Round};
use crate::docker_engine::SMALL_DISK_BYTES;

/// Long enough for an outage that the cluster must report, and for a second look at its reports.
const FAULT_DURATION: Duration = Duration::from_secs(50);

impl Round {
    pub(super) fn restart_engine(&mut self, host: usize, signal: Signal) {
        let engine = &mut self.cluster.hosts.engines[host];
        engine.end(signal);
        engine.launch();
    }

    pub(super) fn stop_engine(&mut self, host: usize) -> Result<(), Finding> {
        self.cluster.hosts.engines[host].end(Signal::SIGTERM);
        self.observe_broken_engine(host)?;

        self.cluster.hosts.engines[host].launch();
        Ok(())
    }

    pub(super) fn hang_engine(&mut self, host: usize) -> Result<(), Finding> {
        self.cluster.hosts.engines[host].signal(Signal::SIGSTOP);
        self.observe_broken_engine(host)?;

        self.cluster.hosts.engines[host].signal(Signal::SIGCONT);
        Ok(())
    }

    /// Fills the small file system that has the images and volumes of an engine.
    pub(super) fn fill_disk(&mut self, host: usize) -> Result<(), Finding> {
        let path = self.cluster.hosts.engines[host].folder().join("data/filler");
        let mut filler = fs::File::create(&path).expect("a file");
        let mut zeros = io::repeat(0).take(SMALL_DISK_BYTES);
        let error = io::copy(&mut zeros, &mut filler).expect_err("the engine has a small disk");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        self.observe_broken_engine(host)?;

        fs::remove_file(path).expect("the file exists");
        Ok(())
    }

    /// Only the database is bound to its host. If it runs elsewhere, the service must return without a repair.
    fn observe_broken_engine(&mut self, host: usize) -> Result<(), Finding> {
        self.observe_fault(FAULT_DURATION, None)?;

        if host != self.server.host && self.outage.is_long() {
            let reason = format!("it waits for the engine of h{host}, which has none of its data");
            return Err(Finding::NoService { reason });
        }
        Ok(())
    }
}
