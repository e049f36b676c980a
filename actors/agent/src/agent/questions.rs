//! Answers the questions of the leader about this node's local volumes, containers, usage, proxy and health. A "question" can also ask
//! the node to remove, send or receive a volume. A question travels like a command for a task, in an *exec session*
//! of its own. "Session" here means that one call, and not the agent's registration with the dispatcher.

use std::pin::pin;

use futures_util::StreamExt;
use protocol::swarm::{
    ArchivePart, ExecInput, ExecOutput, NodeObjects, NodeVitals, ProxyStatus, exec_input::Input,
    exec_output::Output,
};
use tokio::sync::mpsc;

use super::{
    exec::MESSAGES_MAX,
    logs::TaskControllers,
    traits::{ManagerStream, NodeFacilities, NodeStorage, StorageError, TransferOutput},
    usage::SharedUsage,
};

/// The parts of a node that know the answers.
#[derive(Clone, Copy)]
pub(super) struct QuestionedNode<'n> {
    pub(super) facilities: &'n NodeFacilities,
    pub(super) tasks: &'n TaskControllers,
    pub(super) usage: &'n SharedUsage,
}

/// Answers a question, and then waits until the manager ends the session, so that the whole answer
/// arrives. If the session ends earlier, the work on the answer is cancelled.
pub(super) async fn serve_question(
    question: Input,
    inputs: ManagerStream<ExecInput>,
    output: &mpsc::Sender<ExecOutput>,
    node: QuestionedNode<'_>,
) {
    // Only the nodes of tests have no storage. They answer no questions.
    let Some(storage) = node.facilities.storage.as_deref() else { return };

    let (archive_sender, archive) = mpsc::channel(MESSAGES_MAX);
    let mut session_end = pin!(pass_archive(inputs, archive_sender));
    tokio::select! {
        biased;
        () = &mut session_end => {}
        () = answer(question, archive, storage, node, output) => session_end.await,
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
    node: QuestionedNode<'_>,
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
        Input::FindObjects(wanted) => send_objects(wanted, storage, node.tasks, output).await,
        Input::MarkCopy(request) => storage.mark_copy(request).await,
        Input::RemoveVolume(request) => storage.remove_local(request).await,
        Input::Transfer(request) => {
            storage.transfer(request, archive, TransferOutput::new(output.clone())).await
        }
        Input::GetUsage(request) => {
            let parts = node.usage.borrow().report(&request.service_id);
            for part in parts {
                output.send(Output::Usage(part).into()).await.ok();
            }
            Ok(())
        }
        Input::GetProxy(_) => {
            output.send(Output::Proxy(proxy_status(node.facilities)).into()).await.ok();
            Ok(())
        }
        Input::GetVitals(_) => {
            output.send(Output::Vitals(vitals(node.facilities).await).into()).await.ok();
            Ok(())
        }
        Input::DiscardLogs(request) => match &node.facilities.logs {
            Some(archive) => archive.discard(request).await.map_err(StorageError),
            None => Ok(()),
        },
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

fn proxy_status(facilities: &NodeFacilities) -> ProxyStatus {
    let mut status = facilities.proxy.status.borrow().clone();

    // The counters of routes are only for the metrics of this node.
    status.routes.clear();
    status
}

async fn vitals(facilities: &NodeFacilities) -> Box<NodeVitals> {
    let measured = match &facilities.vitals {
        Some(signs) => signs.read().await,
        None => NodeVitals::default(),
    };
    Box::new(NodeVitals { proxy: Some(proxy_status(facilities)), ..measured })
}

/// Sends those of the wanted objects that this node has. A task counts while the agent has it, and after a failed removal
/// while the engine has its container.
async fn send_objects(
    wanted: NodeObjects,
    storage: &dyn NodeStorage,
    tasks: &TaskControllers,
    output: &mpsc::Sender<ExecOutput>,
) -> Result<(), StorageError> {
    let mut task_ids = wanted.task_ids.clone();
    task_ids.retain(|id| tasks.controller(&id.as_str().into()).is_some());

    let mut found = storage.find_in_engine(wanted).await?;
    found.task_ids.extend(task_ids);
    output.send(Output::Objects(found).into()).await.ok();
    Ok(())
}
