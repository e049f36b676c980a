//! `volume export` and `volume import`.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use clap::Args;
use futures_util::{StreamExt, stream};
use prost::bytes::Bytes;
use protocol::{
    finding::FindingCode,
    local_volume::{ArchiveChecksum, PART_BYTES_MAX},
    swarm::{
        ArchivePart, ExportVolumeRequest, ImportVolumeRequest, volume_data_client::VolumeDataClient,
    },
};
use swarm_client::{Client, Error};
use tempfile::NamedTempFile;
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    binding::{call_error, node_id, print_change},
    compression,
    layout::ArchiveLayout,
};
use crate::text;

/// How many parts the thread that reads an archive can be ahead of the connection.
const QUEUED_PARTS_MAX: usize = 4;

/// How many parts that have arrived are written together. Each write is handed to another thread.
const WRITTEN_PARTS_MAX: usize = 16;

/// The pause between two flushes of an archive that is still arriving.
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);

/// These flushes end after one that takes longer, because some remote file systems upload the whole file each time.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

/// `volume export`.
#[derive(Args)]
pub(crate) struct ExportVolume {
    /// Volume name
    volume: String,
    /// Node to export from [default: the node whose copy of the volume the tasks use]
    #[arg(long)]
    node: Option<String>,
    /// Executor that owns the volume, if the name is ambiguous
    #[arg(long, value_parser = ["process", "docker"])]
    executor: Option<String>,
    /// Write to a file; an existing file is replaced only when the archive is complete [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Stop the tasks that use the volume during the export [default: pause them while their node copies the volume,
    /// and stop only those that cannot be paused]
    #[arg(long)]
    stop: bool,
    /// Neither pause nor stop the tasks; the archive of a database is then probably inconsistent
    #[arg(long, conflicts_with = "stop")]
    live: bool,
}

/// `volume import`.
#[derive(Args)]
pub(crate) struct ImportVolume {
    /// Volume name
    volume: String,
    /// Node that receives the data [default with --replace: the node that has the volume, if there is only one]
    #[arg(long, required_unless_present = "replace")]
    node: Option<String>,
    /// Executor that gets the volume [default: the executor of the services that mount it, or else docker if the node
    /// runs containers]
    #[arg(long, value_parser = ["process", "docker"])]
    executor: Option<String>,
    /// Read from a file [default: standard input]
    #[arg(short, long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Replace existing data: tasks that use the volume stop during the import, and the old files are kept in the
    /// volume NAME.before-ID
    #[arg(long)]
    replace: bool,
}

fn unwritable(error: impl Into<io::Error>) -> Error {
    Error::Failed(format!("cannot write the archive: {}", error.into()))
}

/// Returns the file that `--input` or `--output` names; `None` for the standard stream, which `-` means too.
fn named_file(flag: Option<PathBuf>) -> Option<PathBuf> {
    flag.filter(|path| path != Path::new("-"))
}

/// Writes the content of a local volume as a tar archive, to a file or to standard output.
pub(super) async fn export(client: &mut Client, flags: ExportVolume) -> Result<(), Error> {
    let ExportVolume { volume: name, node, executor, output, stop, live } = flags;
    let request = ExportVolumeRequest {
        node_id: node_id(client, node).await?,
        name,
        executor: executor.unwrap_or_default(),
        // A leader that cannot pause for an export then stops the tasks.
        stop: !live,
        pause: !live && !stop,
    };

    match named_file(output) {
        Some(path) => download_to_file(client, request, &path).await,
        None if io::stdout().is_terminal() => {
            Err(Error::usage("standard output is a terminal: use --output, or a pipe"))
        }
        None => download(client, request, text::raw::strict_output()).await,
    }
}

/// Downloads into a temporary file and renames it, so that only a complete archive replaces an earlier one.
async fn download_to_file(
    client: &Client,
    request: ExportVolumeRequest,
    path: &Path,
) -> Result<(), Error> {
    // The rename would replace a device or a link, instead of writing to it.
    if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(Error::usage(format!(
            "{} is not a regular file: name one, or redirect standard output",
            path.display()
        )));
    }

    let file = NamedTempFile::new_in(path.parent().unwrap_or(path)).map_err(unwritable)?;
    let output = file.reopen().map_err(unwritable)?;
    // Ctrl-C is caught, so that the temporary file is deleted.
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => {
            return Err(Error::Failed("the export was interrupted".to_owned()));
        }
        outcome = download(client, request, output) => outcome?,
        Err(error) = keep_flushing(&file) => return Err(unwritable(error)),
    }

    file.as_file().sync_all().map_err(unwritable)?;
    file.persist(path).map_err(unwritable)?;
    Ok(())
}

/// Lets the disk work during the download, so that less is left for the last flush.
async fn keep_flushing(file: &NamedTempFile) -> io::Result<()> {
    // An error is reported once for each open file, and the last flush must see it too.
    let reopened = Arc::new(file.reopen()?);

    loop {
        sleep(FLUSH_INTERVAL).await;

        let began = Instant::now();
        let flushed = reopened.clone();
        spawn_blocking(move || flushed.sync_data()).await??;

        if began.elapsed() > FLUSH_TIME_MAX {
            return Ok(());
        }
    }
}

/// Copies the archive of a volume to `output`. Fails unless its last part arrives with the right checksum.
async fn download(
    client: &Client,
    request: ExportVolumeRequest,
    mut output: impl Write + Send + 'static,
) -> Result<(), Error> {
    let mut volumes = VolumeDataClient::new(client.transfer_channel().await?);
    let answer = volumes.export_volume(request).await.map_err(call_error)?;
    let mut parts = answer.into_inner().ready_chunks(WRITTEN_PARTS_MAX);

    let mut checksum = ArchiveChecksum::default();
    let mut is_complete = false;
    while let Some(arrived) = parts.next().await {
        let mut data = Vec::new();
        for part in arrived {
            let part = part.map_err(call_error)?;
            is_complete = checksum.verify(&part).map_err(|why| Error::Failed(why.to_owned()))?;
            if !part.warning.is_empty() {
                text::findings::print(&[FindingCode::VolumeTransfer.general(&part.warning)]);
            }
            data.push(part.data);
        }
        output = write_data(output, data).await.map_err(unwritable)?;
    }

    if !is_complete {
        return Err(Error::Failed("the archive is incomplete: try again".to_owned()));
    }
    Ok(())
}

/// Writes a piece of the archive to `output`, and returns `output` for the next one. The write runs on another
/// thread: a slow reader can block it, and this thread must keep answering the pings of the connection.
async fn write_data<W: Write + Send + 'static>(mut output: W, data: Vec<Bytes>) -> io::Result<W> {
    let writing = spawn_blocking(move || {
        data.iter().try_for_each(|part| output.write_all(part))?;
        output.flush()?;
        Ok(output)
    });
    writing.await?
}

/// Fills a local volume from a tar archive. The first message names the volume, and the others carry the data.
pub(super) async fn import(client: &mut Client, flags: ImportVolume) -> Result<(), Error> {
    let ImportVolume { volume: name, node, executor, input, replace } = flags;
    let input = open_input(input)?;
    let node_id = match node {
        Some(node) => client.node(&node).await?.id,
        None => only_node_with(client, &name).await?,
    };
    let first = ImportVolumeRequest {
        node_id,
        name,
        executor: executor.unwrap_or_default(),
        part: None,
        replace,
    };

    // A plain thread reads the input, because tokio waits for `spawn_blocking` threads at exit. If the leader
    // refused the import, a read from an idle pipe would then keep the command from ending.
    let (part_sender, mut parts) = mpsc::channel(QUEUED_PARTS_MAX);
    let (outcome_sender, read_outcome) = oneshot::channel();
    thread::spawn(move || outcome_sender.send(read_parts(input, &part_sender)));

    let data = stream::poll_fn(move |context| parts.poll_recv(context))
        .map(|part| ImportVolumeRequest { part: Some(part), ..Default::default() });
    let requests = stream::iter([first]).chain(data);

    // A read error has precedence, because the leader would only see an incomplete archive.
    let mut volumes = VolumeDataClient::new(client.transfer_channel().await?);
    tokio::select! {
        biased;
        Ok(Err(error)) = read_outcome => {
            Err(Error::Failed(format!("cannot read the archive: {error}")))
        }
        answer = volumes.import_volume(requests) => print_change(answer),
    }
}

/// Returns the ID of the node that has a volume. Fails unless it is certain that no other node has it.
async fn only_node_with(client: &mut Client, volume: &str) -> Result<String, Error> {
    let listed = client.local_volumes(None).await?;
    let copies = Vec::from_iter(listed.volumes.iter().filter(|copy| copy.name == volume));

    match copies[..] {
        [only] if listed.has_all_answers() => Ok(only.node_id.clone()),
        _ => Err(Error::usage(format!(
            "name the node that receives volume {volume} with --node: see `swarmctl volume ls`"
        ))),
    }
}

/// Opens the file of `--input`, or else standard input.
fn open_input(flag: Option<PathBuf>) -> Result<Box<dyn Read + Send>, Error> {
    if let Some(path) = named_file(flag) {
        let unreadable = |error| Error::usage(format!("cannot read {}: {error}", path.display()));
        return Ok(Box::new(File::open(&path).map_err(unreadable)?));
    }

    if io::stdin().is_terminal() {
        return Err(Error::usage("standard input is a terminal: use --input, or a pipe"));
    }
    Ok(Box::new(io::stdin()))
}

/// Queues an archive in parts, until its end or the end of the call. An empty last part carries the checksum.
fn read_parts(input: impl Read, parts: &mpsc::Sender<ArchivePart>) -> io::Result<()> {
    let mut input = compression::plain(input)?;
    let mut checksum = ArchiveChecksum::default();
    let mut layout = ArchiveLayout::default();
    loop {
        let mut data = Vec::with_capacity(PART_BYTES_MAX);
        input.by_ref().take(PART_BYTES_MAX as u64).read_to_end(&mut data)?;

        layout.observe(&data);
        let is_last = data.is_empty();
        if is_last && let Some(warning) = layout.warning() {
            text::findings::print(&[FindingCode::VolumeTransfer.general(warning)]);
        }

        let has_call_ended = parts.blocking_send(checksum.part(data.into())).is_err();
        if is_last || has_call_ended {
            return Ok(());
        }
    }
}
