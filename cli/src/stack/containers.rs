//! Finds the containers of a project, and has their nodes operate on them.

use futures_util::{Stream, StreamExt, stream};
use prost::bytes::Bytes;
use protocol::{
    exec::DATA_BYTES_MAX,
    swarm::{
        ExecInput, ExecStart, exec_client::ExecClient, exec_input::Input, exec_output::Output,
        exec_start::Operation,
    },
    wire::{Service, Task, TaskState},
};
use swarm_client::{
    Client, Error,
    object::{node::check_operations, task::state},
};
use tokio::{
    io::{self, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::objects;

/// How many parts of the input can wait for the connection, which sends them together.
const QUEUED_PARTS_MAX: usize = 16;

/// Returns the tasks of some services that have started and not ended, in the order of their slots.
pub(super) async fn started_tasks(
    client: &mut Client,
    services: &[Service],
) -> Result<Vec<Task>, Error> {
    let mut tasks = objects::tasks(client, services).await?;
    tasks.retain(|task| matches!(state(task), TaskState::Starting | TaskState::Running));
    tasks.sort_by_key(|task| task.slot);
    Ok(tasks)
}

/// Fails if a manager or the node of one of these tasks cannot operate on containers.
pub(super) async fn check_nodes(client: &mut Client, tasks: &[Task]) -> Result<(), Error> {
    let nodes = client.all_nodes().await?;
    check_operations(&nodes, &Vec::from_iter(tasks)).map_err(Error::Failed)
}

/// Runs an operation that has no input, and returns its short output.
pub(super) async fn operate(
    client: &Client,
    task: &Task,
    operation: Operation,
) -> Result<Vec<u8>, Error> {
    let mut output = Vec::new();
    exchange(client.channel.clone(), request_for(task, operation), stream::empty(), &mut output)
        .await?;
    Ok(output)
}

/// Writes the archive of a path in a container to `archive`, which must not stall: the container is locked meanwhile.
pub(super) async fn read_files(
    client: &Client,
    task: &Task,
    path: String,
    archive: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    let start = request_for(task, Operation::ReadPath(path));

    exchange(client.transfer_channel().await?, start, stream::empty(), archive).await
}

/// Unpacks an archive in a folder of a container. Its files get the user of the container if `gives_files_to_user`.
/// The archive must not stall, because the container is locked meanwhile.
pub(super) async fn write_files(
    client: &Client,
    task: &Task,
    folder: String,
    archive: impl Stream<Item = Bytes> + Unpin,
    gives_files_to_user: bool,
) -> Result<(), Error> {
    let start =
        ExecStart { gives_files_to_user, ..request_for(task, Operation::WritePath(folder)) };

    exchange(client.transfer_channel().await?, start, archive, io::sink()).await
}

fn request_for(task: &Task, operation: Operation) -> ExecStart {
    ExecStart { task_id: task.id.clone(), operation: Some(operation), ..Default::default() }
}

async fn exchange(
    channel: Channel,
    start: ExecStart,
    input: impl Stream<Item = Bytes> + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    let task_id = start.task_id.clone();

    let (sender, requests) = mpsc::channel::<ExecInput>(QUEUED_PARTS_MAX);
    sender.try_send(Input::Start(start).into()).expect("a new channel has room");
    let mut answers =
        ExecClient::new(channel).run(ReceiverStream::new(requests)).await?.into_inner();

    let mut parts = input.flat_map(|data| stream::iter(divide(&data)));
    let mut has_input = true;
    while let Some(answer) = answers.message().await? {
        match answer.output {
            Some(Output::Credits(count)) if has_input => {
                has_input = send_parts(&mut parts, count, &sender).await;
            }
            Some(Output::Stdout(data)) => output.write_all(&data).await?,
            Some(Output::ExitCode(0)) => return Ok(()),
            Some(Output::Failure(reason)) => return Err(Error::Failed(reason)),
            Some(_) | None => {}
        }
    }
    Err(Error::Failed(format!("the node of task {task_id} has not finished: try again")))
}

/// Divides data into parts that each fit a message.
fn divide(data: &Bytes) -> Vec<Bytes> {
    data.chunks(DATA_BYTES_MAX).map(|part| data.slice_ref(part)).collect()
}

/// Sends at most `count` parts, of which an empty one marks the end. Returns whether more follow.
async fn send_parts(
    parts: &mut (impl Stream<Item = Bytes> + Unpin),
    count: u32,
    sender: &mpsc::Sender<ExecInput>,
) -> bool {
    for _ in 0..count {
        let part = parts.next().await.unwrap_or_default();
        let is_end = part.is_empty();

        // If the call has ended, its answers say why.
        if sender.send(Input::Stdin(part).into()).await.is_err() || is_end {
            return false;
        }
    }
    true
}
