//! Runs the commands that a manager asks for in this node's tasks, and
//! answers its questions about local volumes, usage and the proxy.

use std::{
    future::{pending, ready},
    mem,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use protocol::{
    exec::{DATA_BYTES_MAX, QUESTIONS_MAX, SESSIONS_MAX},
    swarm::{
        ExecInput, ExecOffer, ExecOutput, ExecSignal, ExecStart, exec_input::Input,
        exec_output::Output,
    },
};
use tokio::{
    sync::{
        mpsc::{self, error::TrySendError},
        oneshot,
    },
    time::sleep,
};

use super::{
    logs::TaskControllers,
    questions::{QuestionedNode, serve_question},
    traits::{ExecControl, ExecStreams, ExecutorError, Manager, ManagerStream, NodeFacilities},
    usage::SharedUsage,
};

/// How many messages of standard input can wait for a command. The client sends no more, so that
/// signals and the end of its call never wait behind input that the command does not read.
const CREDITS: u32 = 64;

/// How many credits return in one message. A message for each would cost as much as the input itself.
const CREDITS_PER_MESSAGE: u32 = 16;

/// How many messages of output, and how many signals and sizes, can wait.
pub(super) const MESSAGES_MAX: usize = 4;

/// The delay before a manager that has failed to send offers is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves the exec sessions that a manager offers before `session_end`, and returns after the last one. When this
/// future is dropped, the commands are killed.
pub(super) async fn follow_execs(
    manager: Arc<dyn Manager>,
    tasks: TaskControllers,
    node: NodeFacilities,
    usage: SharedUsage,
    session_end: oneshot::Receiver<()>,
) {
    let serve = |offer| serve(offer, &*manager, &tasks, &node, &usage);
    let accepted = offers(&*manager).take_until(session_end);
    accepted.for_each_concurrent(SESSIONS_MAX + QUESTIONS_MAX, serve).await;
}

/// Returns the offers of a manager, across interruptions. They end if it has no exec.
fn offers(manager: &dyn Manager) -> impl Stream<Item = ExecOffer> {
    stream::unfold(manager.listen_execs(), move |mut offers| async move {
        loop {
            match offers.next().await? {
                Ok(offer) => return Some((offer, offers)),
                Err(error) => tracing::debug!(%error, "exec offers interrupted, retrying"),
            }
            sleep(RETRY_DELAY).await;
            offers = manager.listen_execs();
        }
    })
}

/// Serves one session. The manager names the command only after it has accepted this call, so a
/// repeated offer does not run it twice.
async fn serve(
    offer: ExecOffer,
    manager: &dyn Manager,
    tasks: &TaskControllers,
    node: &NodeFacilities,
    usage: &SharedUsage,
) {
    let (output, outputs) = mpsc::channel::<ExecOutput>(MESSAGES_MAX);
    for first in [Output::SessionId(offer.session_id), Output::Credits(CREDITS)] {
        output.try_send(first.into()).expect("a new channel has room");
    }

    let mut inputs = if offer.is_transfer {
        manager.attach_transfer(outputs)
    } else {
        manager.attach_exec(outputs)
    };
    let Some(Ok(ExecInput { input: Some(first) })) = inputs.next().await else { return };
    // Any first message other than the start of a command is a question about this node.
    if let Input::Start(start) = first {
        serve_command(start, inputs, &output, tasks).await;
    } else {
        serve_question(first, inputs, &output, QuestionedNode { facilities: node, tasks, usage })
            .await;
    }
}

/// Runs a command in a task and sends its result. The command is killed if its exec session, the client's
/// call for this one command, ends first.
async fn serve_command(
    start: ExecStart,
    inputs: ManagerStream<ExecInput>,
    output: &mpsc::Sender<ExecOutput>,
    tasks: &TaskControllers,
) {
    let (stdin, waiting) = mpsc::channel(CREDITS as usize);
    let (control, controls) = mpsc::channel(MESSAGES_MAX);
    let stdin_stream = credited(waiting, output.clone()).boxed_local();
    let streams = ExecStreams { stdin: stdin_stream, controls, output: output.clone() };
    let mut running = match tasks.controller(&start.task_id.as_str().into()) {
        Some(controller) => controller.exec(start, streams),
        None => Box::pin(ready(Err(ExecutorError::not_running()))),
    };

    let mut passing = pin!(pass_inputs(inputs, stdin, control));
    let result = tokio::select! {
        biased;
        result = &mut running => result,
        () = &mut passing => {
            // The session has ended, and `pass_inputs` has closed the channel of the controls. The
            // controller then kills the command.
            running.await.ok();
            return;
        }
    };
    drop(running);

    let last = result.map_or_else(|error| Output::Failure(error.to_string()), Output::ExitCode);
    // The manager ends the call when the client has the result.
    tokio::select! {
        biased;
        () = &mut passing => {}
        _ = output.send(last.into()) => passing.await,
    }
}

/// Returns the standard input of a command. The client gets a credit back for each part that the command takes.
fn credited(
    waiting: mpsc::Receiver<Bytes>,
    output: mpsc::Sender<ExecOutput>,
) -> impl Stream<Item = Bytes> {
    stream::unfold((waiting, output, 0), |(mut waiting, output, mut owed_credits)| async move {
        // Input that is cut off has no end, because a command would take it for complete.
        let Some(data) = waiting.recv().await else { return pending().await };
        if data.is_empty() {
            return None;
        }

        owed_credits += 1;
        if owed_credits == CREDITS_PER_MESSAGE {
            output.send(Output::Credits(mem::take(&mut owed_credits)).into()).await.ok();
        }
        Some((data, (waiting, output, owed_credits)))
    })
}

/// Passes on the messages of the client until they end, or exceed its credits.
async fn pass_inputs(
    mut inputs: ManagerStream<ExecInput>,
    stdin: mpsc::Sender<Bytes>,
    controls: mpsc::Sender<ExecControl>,
) {
    while let Some(Ok(message)) = inputs.next().await {
        let control = match message.input {
            Some(Input::Stdin(data)) => {
                let is_too_large = data.len() > DATA_BYTES_MAX;
                if is_too_large || matches!(stdin.try_send(data), Err(TrySendError::Full(_))) {
                    tracing::debug!("exec input exceeds its credits, session ended");
                    return;
                }
                continue;
            }
            Some(Input::Resize(size)) => ExecControl::Resize(size),
            Some(Input::Signal(number)) => match ExecSignal::try_from(number) {
                Ok(ExecSignal::Unknown) | Err(_) => continue,
                Ok(_) => ExecControl::Signal(number),
            },
            Some(
                Input::Start(_)
                | Input::ListVolumes(_)
                | Input::RemoveVolume(_)
                | Input::GetUsage(_)
                | Input::GetProxy(_)
                | Input::GetVitals(_)
                | Input::DiscardLogs(_)
                | Input::MarkCopy(_)
                | Input::CompareFolder(_)
                | Input::FindObjects(_)
                | Input::Transfer(_)
                | Input::Archive(_),
            )
            | None => {
                continue;
            }
        };
        controls.send(control).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// Passes messages of a client that stays to a command that reads no input. Returns whether the
    /// session continues, and the first control.
    fn pass(inputs: Vec<Input>) -> (bool, Option<ExecControl>) {
        let inputs = stream::iter(inputs).map(|input| Ok(input.into())).chain(stream::pending());
        let (stdin, _unread) = mpsc::channel(CREDITS as usize);
        let (control, mut controls) = mpsc::channel(MESSAGES_MAX);
        let ended = pass_inputs(inputs.boxed_local(), stdin, control).now_or_never();
        (ended.is_none(), controls.try_recv().ok())
    }

    #[test]
    fn input_of_a_lost_client_has_no_end() {
        let (_, waiting) = mpsc::channel(1);
        let mut stdin = pin!(credited(waiting, mpsc::channel(1).0));
        assert_eq!(stdin.next().now_or_never(), None);
    }

    #[test]
    fn credits_return_in_batches() {
        let (parts, waiting) = mpsc::channel(CREDITS as usize);
        let (output, mut outputs) = mpsc::channel(MESSAGES_MAX);
        let mut stdin = pin!(credited(waiting, output));

        for _ in 0..=CREDITS_PER_MESSAGE {
            parts.try_send(Bytes::from("part")).unwrap();
            assert!(stdin.next().now_or_never().is_some());
        }

        assert_eq!(outputs.try_recv(), Ok(Output::Credits(CREDITS_PER_MESSAGE).into()));
        assert!(outputs.is_empty());
    }

    #[test]
    fn signals_pass_unread_input_within_the_credits() {
        let inputs = |count: u32, bytes: usize| {
            let mut inputs = vec![Input::Stdin(vec![0; bytes].into()); count as usize];
            inputs.extend([9, 0, 15].map(Input::Signal));
            inputs
        };
        assert_eq!(pass(inputs(CREDITS, DATA_BYTES_MAX)), (true, Some(ExecControl::Signal(15))));
        assert_eq!(pass(inputs(CREDITS + 1, 1)), (false, None));
        assert_eq!(pass(inputs(1, DATA_BYTES_MAX + 1)), (false, None));
    }
}
