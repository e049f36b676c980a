//! Runs the health checks of one task on schedule, and reports when the task is unhealthy.

use std::{fs::File, os::fd::BorrowedFd, time::Instant};

use rustix::process::{Pid, WaitStatus};

use super::{
    clock,
    directory::TaskDirectory,
    health::{CheckResult, HealthAction, HealthCheck, HealthMonitor, HealthVerdict},
    health_check::RunningHealthCheck,
    limited_log::LimitedLog,
    record::{Healthy, ProcessSpec},
};

/// The health checks of one task; none when its spec has none.
pub(super) struct Checking {
    health: Option<HealthMonitor>,
    running: Option<RunningHealthCheck>,
    trouble: LimitedLog,
    /// The pipe that stays open while the task is starting.
    starting: Option<File>,
    /// Why the last failed check failed.
    failure: String,
    is_unhealthy: bool,
}

impl Checking {
    pub(super) fn new(check: Option<HealthCheck>) -> Self {
        Self {
            health: check.map(|check| HealthMonitor::begin(check, clock::monotonic())),
            running: None,
            trouble: LimitedLog::new("a health check could not begin"),
            starting: None,
            failure: String::new(),
            is_unhealthy: false,
        }
    }

    /// Keeps the pipe open until a check has succeeded. A task without checks counts as started.
    pub(super) fn hold_starting(&mut self, starting: File) {
        self.starting = self.health.is_some().then_some(starting);
    }

    /// Closes the pipe: the task has ended.
    pub(super) fn release_starting(&mut self) {
        self.starting = None;
    }

    /// Returns the reason for ending the task, if its checks have failed too often.
    pub(super) fn unhealthy(&self) -> Option<&str> {
        self.is_unhealthy.then_some(&self.failure)
    }

    /// Stops the checks, because the task is being stopped.
    pub(super) fn end(&mut self) {
        self.health.iter_mut().for_each(HealthMonitor::end);
    }

    /// Returns the pipe with the output of the running check.
    pub(super) fn output(&self) -> Option<BorrowedFd<'_>> {
        self.running.as_ref().and_then(RunningHealthCheck::output)
    }

    /// Reads the output of the running check.
    pub(super) fn read_output(&mut self) {
        self.running.iter_mut().for_each(RunningHealthCheck::read_output);
    }

    /// Starts or kills a check if its time has come, and returns the time of the next step.
    pub(super) fn step(
        &mut self,
        directory: &TaskDirectory,
        instructions: &ProcessSpec,
    ) -> Option<Instant> {
        loop {
            match self.health.as_mut()?.due(clock::monotonic())? {
                HealthAction::Wait(until) => return Some(until),
                HealthAction::Begin => match RunningHealthCheck::spawn(directory, instructions) {
                    Ok(check) => self.running = Some(check),
                    Err(error) => {
                        self.trouble.log(&error);
                        self.take(directory, CheckResult::NotStarted);
                    }
                },
                HealthAction::Kill => self.running.iter_mut().for_each(RunningHealthCheck::kill),
            }
        }
    }

    /// Handles the end of a process. Returns whether it was the running check. `task` is the main process of
    /// the task.
    pub(super) fn reaped(
        &mut self,
        directory: &TaskDirectory,
        pid: Pid,
        status: WaitStatus,
        task: Pid,
    ) -> bool {
        let Some(mut check) = self.running.take_if(|check| check.is(pid)) else { return false };
        check.kill_descendants(task);
        check.read_output();
        let failure = check.failure(status);
        let ended = check.ended(status).unwrap_or_else(|error| {
            self.trouble.log(&error);
            CheckResult::NotStarted
        });
        if ended != CheckResult::NotStarted {
            self.trouble.reset();
            self.failure = failure;
        }
        self.take(directory, ended);
        true
    }

    fn take(&mut self, directory: &TaskDirectory, ended: CheckResult) {
        let Some(health) = &mut self.health else { return };
        match health.ended(ended, clock::monotonic()) {
            // If the record cannot be written, the next successful check tries again.
            HealthVerdict::Healthy
                if self.starting.is_some() && directory.write(&Healthy {}).is_ok() =>
            {
                self.starting = None;
            }
            HealthVerdict::Healthy | HealthVerdict::Undecided => {}
            HealthVerdict::Unhealthy => self.is_unhealthy = true,
        }
    }
}
