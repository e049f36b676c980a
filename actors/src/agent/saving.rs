//! The agent's writes to the task database, and the commands that follow them.

use std::time::Duration;

use actix::Context;
use protocol::{id::TaskId, wire};
use tokio::time::sleep;

use super::{
    AbortOnDrop, Agent,
    logic::{Command, DatabaseBatch},
    reporter::ReportStatuses,
    task::AssignmentChanged,
};

/// The delay before a failed database write is retried.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

impl Agent {
    /// Writes all unsaved changes. During a write it does nothing, since the end of the write calls
    /// it again.
    pub(super) fn flush(&mut self, ctx: &mut Context<Self>) {
        if self.saving.is_none()
            && let Some(batch) = self.task_table.next_batch()
        {
            self.save(batch, ctx);
        }
        self.report_removal(ctx);
    }

    fn save(&mut self, batch: DatabaseBatch, ctx: &mut Context<Self>) {
        let written = self.shared.ports.database.write(batch.changes.clone());
        self.saving =
            Some(AbortOnDrop::spawn(ctx, written, move |agent, result, ctx| match result {
                Ok(()) => {
                    agent.saving = None;
                    agent.task_table.batch_written();
                    agent.run_commands(batch.then, ctx);
                    agent.flush(ctx);
                }
                Err(error) => {
                    tracing::warn!(%error, "task database write failed, retrying");
                    let wait = sleep(WRITE_RETRY_DELAY);
                    let again = move |agent: &mut Self, (), ctx: &mut Context<Self>| {
                        agent.save(batch, ctx);
                    };
                    agent.saving = Some(AbortOnDrop::spawn(ctx, wait, again));
                }
            }));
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
