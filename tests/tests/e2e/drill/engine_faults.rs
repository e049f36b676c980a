//! Engines that stop, hang or have a full disk, while their nodes keep sending heartbeats.

use std::{
    fs,
    io::{self, Read},
    time::Duration,
};

use nix::sys::signal::Signal;
use protocol::reason::ABANDONED;
use serde_json::Value;

use super::{
    finding::Finding,
    project::WEB_SERVICE,
    round::{RETURN_TIMEOUT, Round},
};
use crate::{daemon::now, docker_engine::SMALL_DISK_BYTES, routers::CLIENT};

/// Long enough for an outage that the cluster must report, and for a second look at its reports.
const FAULT_DURATION: Duration = Duration::from_secs(40);

/// How long requests may fail after the stop of an engine that does not have the database.
const FAILOVER_MAX: Duration = Duration::from_secs(30);

/// How long the scheduler gets to assign a new task, and how often the drill then looks at the task.
const TASK_INTERVAL: Duration = Duration::from_secs(4);

impl Round {
    pub(super) fn restart_engine(&mut self, host: usize, signal: Signal) {
        let engine = &mut self.cluster.hosts.engines[host];
        engine.end(signal);
        engine.launch();
    }

    pub(super) fn stop_engine(&mut self, host: usize) -> Result<(), Finding> {
        self.cluster.hosts.engines[host].end(Signal::SIGTERM);
        self.observe_fault(FAULT_DURATION, None)?;

        let longest = self.outage.longest();
        if host != self.server.host && longest > FAILOVER_MAX {
            let reason = format!("it failed for {longest:.0?} after the engine of h{host} stopped");
            return Err(Finding::NoService { reason });
        }

        self.cluster.hosts.engines[host].launch();
        Ok(())
    }

    pub(super) fn hang_engine(&mut self, host: usize) -> Result<(), Finding> {
        self.cluster.hosts.engines[host].signal(Signal::SIGSTOP);
        self.observe_new_task_on(host)?;

        self.cluster.hosts.engines[host].signal(Signal::SIGCONT);
        self.scale_web(1)
    }

    /// Fills the small file system that has the images and volumes of an engine.
    pub(super) fn fill_disk(&mut self, host: usize) -> Result<(), Finding> {
        let path = self.cluster.hosts.engines[host].folder().join("data/filler");
        let mut filler = fs::File::create(&path).expect("a file");
        let mut zeros = io::repeat(0).take(SMALL_DISK_BYTES);
        let error = io::copy(&mut zeros, &mut filler).expect_err("the engine has a small disk");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        self.observe_new_task_on(host)?;

        fs::remove_file(path).expect("the file exists");
        self.scale_web(1)
    }

    /// Sends a new task of the web service to a broken engine, and checks that it does not wait there for a repair.
    fn observe_new_task_on(&mut self, host: usize) -> Result<(), Finding> {
        let deadline = now() + RETURN_TIMEOUT;
        let earlier_tasks = self.cluster.web_tasks();
        let is_new = |task: &Value| earlier_tasks.iter().all(|earlier| earlier["id"] != task["id"]);

        // An update would rightly wait for a hung engine to stop the old task, so the new one is a second replica.
        self.change_other_nodes(host, "pause")?;
        self.scale_web(2)?;
        self.observe_fault(TASK_INTERVAL, None)?;
        self.change_other_nodes(host, "activate")?;
        self.keep_observing(FAULT_DURATION)?;

        while !self.cluster.web_tasks().iter().any(|task| is_new(task) && has_run_or_failed(task)) {
            if now() > deadline {
                return Err(Finding::StalledTask { host });
            }
            self.keep_observing(TASK_INTERVAL)?;
        }

        // Only the database is bound to its host. If it runs elsewhere, the service must return without a repair.
        if host != self.server.host && self.outage.is_long() {
            let reason = format!("it waits for the engine of h{host}, which has none of its data");
            return Err(Finding::NoService { reason });
        }
        Ok(())
    }

    fn scale_web(&self, replicas: u64) -> Result<(), Finding> {
        self.cluster.run(&format!("service scale {WEB_SERVICE}={replicas} --detach")).map(drop)
    }

    /// Runs `node pause` or `node activate` for all hosts but one.
    fn change_other_nodes(&self, host: usize, verb: &str) -> Result<(), Finding> {
        for other in (0..CLIENT).filter(|other| *other != host) {
            self.cluster.run(&format!("node {verb} h{other}"))?;
        }
        Ok(())
    }
}

/// Whether a task has got a result, which on a full disk may be a failure. An abandoned task leaves that to its successor.
fn has_run_or_failed(task: &Value) -> bool {
    let status = &task["status"];
    let has_result = matches!(status["state"].as_str(), Some("RUNNING" | "FAILED" | "REJECTED"));
    has_result && status["message"] != ABANDONED
}
