//! One exec session. The requests of each call are the responses of the other, so the leader has no
//! buffer of its own, and each side reads at the pace of the other.

use std::time::Duration;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::{
    id::{Id, NodeId},
    swarm::{
        ExecInput, ExecOutput, exec_input::Input, exec_output::Output, exec_start::Operation,
        volume_transfer::Action,
    },
};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::Error;

type AgentOutputs = BoxStream<'static, ExecOutput>;

/// The broker's side of a session. Dropping it ends the session.
pub(super) struct ExecSession {
    pub(super) node: NodeId,
    /// Whether it runs a command, and is no question of the leader.
    pub(super) has_command: bool,
    /// Whether it carries a volume or files.
    pub(super) is_transfer: bool,
    opened: Instant,
    /// Until the agent attaches: the messages of the client, and the way to the client.
    unattached: Option<(BoxStream<'static, ExecInput>, oneshot::Sender<AgentOutputs>)>,
    /// Ends the messages for the agent when it is dropped, even if the client reads nothing.
    _attached: Option<oneshot::Sender<()>>,
    /// Why the broker has ended the session. Only the client's side has a receiver.
    reason: watch::Sender<Option<Error>>,
}

/// The client's side of a session. Dropping it ends the session.
pub(super) struct ExecClient {
    /// The ID for the log, which only names sessions with a command.
    id: Option<Id>,
    outputs: AgentOutputs,
    reason: watch::Receiver<Option<Error>>,
    /// How the session has ended, for the log.
    outcome: String,
}

/// Whether the session that begins with a message carries a volume or files, and so gets a connection of its own.
fn is_transfer(first: &Input) -> bool {
    if let Input::Start(start) = first {
        return matches!(start.operation, Some(Operation::ReadPath(_) | Operation::WritePath(_)));
    }

    let Input::Transfer(transfer) = first else { return false };
    let only_measures = matches!(transfer.action(), Action::Measure | Action::MeasureSpace);
    transfer.snapshot.is_some() || !only_measures
}

impl ExecSession {
    /// Opens a session that waits for the agent of `node`.
    pub(super) fn open(
        id: Id,
        node: NodeId,
        first: Input,
        inputs: BoxStream<'static, ExecInput>,
    ) -> (Self, ExecClient) {
        let is_transfer = is_transfer(&first);
        let has_command = matches!(first, Input::Start(_));
        let id = has_command.then_some(id);
        let inputs = stream::iter([ExecInput::from(first)]).chain(inputs).boxed();
        let (attach, attached) = oneshot::channel::<AgentOutputs>();
        let outputs = stream::once(attached).flat_map(stream::iter).flatten().boxed();
        let (reason, ended) = watch::channel(None);
        let client = ExecClient { id, outputs, reason: ended, outcome: "client left".to_owned() };
        let unattached = Some((inputs, attach));
        let opened = Instant::now();
        (
            Self { node, has_command, is_transfer, opened, unattached, _attached: None, reason },
            client,
        )
    }

    pub(super) fn is_open(&self) -> bool {
        !self.reason.is_closed() && self.reason.borrow().is_none()
    }

    /// How long the session has waited for its agent; `None` if it does not wait.
    pub(super) fn waited(&self) -> Option<Duration> {
        (self.unattached.is_some() && self.is_open()).then(|| self.opened.elapsed())
    }

    /// Ends the session, unless it has ended.
    pub(super) fn end(&self, reason: Error) {
        if self.is_open() {
            self.reason.send_replace(Some(reason));
        }
    }

    /// Connects the agent, if the session waits for it. The returned messages end with the session.
    pub(super) fn attach(
        &mut self,
        outputs: AgentOutputs,
    ) -> Option<BoxStream<'static, ExecInput>> {
        self.waited()?;
        let (inputs, client) = self.unattached.take()?;
        client.send(outputs).ok()?;
        let (reason, (present, dropped)) = (self.reason.clone(), oneshot::channel());
        self._attached = Some(present);
        let ended = async move {
            tokio::select! {
                biased;
                () = reason.closed() => {}
                _ = dropped => {}
            }
        };
        Some(inputs.take_until(ended).boxed())
    }
}

impl Drop for ExecSession {
    fn drop(&mut self) {
        self.end(Error::Stopped);
    }
}

impl ExecClient {
    /// Returns the messages of the agent. The last item is the result of the command, or an error.
    pub(super) fn into_stream(self) -> BoxStream<'static, Result<ExecOutput, Error>> {
        let next = |client: Option<Self>| async move {
            let mut client = client?;
            let next = client.next().await;
            client.outcome = match next.as_ref().map(|message| &message.output) {
                Ok(Some(Output::ExitCode(code))) => format!("exit code {code}"),
                Ok(Some(Output::Failure(_))) => "failed on the node".to_owned(),
                Err(error) => error.to_string(),
                Ok(_) => return Some((next, Some(client))),
            };
            Some((next, None))
        };
        stream::unfold(Some(self), next).boxed()
    }

    async fn next(&mut self) -> Result<ExecOutput, Error> {
        let Self { reason, outputs, .. } = self;
        let ended = async {
            let reason = reason.wait_for(Option::is_some).await;
            reason.ok().and_then(|reason| reason.clone()).unwrap_or(Error::Stopped)
        };
        tokio::select! {
            biased;
            reason = ended => Err(reason),
            output = outputs.next() => output.ok_or(Error::AgentLost),
        }
    }
}

impl Drop for ExecClient {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            tracing::info!(exec_id = %id, outcome = self.outcome, "exec session ended");
        }
    }
}
