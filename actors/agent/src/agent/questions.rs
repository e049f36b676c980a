//! Answers the questions of the leader about this node's local volumes, usage and proxy. A "question" can also ask
//! the node to remove, send or receive a volume. A question travels like a command for a task, in an *exec session*
//! of its own. "Session" here means that one call, and not the agent's registration with the dispatcher.

use std::pin::pin;

use futures_util::StreamExt;
use protocol::swarm::{ArchivePart, ExecInput, ExecOutput, exec_input::Input, exec_output::Output};
use tokio::sync::mpsc;

use super::{
    exec::MESSAGES_MAX,
    traits::{
        ManagerStream, NodeFacilities, NodeStorage, ProxyChannels, StorageError, TransferOutput,
    },
    usage::SharedUsage,
};

/// Answers a question, and then waits until the manager ends the session, so that the whole answer
/// arrives. If the session ends earlier, the work on the answer is cancelled.
pub(super) async fn serve_question(
    question: Input,
    inputs: ManagerStream<ExecInput>,
    output: &mpsc::Sender<ExecOutput>,
    node: &NodeFacilities,
    usage: &SharedUsage,
) {
    // Only the nodes of tests have no storage. They answer no questions.
    let Some(storage) = node.storage.as_deref() else { return };

    let (archive_sender, archive) = mpsc::channel(MESSAGES_MAX);
    let mut session_end = pin!(pass_archive(inputs, archive_sender));
    tokio::select! {
        biased;
        () = &mut session_end => {}
        () = answer(question, archive, storage, usage, &node.proxy, output) => session_end.await,
    }
}

/// Forwards the parts of an incoming volume archive from the session to `archive`. Returns only
/// when the session ends, so the caller also uses this function to wait for that end.
async fn pass_archive(mut inputs: ManagerStream<ExecInput>, archive: mpsc::Sender<ArchivePart>) {
    while let Some(Ok(message)) = inputs.next().await {
        if let Some(Input::Archive(part)) = message.input {
            archive.send(part).await.ok();
        }
    }
}

/// Sends the answer to a question in parts. Like every exec session, the answer ends with exit code 0 or with
/// a failure, so that the leader can tell a complete answer from an interrupted one.
async fn answer(
    question: Input,
    archive: mpsc::Receiver<ArchivePart>,
    storage: &dyn NodeStorage,
    usage: &SharedUsage,
    proxy: &ProxyChannels,
    output: &mpsc::Sender<ExecOutput>,
) {
    let result = match question {
        Input::ListVolumes(request) => {
            let (volumes, result) = storage.list_local(request).await;
            for volume in volumes {
                output.send(Output::Volume(volume).into()).await.ok();
            }
            result
        }
        Input::CompareFolder(request) => match storage.compare_folder(request, archive).await {
            Ok(comparison) => {
                output.send(Output::Folder(comparison).into()).await.ok();
                Ok(())
            }
            Err(error) => Err(error),
        },
        Input::MarkCopy(request) => storage.mark_copy(request).await,
        Input::RemoveVolume(request) => storage.remove_local(request).await,
        Input::Transfer(request) => {
            storage.transfer(request, archive, TransferOutput::new(output.clone())).await
        }
        Input::GetUsage(request) => {
            let parts = usage.borrow().report(&request.service_id);
            for part in parts {
                output.send(Output::Usage(part).into()).await.ok();
            }
            Ok(())
        }
        Input::GetProxy(_) => {
            let mut status = proxy.status.borrow().clone();
            // The counters of routes are only for the metrics of this node.
            status.routes.clear();
            output.send(Output::Proxy(status).into()).await.ok();
            Ok(())
        }
        Input::Start(_)
        | Input::Stdin(_)
        | Input::Resize(_)
        | Input::Signal(_)
        | Input::Archive(_) => {
            Err(StorageError("the session does not begin with a question".to_owned()))
        }
    };

    let last = match result {
        Ok(()) => Output::ExitCode(0),
        Err(StorageError(reason)) => Output::Failure(reason),
    };
    output.send(last.into()).await.ok();
}
