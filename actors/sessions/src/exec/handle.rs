//! Access to the exec broker of this process: for the services of a manager, and for its own agent.

use std::sync::Arc;

use actix::{Handler, Message};
use actors_runtime::supervision::Address;
use arc_swap::ArcSwapOption;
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

use super::{AttachAgent, Error, ExecBroker, ListenForExecs, OpenExec};

/// Connects this process to its exec broker, which runs only while this manager leads. Clones share
/// one state. Any thread may call it.
#[derive(Clone)]
pub struct ExecBrokerHandle {
    broker: Arc<ArcSwapOption<Address<ExecBroker>>>,
    /// One permit for each open question to a node. Further ones wait for their turn.
    pub(super) questions: Arc<Semaphore>,
}

impl Default for ExecBrokerHandle {
    fn default() -> Self {
        Self { broker: Arc::default(), questions: Arc::new(Semaphore::new(QUESTIONS_MAX)) }
    }
}

impl ExecBrokerHandle {
    /// Makes an exec broker available that has started.
    pub fn attach(&self, broker: Address<ExecBroker>) {
        self.broker.store(Some(Arc::new(broker)));
    }

    /// Removes the exec broker, which is about to stop.
    pub fn detach(&self) {
        self.broker.store(None);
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
        Ok(self.ask(OpenExec { caller, start, inputs }).await?.into_stream())
    }

    /// Tells the agent of `node` which sessions wait for it. The stream ends with an error when the
    /// broker stops or the node opens another one.
    pub async fn listen(
        &self,
        node: NodeId,
    ) -> Result<BoxStream<'static, Result<ExecOffer, Error>>, Error> {
        let mut offers = self.ask(ListenForExecs(node)).await?;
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
        self.ask(AttachAgent { node, session_id: Id::from(id.as_str()), outputs }).await
    }

    pub(super) async fn ask<M, T>(&self, message: M) -> Result<T, Error>
    where
        ExecBroker: Handler<M>,
        M: Message<Result = Result<T, Error>> + Send + 'static,
        T: Send + 'static,
    {
        let broker = self.broker.load_full().ok_or(Error::Stopped)?;
        broker.send(message).await.unwrap_or(Err(Error::Stopped))
    }
}
