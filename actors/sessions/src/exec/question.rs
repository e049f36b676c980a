//! A question of the leader to a node. It travels like a command for a task, in an *exec session*
//! that begins with the question. "Session" here means that one call, and not the agent's registration with
//! the dispatcher.

use actors_state::store::View;
use futures_util::{
    StreamExt, TryStreamExt,
    future::ready,
    stream::{self, BoxStream},
};
use protocol::{
    id::NodeId,
    swarm::{ExecInput, exec_input::Input, exec_output::Output},
};

use super::{
    AskNode, Error, ExecBrokerHandle,
    logic::{check_node, name},
};

/// Why a node has not answered a question, or not completely.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum QuestionError {
    /// The node has refused, or cannot be asked.
    #[error("node {0}: {1}")]
    Node(String, String),
    /// The broker has failed.
    #[error(transparent)]
    Broker(Error),
}

/// What the errors of a question say about its node.
struct AskedNode {
    name: String,
    /// The `docker` command that answers the question on a Docker engine.
    docker_command: &'static str,
}

impl AskedNode {
    /// Notes the name of a node for error messages. A Docker engine answers no questions, so its error suggests `docker
    /// stats` for usage, and otherwise `docker volume`.
    fn new(view: &View, node: &NodeId, question: &Input) -> Self {
        let docker_command =
            if matches!(question, Input::GetUsage(_)) { "stats" } else { "volume" };
        Self { name: name(view, node), docker_command }
    }

    /// Decides whether an error concerns only this node or the leader's exec broker. A caller that asks many
    /// nodes continues after the first kind, and gives up after the second.
    fn attribute(&self, error: Error) -> QuestionError {
        match reason(&error, self.docker_command) {
            Some(reason) => QuestionError::Node(self.name.clone(), reason),
            None => QuestionError::Broker(error),
        }
    }
}

impl ExecBrokerHandle {
    /// Passes the parts of the answer of a node to `add`, which can end it with a reason.
    pub(super) async fn ask_node(
        &self,
        view: &View,
        node: &NodeId,
        question: Input,
        mut add: impl FnMut(Output) -> Result<(), String>,
    ) -> Result<(), QuestionError> {
        let mut parts = self.open_question(view, node, question, stream::empty().boxed()).await?;
        while let Some(part) = parts.try_next().await? {
            add(part).map_err(|reason| QuestionError::Node(name(view, node), reason))?;
        }
        Ok(())
    }

    /// Sends a node a question and then `inputs`, and streams the parts of its answer. The stream
    /// ends without an error only if the answer is complete.
    pub async fn open_question(
        &self,
        view: &View,
        node: &NodeId,
        question: Input,
        inputs: BoxStream<'static, ExecInput>,
    ) -> Result<BoxStream<'static, Result<Output, QuestionError>>, QuestionError> {
        let asked = AskedNode::new(view, node, &question);
        check_node(view, node).map_err(|error| asked.attribute(error))?;
        let permit = self.shared.permits.clone().acquire_owned().await;

        // The end of the inputs would end the session before the node has answered.
        let inputs = inputs.chain(stream::pending()).boxed();
        let reply = self.send(AskNode { node: node.clone(), question, inputs }).await;
        let client =
            reply.unwrap_or(Err(Error::Stopped)).map_err(|error| asked.attribute(error))?;

        let node_name = asked.name.clone();
        let messages = client.into_stream().map_err(move |error| asked.attribute(error));
        let parts = messages.try_filter_map(move |message| {
            // The stream owns the permit, so the question counts until the stream is dropped.
            let _permit = &permit;
            ready(match message.output {
                Some(Output::Failure(reason)) => {
                    Err(QuestionError::Node(node_name.clone(), reason))
                }
                part => Ok(part),
            })
        });
        Ok(parts.boxed())
    }
}

/// Returns what an error of a session says about its node; `None` if it concerns the broker.
fn reason(error: &Error, docker_command: &str) -> Option<String> {
    let text = match error {
        Error::NodeDown(_) => "it is down",
        Error::EngineNode(_) => {
            &format!("it is a Docker engine, use `docker {docker_command}` there")
        }
        Error::NoAnswer(_) => {
            "it did not answer: it has no connection to the leader, or its swarmd is too old"
        }
        Error::AgentLost => "its connection was lost",
        Error::TooManySessions
        | Error::NoCommand
        | Error::NulCharacter
        | Error::CommandTooLarge(_)
        | Error::SwitchedOff
        | Error::UnknownTask(_)
        | Error::NotRunning(..)
        | Error::UnknownSession
        | Error::Stopped => return None,
    };
    Some(text.to_owned())
}
