//! Answers the questions of the leader about this node's local volumes, usage and proxy. Each
//! question has an exec session of its own.

use std::pin::pin;

use futures_util::StreamExt;
use protocol::swarm::{ArchivePart, ExecInput, ExecOutput, exec_input::Input, exec_output::Output};
use tokio::sync::mpsc;

use super::{
    exec::MESSAGES_MAX,
    traits::{ManagerStream, NodeFacilities, NodeStorage, ProxyChannels, StorageError},
    usage::SharedUsage,
};

/// Answers a question, and keeps the session open until the manager has the answer and ends it. An
/// earlier end cancels the work.
pub(super) async fn serve_question(
    question: Input,
    inputs: ManagerStream<ExecInput>,
    output: &mpsc::Sender<ExecOutput>,
    node: &NodeFacilities,
    usage: &SharedUsage,
) {
    let Some(storage) = node.storage.as_deref() else { return };

    let (archive_sender, archive) = mpsc::channel(MESSAGES_MAX);
    let mut session_end = pin!(pass_archive(inputs, archive_sender));
    tokio::select! {
        biased;
        () = &mut session_end => {}
        () = answer(question, archive, storage, usage, &node.proxy, output) => session_end.await,
    }
}

/// Passes on the archive of a volume that this node receives. Returns when the session ends.
async fn pass_archive(mut inputs: ManagerStream<ExecInput>, archive: mpsc::Sender<ArchivePart>) {
    while let Some(Ok(message)) = inputs.next().await {
        if let Some(Input::Archive(part)) = message.input {
            archive.send(part).await.ok();
        }
    }
}

/// Sends the parts of an answer, and then a last message that tells the leader whether it is
/// complete.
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
        Input::RemoveVolume(request) => storage.remove_local(request).await,
        Input::Transfer(request) => storage.transfer(request, archive, output.clone()).await,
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
