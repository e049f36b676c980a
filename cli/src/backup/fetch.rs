//! `backup fetch`: a dump, or one file of a volume.

use std::{
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
};

use clap::{Args, builder::NonEmptyStringValueParser};
use protocol::swarm::FetchBackupFileRequest;
use swarm_client::{Client, Error, error::reason};
use tokio::task::spawn_blocking;

use super::{calls, new_file::NewFile, sink::Destination, times};
use crate::{
    connection::Connection,
    signals::Signals,
    text::{self, human},
};

/// `backup fetch`.
#[derive(Args)]
pub(crate) struct FetchFile {
    /// Dump (db.dump), or volume or folder with the path of a file in it (./uploads/logo.png), as `backup ls` names them
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    #[arg(long, value_name = "TIME", value_parser = times::parse_limit, help = times::AT_HELP)]
    at: Option<i64>,
    /// File to create, or - for standard output [default: the last part of the name, in this folder]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// A file that has arrived completely.
pub(super) struct FetchedFile {
    taken_at: i64,
    bytes: usize,
}

/// Fetches a file from the snapshots of a project, or from those of all sets.
pub(super) async fn run(
    flags: FetchFile,
    project: Option<String>,
    connection: &Connection,
) -> Result<(), Error> {
    let FetchFile { name, at, output } = flags;
    let path = output.or_else(|| Path::new(&name).file_name().map(PathBuf::from));
    let path = path.ok_or_else(|| Error::usage(format!("{name} names no file")))?;
    let request = FetchBackupFileRequest {
        project: project.unwrap_or_default(),
        name,
        at: at.unwrap_or_default(),
    };

    if path == Path::new("-") {
        if io::stdout().is_terminal() {
            return Err(Error::usage("standard output is a terminal: name a file, or use a pipe"));
        }
        let output = Box::new(text::raw::strict_output());
        let fetched = download(&connection.open().await?, request, output).await?;

        text::report_line(format!("wrote {}", fetched.summary()));
        return Ok(());
    }

    // Signals are caught, so that the temporary file is deleted.
    let mut signals = Signals::catch()?;
    let file = NewFile::create(&path)?;
    let fetching =
        async { download(&connection.open().await?, request, Box::new(file.open()?)).await };
    let fetched = tokio::select! {
        biased;
        _ = signals.next_ending() => return Err(Error::Failed("the download was interrupted".to_owned())),
        fetched = Box::pin(fetching) => fetched?,
    };

    file.keep()?;
    text::print_line(format!("{}: {}", path.display(), fetched.summary()))
}

/// Writes a file of a snapshot. A slow reader can block a write, so another thread does that, and this one keeps answering
/// the pings of the connection.
pub(super) async fn download(
    client: &Client,
    request: FetchBackupFileRequest,
    mut output: Destination,
) -> Result<FetchedFile, Error> {
    let name = request.name.clone();
    let unwritable =
        |error: io::Error| Error::Failed(format!("cannot write {name}: {}", reason(&error)));
    let mut parts = calls::answer(calls::backups(client).fetch_backup_file(request).await)?;

    let mut fetched = FetchedFile { taken_at: 0, bytes: 0 };
    while let Some(part) = parts.message().await? {
        fetched.taken_at = fetched.taken_at.max(part.taken_at);
        fetched.bytes += part.data.len();

        let writing = spawn_blocking(move || output.write_all(&part.data).map(|()| output));
        output = writing.await.map_err(|error| unwritable(error.into()))?.map_err(unwritable)?;
    }

    output.flush().map_err(unwritable)?;
    Ok(fetched)
}

impl FetchedFile {
    fn summary(&self) -> String {
        let size = human::bytes(self.bytes as i64);
        let age = times::age(self.taken_at, times::now());

        format!("{size}, saved at {} ({age})", times::exact(self.taken_at))
    }
}
