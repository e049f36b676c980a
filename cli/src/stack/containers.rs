//! Finds the containers of a project, and has their nodes operate on them.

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
    io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;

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
    exchange(client, request_for(task, operation), io::empty(), &mut output).await?;
    Ok(output)
}

/// Writes the archive of a path in a container to `archive`, which must not stall: the container is locked meanwhile.
pub(super) async fn read_files(
    client: &Client,
    task: &Task,
    path: String,
    archive: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    exchange(client, request_for(task, Operation::ReadPath(path)), io::empty(), archive).await
}

/// Unpacks an archive in a folder of a container. Its files get the user of the container if `gives_files_to_user`.
/// The archive must not stall, because the container is locked meanwhile.
pub(super) async fn write_files(
    client: &Client,
    task: &Task,
    folder: String,
    archive: impl AsyncRead + Unpin,
    gives_files_to_user: bool,
) -> Result<(), Error> {
    let start =
        ExecStart { gives_files_to_user, ..request_for(task, Operation::WritePath(folder)) };

    exchange(client, start, archive, io::sink()).await
}

fn request_for(task: &Task, operation: Operation) -> ExecStart {
    ExecStart { task_id: task.id.clone(), operation: Some(operation), ..Default::default() }
}

async fn exchange(
    client: &Client,
    start: ExecStart,
    mut input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    let task_id = start.task_id.clone();

    let (sender, requests) = mpsc::channel::<ExecInput>(QUEUED_PARTS_MAX);
    sender.try_send(Input::Start(start).into()).expect("a new channel has room");
    let mut answers = ExecClient::new(client.channel.clone())
        .run(ReceiverStream::new(requests))
        .await?
        .into_inner();

    let mut has_input = true;
    while let Some(answer) = answers.message().await? {
        match answer.output {
            Some(Output::Credits(count)) if has_input => {
                has_input = send_parts(&mut input, count, &sender).await?
            }
            Some(Output::Stdout(data)) => output.write_all(&data).await?,
            Some(Output::ExitCode(0)) => return Ok(()),
            Some(Output::Failure(reason)) => return Err(Error::Failed(reason)),
            Some(_) | None => {}
        }
    }
    Err(Error::Failed(format!("the node of task {task_id} has not finished: try again")))
}

/// Sends at most `count` parts. Returns whether more follow.
async fn send_parts(
    input: &mut (impl AsyncRead + Unpin),
    count: u32,
    sender: &mpsc::Sender<ExecInput>,
) -> io::Result<bool> {
    for _ in 0..count {
        let mut part = Vec::with_capacity(DATA_BYTES_MAX);
        let bytes = input.take(DATA_BYTES_MAX as u64).read_buf(&mut part).await?;

        // If the call has ended, its answers say why.
        if sender.send(Input::Stdin(part.into()).into()).await.is_err() || bytes == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
