//! What the daemon asks of its agent.

use actix::{Handler, Message};
use actors_runtime::supervision::Address;
use protocol::condition::ConditionKind;

use super::{Session, logic::SessionEvent};
use crate::agent::{Agent, AwaitRestored};

/// The daemon's handle on its agent.
#[derive(Clone)]
pub struct AgentHandle {
    pub(in crate::agent) agent: Address<Agent>,
    pub(in crate::agent) session: Address<Session>,
}

impl AgentHandle {
    /// Whether a leader has registered the current session.
    pub async fn has_session(&self) -> bool {
        self.session.send(HasSession).await.unwrap_or(false)
    }

    /// Returns the most serious condition that the node has reported, unless that is only a warning.
    pub async fn fault(&self) -> Option<ConditionKind> {
        self.session.send(GetFault).await.ok().flatten()
    }

    /// Ends the session and removes all tasks, as after the removal of the node. The manager selector
    /// then gets `SessionUpdate::Removed`. A repetition does no harm.
    pub async fn leave(&self) {
        if self.agent.send(AwaitRestored).await.is_ok() {
            self.session.send(LeaveCluster).await.ok();
        }
    }
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
struct LeaveCluster;

impl Handler<LeaveCluster> for Session {
    type Result = ();

    fn handle(&mut self, _: LeaveCluster, ctx: &mut Self::Context) {
        self.step(SessionEvent::Left, ctx);
    }
}

#[derive(Debug, Message)]
#[rtype(result = "bool")]
struct HasSession;

impl Handler<HasSession> for Session {
    type Result = bool;

    fn handle(&mut self, _: HasSession, _: &mut Self::Context) -> bool {
        self.sessions.is_registered()
    }
}

#[derive(Debug, Message)]
#[rtype(result = "Option<ConditionKind>")]
struct GetFault;

impl Handler<GetFault> for Session {
    type Result = Option<ConditionKind>;

    fn handle(&mut self, _: GetFault, _: &mut Self::Context) -> Self::Result {
        let conditions = self.sessions.conditions();
        conditions.iter().map(|condition| condition.kind).find(|kind| !kind.is_warning())
    }
}
