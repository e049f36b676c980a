//! Backups. This file has `cluster backup`, and the backup that `node upgrade` makes. The modules [`command`] and [`restore`]
//! work with those that the cluster makes by itself.

pub(crate) mod calls;
pub(crate) mod command;
mod completeness;
mod environment;
mod fetch;
mod import;
mod init;
mod listing;
mod new_file;
mod policy;
mod recovery_files;
pub(crate) mod restore;
mod runs;
mod sink;
mod times;
mod volumes;

use std::{
    fs::File,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process, thread,
};

use backup::{BackupWriter, Contents, Inventory, PART_BYTES_MAX, Passphrase};
use clap::Args;
use protocol::{
    swarm::{
        BackupPart, ExportRequest, backups_client::BackupsClient,
        local_manager_client::LocalManagerClient,
    },
    wire::Resource,
};
use swarm_client::{Client, Error};
use tokio::sync::oneshot;
use tonic::{Code, Streaming, transport::Channel};

use self::{
    new_file::NewFile,
    sink::{BackupSink, Destination, incomplete, unwritable},
    volumes::WriterHandling,
};
use crate::{connection::Connection, signals::Signals, text};

/// Tells a script that the backup can be restored, but lacks some data.
const PARTIAL_EXIT_CODE: i32 = 3;

/// The arguments of `cluster backup`.
#[derive(Args, Default)]
pub(crate) struct BackupArguments {
    /// File with the passphrase that encrypts the backup
    #[arg(long, value_name = "PATH")]
    passphrase_file: PathBuf,
    /// Leave out the images that were pushed to the cluster
    #[arg(long)]
    no_images: bool,
    /// Include the data of the local volumes that are bound to nodes, and the writable folders of projects
    #[arg(long)]
    volumes: bool,
    /// Stop the tasks that use a volume while that volume is backed up
    #[arg(long, requires = "volumes")]
    stop: bool,
    /// Pause the containers that write to a volume while their node copies it, and stop only those that cannot be paused;
    /// this is the default
    #[arg(long, requires = "volumes", conflicts_with = "stop")]
    pause: bool,
    /// Neither pause nor stop any task; the saved files of a database are then probably inconsistent
    #[arg(long, requires = "volumes", conflicts_with_all = ["stop", "pause"])]
    live: bool,
    /// Leave volumes and images unencrypted, for a program such as restic that encrypts and deduplicates them
    #[arg(long, requires = "volumes")]
    plain_data: bool,
    /// Exit with code 3 after writing the backup if it lacks images, or a folder or named volume that a service writes to
    #[arg(long, requires = "volumes")]
    require_complete: bool,
    /// Volume or folder that you save in another way, and that a complete backup may lack; such a folder is left out
    #[arg(long, value_name = "VOLUME|PATH", requires = "volumes")]
    saved_elsewhere: Vec<PathBuf>,
    /// File to create, or - for standard output
    file: PathBuf,
}

impl BackupArguments {
    fn writer_handling(&self) -> WriterHandling {
        if self.live {
            WriterHandling::KeepRunning
        } else if self.stop {
            WriterHandling::Stop
        } else {
            WriterHandling::Pause
        }
    }
}

/// Writes an encrypted backup. If a bound volume cannot be read, the rest is still written, and the command fails.
pub(crate) async fn run(arguments: BackupArguments, connection: &Connection) -> Result<(), Error> {
    let passphrase = Passphrase::read(&arguments.passphrase_file)
        .map_err(|error| Error::Failed(error.to_string()))?;
    let job = BackupJob { arguments: &arguments, passphrase, connection };

    let contents = if arguments.file == Path::new("-") {
        job.write_to_standard_output().await?
    } else {
        // Signals are caught, so that the temporary file is deleted.
        let mut signals = Signals::catch()?;
        tokio::select! {
            biased;
            _ = signals.next_ending() => {
                return Err(Error::Failed("the backup was interrupted".to_owned()));
            }
            contents = job.write_to_file(&arguments.file) => contents?,
        }
    };

    text::findings::print_all(&completeness::gaps(&contents, &arguments));
    match completeness::check(&contents, &arguments) {
        Err(gap) if arguments.require_complete => {
            text::report_error(&gap, text::Page::default);
            process::exit(PARTIAL_EXIT_CODE)
        }
        outcome => outcome,
    }
}

/// Writes a backup without images and volumes.
pub(crate) async fn write_state(
    file: &Path,
    passphrase_file: &Path,
    connection: &Connection,
) -> Result<(), Error> {
    let passphrase =
        Passphrase::read(passphrase_file).map_err(|error| Error::Failed(error.to_string()))?;
    let arguments = BackupArguments { no_images: true, ..Default::default() };

    let job = BackupJob { arguments: &arguments, passphrase, connection };
    Box::pin(job.write_to_file(file)).await.map(drop)
}

/// Returns the resources that a backup would contain. No other call lists the typed state among them.
pub(crate) async fn read_resources(client: &Client) -> Result<Vec<Resource>, Error> {
    let request = ExportRequest { with_images: false };
    let mut parts = start_export(client.channel.clone(), request).await?;

    let mut inventory = Inventory::default();
    let mut resources = Vec::new();
    while let Some(part) = parts.message().await? {
        resources.extend(inventory.add(&part).map_err(incomplete)?.resources);
    }
    Ok(resources)
}

/// What a backup needs, wherever it is written.
struct BackupJob<'a> {
    arguments: &'a BackupArguments,
    passphrase: Passphrase,
    connection: &'a Connection,
}

impl BackupJob<'_> {
    async fn write_to_standard_output(&self) -> Result<Contents, Error> {
        if io::stdout().is_terminal() {
            return Err(Error::usage("standard output is a terminal: name a file, or use a pipe"));
        }

        let contents = self.write(Box::new(text::raw::strict_output())).await?;
        text::report_line(format!("wrote {}", summary(&contents)));
        Ok(contents)
    }

    /// Writes a file, which gets its name only when it is complete, durable and verified.
    async fn write_to_file(&self, path: &Path) -> Result<Contents, Error> {
        let file = NewFile::create(path)?;
        self.write(Box::new(file.open()?)).await?;
        file.sync()?;

        let contents = self.verify(file.open()?).await?;
        file.keep()?;

        text::print_line(format!("{}: {}, verified", path.display(), summary(&contents)))?;
        Ok(contents)
    }

    /// Streams the objects, the images and the volumes. The objects come first, so that they show no task as
    /// stopped by this backup.
    async fn write(&self, destination: Destination) -> Result<Contents, Error> {
        let arguments = self.arguments;
        let writer = if arguments.plain_data {
            BackupWriter::with_plain_data(destination, &self.passphrase)
        } else if arguments.volumes {
            BackupWriter::with_volumes(destination, &self.passphrase)
        } else {
            BackupWriter::new(destination, &self.passphrase)
        };
        let mut sink = BackupSink::new(writer.map_err(unwritable)?);

        let mut client = self.connection.open().await?;
        let request = ExportRequest { with_images: !arguments.no_images };
        let mut parts = start_export(client.channel.clone(), request).await?;
        while let Some(part) = parts.message().await? {
            sink.write(part).await?;
        }

        if arguments.volumes {
            let plan = volumes::plan(&mut client, &arguments.saved_elsewhere).await?;
            volumes::save(&client, plan, arguments.writer_handling(), &mut sink).await?;
        }
        sink.finish()
    }

    /// Reads a written file again. A plain thread does that, so that a signal ends the command at once.
    async fn verify(&self, file: File) -> Result<Contents, Error> {
        let passphrase = self.passphrase.clone();
        let (sender, outcome) = oneshot::channel();
        thread::spawn(move || drop(sender.send(backup::read_parts(file, &passphrase, drop, drop))));

        outcome.await.expect("reading a backup does not panic").map_err(|error| {
            Error::Failed(format!("the backup failed its verification and was removed: {error}"))
        })
    }
}

/// Asks the leader to stream the data of the cluster. Without a leader, the connected manager streams its own copy.
/// If that fallback fails too, the first error is returned, because the missing leader is the cause.
async fn start_export(
    channel: Channel,
    request: ExportRequest,
) -> Result<Streaming<BackupPart>, Error> {
    let mut backups = BackupsClient::new(channel.clone()).max_decoding_message_size(PART_BYTES_MAX);
    let answer = match backups.export(request).await {
        Err(no_leader) if no_leader.code() == Code::Unavailable => {
            let mut manager =
                LocalManagerClient::new(channel).max_decoding_message_size(PART_BYTES_MAX);
            manager.export_local(request).await.map_err(|_| no_leader)
        }
        answer => answer,
    };

    Ok(answer.map_err(|status| Error::of_call("online backups", status))?.into_inner())
}

/// Says how much a backup contains.
fn summary(contents: &Contents) -> String {
    let header = &contents.header;
    let objects = format!("{} objects at index {}", header.object_count, header.index);
    match &contents.catalog {
        Some(catalog) => format!("{objects}, {}", counted_volumes(catalog.volume_count())),
        None => objects,
    }
}

fn counted_volumes(count: usize) -> String {
    if count == 1 { "1 volume".to_owned() } else { format!("{count} volumes") }
}
