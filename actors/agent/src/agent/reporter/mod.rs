//! The reporter: sends the newest status of every task to the manager of the current session, until
//! it is accepted. One call at a time contains all waiting statuses, up to a limit.

mod logic;
#[cfg(test)]
mod tests;

use std::rc::Rc;

use actix::{Actor, Context, Handler, Message};
use actors_runtime::supervised;
use protocol::{
    id::TaskId,
    wire::{self, update_task_status_request::TaskStatusUpdate},
};

use super::{
    AgentContext,
    abort_on_drop::AbortOnDrop,
    session::{ReopenSession, SessionClosed, SessionFailed, SessionOpened},
    traits::ManagerError,
};

use logic::{ReportDecision, StatusQueue, decide};

pub(super) struct StatusReporter {
    shared: Rc<AgentContext>,
    outbox: StatusQueue,
    connection: Option<SessionOpened>,
    sending: Option<AbortOnDrop>,
}

supervised!(StatusReporter, mailbox = 64);

impl StatusReporter {
    pub(super) fn new(shared: Rc<AgentContext>) -> Self {
        Self { shared, outbox: StatusQueue::new(), connection: None, sending: None }
    }
}

/// Statuses to report to a manager. They are in the database, unless it cannot be written.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct ReportStatuses(pub(super) Vec<(TaskId, wire::TaskStatus)>);

impl Actor for StatusReporter {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        // The previous incarnation has lost its unsent statuses. A new session reports all of them
        // again.
        self.shared.peers().session.try_send(ReopenSession).ok();
    }
}

impl Handler<ReportStatuses> for StatusReporter {
    type Result = ();

    fn handle(&mut self, ReportStatuses(statuses): ReportStatuses, ctx: &mut Self::Context) {
        for (task, status) in statuses {
            self.outbox.push(task, status);
        }
        self.send_next(ctx);
    }
}

impl Handler<SessionOpened> for StatusReporter {
    type Result = ();

    fn handle(&mut self, connected: SessionOpened, ctx: &mut Self::Context) {
        self.drop_connection();
        self.connection = Some(connected);
        self.send_next(ctx);
    }
}

impl Handler<SessionClosed> for StatusReporter {
    type Result = ();

    fn handle(&mut self, _: SessionClosed, _: &mut Self::Context) {
        self.drop_connection();
    }
}

impl StatusReporter {
    fn drop_connection(&mut self) {
        self.sending = None;
        self.outbox.requeue();
        self.connection = None;
    }

    fn send_next(&mut self, ctx: &mut Context<Self>) {
        let Some(SessionOpened { manager, id, .. }) = &self.connection else { return };
        let batch = self.outbox.next_batch();
        if batch.is_empty() {
            return;
        }
        let update = |(task, status): &(TaskId, wire::TaskStatus)| TaskStatusUpdate {
            task_id: task.to_string(),
            status: Some(status.clone()),
        };
        let updates = batch.iter().map(update).collect();
        let request = wire::UpdateTaskStatusRequest { session_id: id.clone(), updates };
        let sent = manager.update_task_status(request);
        self.sending = Some(AbortOnDrop::spawn(ctx, sent, |reporter, answer, ctx| {
            reporter.on_response(answer.map(drop), ctx);
        }));
    }

    fn on_response(&mut self, answer: Result<(), ManagerError>, ctx: &mut Context<Self>) {
        let sent = self.outbox.in_transit();
        match decide(sent.len(), answer) {
            ReportDecision::Continue => self.outbox.acknowledge(),
            ReportDecision::Repeat => self.outbox.requeue(),
            ReportDecision::Drop(error) => {
                for (task_id, _) in sent {
                    tracing::warn!(%task_id, error, "manager refused task status, dropped");
                }
                self.outbox.acknowledge();
            }
            ReportDecision::EndSession(error) => return self.end_session(&error),
        }
        self.send_next(ctx);
    }

    fn end_session(&mut self, error: &ManagerError) {
        let connection = self.connection.as_ref().expect("nothing is sent without a connection");
        let session_number = connection.session_number;
        // The next session reports the statuses of all assigned tasks again. That of an unassigned
        // task is not among them, and must not end that session too.
        self.outbox.acknowledge();
        self.drop_connection();
        tracing::debug!(%error, "status report failed");
        self.shared.peers().session.try_send(SessionFailed { session_number }).ok();
    }
}
