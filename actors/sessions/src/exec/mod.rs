//! The exec broker connects a client that runs a command in a task with the agent of the task's
//! node. Its sessions also carry the leader's own calls to nodes ([`crate::node_calls`]). The broker runs while
//! this manager leads.

mod error;
mod handle;
mod lease;
mod logic;
mod session;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler, Message};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation},
};
use actors_state::store::Store;
use futures_util::stream::BoxStream;
use protocol::{
    exec::{QUESTIONS_MAX, SESSIONS_MAX},
    id::{Id, NodeId},
    objects::Kind,
    swarm::{ExecInput, ExecOffer, ExecOutput, ExecStart, exec_input::Input},
};
use rand::rngs::StdRng;
use tokio::sync::mpsc;

pub use error::Error;
pub use handle::ExecBrokerHandle;
pub use lease::{HoldLease, STALL_TIMEOUT};
pub use logic::check_switch;

use self::session::{ExecClient, ExecSession};

/// How often the broker looks for sessions that must end, while one is open.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The actor of the exec broker.
pub struct ExecBroker {
    store: Store,
    random: StdRng,
    /// The calls over which agents are offered sessions.
    agents: BTreeMap<NodeId, mpsc::Sender<ExecOffer>>,
    sessions: BTreeMap<Id, ExecSession>,
    is_check_scheduled: bool,
}

supervised!(ExecBroker, mailbox = 4096);

/// Opens the session of a client.
#[derive(Message)]
#[rtype(result = "Result<ExecClient, Error>")]
struct OpenExec {
    /// The manager that asks, for the log.
    caller: NodeId,
    start: ExecStart,
    /// The messages of the client after `start`.
    inputs: BoxStream<'static, ExecInput>,
}

/// Opens a session in which a node answers one question of the leader. The handle limits their number.
#[derive(Message)]
#[rtype(result = "Result<ExecClient, Error>")]
struct AskNode {
    node: NodeId,
    question: Input,
    /// The messages after the question. The session ends with them.
    inputs: BoxStream<'static, ExecInput>,
}

/// Opens the call over which the agent of a node is offered sessions.
#[derive(Message)]
#[rtype(result = "Result<mpsc::Receiver<ExecOffer>, Error>")]
struct ListenForExecs(NodeId);

/// Connects the agent of a node to a session. Returns the messages of the client.
#[derive(Message)]
#[rtype(result = "Result<BoxStream<'static, ExecInput>, Error>")]
struct AttachAgent {
    node: NodeId,
    session_id: Id,
    outputs: BoxStream<'static, ExecOutput>,
}

impl ExecBroker {
    /// Creates the exec broker of the leader. It does nothing until a client calls.
    pub fn new(
        store: Store,
        environment: Environment,
        incarnation: Incarnation,
        _: &Address<Self>,
    ) -> Self {
        Self {
            store,
            random: environment.entropy.fork("exec-broker", incarnation.0),
            agents: BTreeMap::new(),
            sessions: BTreeMap::new(),
            is_check_scheduled: false,
        }
    }

    /// Forgets the sessions that have ended, and returns the ID for another one.
    fn next_session_id(&mut self) -> Id {
        self.sessions.retain(|_, session| session.is_open());
        Id::random(&mut self.random)
    }

    /// Opens a session and offers it to the agent of its node.
    fn open(
        &mut self,
        id: Id,
        node: NodeId,
        first: Input,
        inputs: BoxStream<'static, ExecInput>,
        ctx: &mut Context<Self>,
    ) -> ExecClient {
        let (session, client) = ExecSession::open(id.clone(), node, first, inputs);
        if let Some(agent) = self.agents.get(&session.node) {
            offer(agent, &id, &session);
        }

        self.sessions.insert(id, session);
        self.schedule_check(ctx);
        client
    }

    fn schedule_check(&mut self, ctx: &mut Context<Self>) {
        if self.sessions.is_empty() || mem::replace(&mut self.is_check_scheduled, true) {
            return;
        }
        ctx.run_later(CHECK_INTERVAL, |broker, ctx| {
            broker.is_check_scheduled = false;
            let view = broker.store.view();
            for session in broker.sessions.values() {
                let check =
                    if session.has_command { logic::check_session } else { logic::check_answer };
                if let Err(reason) = check(&view, &session.node, session.waited()) {
                    session.end(reason);
                }
            }
            broker.sessions.retain(|_, session| session.is_open());
            broker.schedule_check(ctx);
        });
    }
}

/// Offers a session to an agent. If its call is lost, its next call gets the offer.
fn offer(agent: &mpsc::Sender<ExecOffer>, id: &Id, session: &ExecSession) {
    agent.try_send(ExecOffer { session_id: id.to_string(), is_transfer: session.is_transfer }).ok();
}

impl Actor for ExecBroker {
    type Context = Context<Self>;
}

impl Handler<OpenExec> for ExecBroker {
    type Result = Result<ExecClient, Error>;

    fn handle(&mut self, asked: OpenExec, ctx: &mut Self::Context) -> Self::Result {
        let OpenExec { caller, start, inputs } = asked;
        let node = logic::node_of(&self.store.view(), &start)?;
        let id = self.next_session_id();
        if self.sessions.values().filter(|session| session.has_command).count() >= SESSIONS_MAX {
            return Err(Error::TooManySessions);
        }
        // Arguments may contain secrets.
        tracing::info!(
            exec_id = %id,
            task_id = start.task_id,
            node_id = %node,
            %caller,
            program = start.program(),
            terminal = start.terminal.is_some(),
            "exec session opened"
        );
        Ok(self.open(id, node, Input::Start(start), inputs, ctx))
    }
}

impl Handler<AskNode> for ExecBroker {
    type Result = Result<ExecClient, Error>;

    fn handle(&mut self, asked: AskNode, ctx: &mut Self::Context) -> Self::Result {
        let AskNode { node, question, inputs } = asked;
        logic::check_node(&self.store.view(), &node)?;
        let id = self.next_session_id();
        Ok(self.open(id, node, question, inputs, ctx))
    }
}

impl Handler<ListenForExecs> for ExecBroker {
    type Result = Result<mpsc::Receiver<ExecOffer>, Error>;

    fn handle(&mut self, asked: ListenForExecs, _: &mut Self::Context) -> Self::Result {
        let ListenForExecs(node) = asked;
        let (agent, offers) = mpsc::channel(SESSIONS_MAX + QUESTIONS_MAX);
        for (id, session) in &self.sessions {
            if session.node == node && session.waited().is_some() {
                offer(&agent, id, session);
            }
        }
        self.agents.insert(node, agent);
        if self.agents.len() > self.store.view().count(Kind::Node) {
            // Some nodes were removed from the cluster.
            self.agents.retain(|_, agent| !agent.is_closed());
        }
        Ok(offers)
    }
}

impl Handler<AttachAgent> for ExecBroker {
    type Result = Result<BoxStream<'static, ExecInput>, Error>;

    fn handle(&mut self, asked: AttachAgent, _: &mut Self::Context) -> Self::Result {
        let AttachAgent { node, session_id, outputs } = asked;
        let session = self.sessions.get_mut(&session_id).filter(|session| session.node == node);
        session.and_then(|session| session.attach(outputs)).ok_or(Error::UnknownSession)
    }
}
