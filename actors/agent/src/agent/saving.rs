//! The agent's writes to the task database, and the commands that follow them.
//!
//! While the database cannot be written, the node reports that and rejects the tasks that have not
//! started. Everything else continues from memory, so that tasks can be stopped.

use std::time::Duration;

use actix::Context;
use protocol::{id::TaskId, wire};

use super::{
    AbortOnDrop, Agent,
    logic::{Command, DatabaseBatch},
    reporter::ReportStatuses,
    task::AssignmentChanged,
    traits::DatabaseError,
};

/// The interval at which the agent checks the disk and repeats failed writes.
pub(super) const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How many writes in a row must fail before tasks are rejected. Until then the leader learns of the
/// disk, and a short failure costs no task.
const FAILED_WRITES_MAX: u32 = 3;

impl Agent {
    /// Writes all unsaved changes. During a write it does nothing, since the end of the write calls
    /// it again.
    pub(super) fn flush(&mut self, ctx: &mut Context<Self>) {
        if self.saving.is_none()
            && let Some(batch) = self.task_table.next_batch()
        {
            if self.failed_writes == 0 {
                self.save(batch, ctx);
            } else {
                // Only `check_disk` tries again, because that may open the whole database.
                let commands = self.task_table.batch_failed(batch);
                self.run_commands(commands, ctx);
            }
        }
        self.report_removal(ctx);
    }

    /// Writes what failed writes have left out. Without any, the empty write checks the disk.
    pub(super) fn check_disk(&mut self, ctx: &mut Context<Self>) {
        if self.saving.is_none() {
            let batch = self.task_table.retry_batch();
            self.save(batch, ctx);
        }
    }

    fn save(&mut self, batch: DatabaseBatch, ctx: &mut Context<Self>) {
        let written = self.shared.dependencies.database.write(batch.changes.clone());
        self.saving = Some(AbortOnDrop::spawn(ctx, written, move |agent, result, ctx| {
            agent.saving = None;
            let commands = match result {
                Ok(()) => agent.record_success(batch),
                Err(error) => agent.record_failure(batch, &error),
            };
            agent.run_commands(commands, ctx);
            agent.flush(ctx);
        }));
    }

    fn record_success(&mut self, batch: DatabaseBatch) -> Vec<Command> {
        self.failed_writes = 0;
        if self.shared.disk_error.send_if_modified(|error| error.take().is_some()) {
            tracing::info!("task database is writable again");
        }
        self.task_table.batch_written();
        batch.then
    }

    fn record_failure(&mut self, batch: DatabaseBatch, error: &DatabaseError) -> Vec<Command> {
        // The first error stays, because every change of the description costs a session.
        if self.failed_writes == 0 {
            tracing::warn!(%error, "task database write failed, retrying");
            self.shared.disk_error.send_replace(Some(error.to_string()));
        }
        self.failed_writes = self.failed_writes.saturating_add(1);
        let commands = self.task_table.batch_failed(batch);
        if self.failed_writes >= FAILED_WRITES_MAX {
            let now = self.shared.environment.clock.now();
            for task in self.task_table.reject_unstarted(&error.0, now) {
                self.tasks.remove(&task);
            }
        }
        commands
    }

    pub(super) fn run_commands(&mut self, commands: Vec<Command>, ctx: &mut Context<Self>) {
        let mut reports = Vec::new();
        for command in commands {
            match command {
                Command::Start(task) => self.start_task(task),
                Command::Touch(task) => {
                    if let Some(running) = self.tasks.get(&task) {
                        // If the mailbox is full, it contains an earlier notification, which is
                        // sufficient.
                        running.address.try_send(AssignmentChanged).ok();
                    }
                }
                Command::Report(task, status) => reports.push((task, status)),
            }
        }
        if !reports.is_empty() {
            self.report(reports, ctx);
        }
    }

    /// Passes statuses to the reporter. The next batch waits until the reporter has received them.
    fn report(&mut self, reports: Vec<(TaskId, wire::TaskStatus)>, ctx: &mut Context<Self>) {
        let submitted = self.shared.peers().reporter.send(ReportStatuses(reports));
        self.saving = Some(AbortOnDrop::spawn(ctx, submitted, |agent, _, ctx| {
            // If the reporter has failed, its next incarnation opens a new session, which reports
            // all statuses again.
            agent.saving = None;
            agent.flush(ctx);
        }));
    }
}
