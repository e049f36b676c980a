//! Access to the exec broker of this process: for the services of a manager, and for its own agent. The handle also
//! limits the open questions to nodes, and knows which transfers of volumes are active.

use std::sync::Arc;

use actors_state::store::View;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::{
    exec::QUESTIONS_MAX,
    id::{Id, NodeId},
    swarm::{ExecInput, ExecOffer, ExecOutput, exec_input::Input, exec_output::Output},
};
use tokio::sync::Semaphore;

use super::{
    AskNode, AttachAgent, Error, ExecBroker, HoldLease, ListenForExecs, OpenExec, STALL_TIMEOUT,
    lease::Leases, logic::check_node,
};
use crate::LeaderHandle;

/// Connects this process to its exec broker.
pub type ExecBrokerHandle = LeaderHandle<ExecBroker, SharedQuestions>;

/// What the callers of the broker share.
#[derive(Clone)]
pub struct SharedQuestions {
    /// One permit for each open question to a node. Further ones wait for their turn.
    pub(super) permits: Arc<Semaphore>,
    pub(super) leases: Leases,
}

impl Default for SharedQuestions {
    /// Begins without transfers, and with a permit for each question that the leader may have open at once.
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(QUESTIONS_MAX)), leases: Leases::default() }
    }
}

impl ExecBrokerHandle {
    /// Registers a move or an export of volumes, which counts as active until the returned lease is dropped. Returns
    /// `None` if too many transfers are open, or if the ID is in use.
    pub fn lease(&self, id: String) -> Option<HoldLease> {
        HoldLease::new(&self.shared.leases, id)
    }

    /// Returns another handle on the lease with this ID, if the lease is open in this process.
    pub fn share_lease(&self, id: &str) -> Option<HoldLease> {
        HoldLease::share(&self.shared.leases, id)
    }

    /// Ends the lease with this ID, whatever handles it has.
    pub fn end_lease(&self, id: &str) {
        drop(self.share_lease(id));
    }

    /// Whether the move or export of volumes with this ID is open in this process and makes progress.
    /// Otherwise it counts as abandoned, and the leader lets the tasks of its volumes start again.
    pub fn has_lease(&self, id: &str) -> bool {
        let leases = self.shared.leases.borrow();
        leases.get(id).is_some_and(|renewed_at| renewed_at.elapsed() < STALL_TIMEOUT)
    }

    /// Runs the command that the first of `inputs` names. The returned stream ends with the result
    /// of the command, or with an error. Dropping it kills the command.
    pub async fn run(
        &self,
        caller: NodeId,
        mut inputs: BoxStream<'static, ExecInput>,
    ) -> Result<BoxStream<'static, Result<ExecOutput, Error>>, Error> {
        let Some(Input::Start(start)) = inputs.next().await.and_then(|first| first.input) else {
            return Err(Error::NoCommand);
        };
        Ok(self
            .send(OpenExec { caller, start, inputs })
            .await
            .ok_or(Error::Stopped)??
            .into_stream())
    }

    /// Opens a session that begins with a question of the leader, followed by `inputs`. Returns the node's messages.
    pub(crate) async fn open_question(
        &self,
        view: &View,
        node: &NodeId,
        question: Input,
        inputs: BoxStream<'static, ExecInput>,
    ) -> Result<BoxStream<'static, Result<ExecOutput, Error>>, Error> {
        check_node(view, node)?;
        let permit = self.shared.permits.clone().acquire_owned().await;

        // The end of the inputs would end the session before the node has answered.
        let inputs = inputs.chain(stream::pending()).boxed();
        let reply = self.send(AskNode { node: node.clone(), question, inputs }).await;
        let client = reply.ok_or(Error::Stopped)??;

        let messages = client.into_stream().inspect(move |_| {
            // The stream owns the permit, so the question counts until the stream is dropped.
            let _permit = &permit;
        });
        Ok(messages.boxed())
    }

    /// Tells the agent of `node` which sessions wait for it. The stream ends with an error when the
    /// broker stops or the node opens another one.
    pub async fn listen(
        &self,
        node: NodeId,
    ) -> Result<BoxStream<'static, Result<ExecOffer, Error>>, Error> {
        let mut offers = self.send(ListenForExecs(node)).await.ok_or(Error::Stopped)??;
        let offers = stream::poll_fn(move |context| offers.poll_recv(context));
        Ok(offers.map(Ok).chain(stream::iter([Err(Error::Stopped)])).boxed())
    }

    /// Connects the agent of `node` to the session that the first of `outputs` names. Returns the
    /// messages of the client, which end with the session.
    pub async fn attach_agent(
        &self,
        node: NodeId,
        mut outputs: BoxStream<'static, ExecOutput>,
    ) -> Result<BoxStream<'static, ExecInput>, Error> {
        let Some(Output::SessionId(id)) = outputs.next().await.and_then(|first| first.output)
        else {
            return Err(Error::UnknownSession);
        };
        self.send(AttachAgent { node, session_id: Id::from(id.as_str()), outputs })
            .await
            .ok_or(Error::Stopped)?
    }
}
