//! `cluster backup`.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use backup::{BackupWriter, PART_BYTES_MAX, Passphrase};
use clap::Args;
use protocol::swarm::{
    BackupHeader, BackupPart, ExportRequest, backups_client::BackupsClient,
    local_manager_client::LocalManagerClient,
};
use swarm_client::{Error, context::file_beside, error::reason};
use tonic::{Code, Streaming, transport::Channel};

use crate::{connection::Connection, text};

/// The arguments of `cluster backup`.
#[derive(Args)]
pub(crate) struct BackupArguments {
    /// File with the passphrase that encrypts the backup
    #[arg(long, value_name = "PATH")]
    passphrase_file: PathBuf,
    /// Leave out the images that were pushed to the cluster
    #[arg(long)]
    no_images: bool,
    /// File to create
    file: PathBuf,
}

/// Writes an encrypted backup. The file gets its name only when it is complete, durable and verified.
pub(super) async fn run(arguments: BackupArguments, connection: &Connection) -> Result<(), Error> {
    let BackupArguments { passphrase_file, no_images, file: path } = arguments;
    let request = ExportRequest { with_images: !no_images };
    let passphrase =
        Passphrase::read(&passphrase_file).map_err(|error| Error::Failed(error.to_string()))?;
    let failed = |error: io::Error| {
        Error::Failed(format!("cannot write {}: {}", path.display(), reason(&error)))
    };
    if path == Path::new("-") || path.symlink_metadata().is_ok() {
        return Err(Error::Failed(format!(
            "cannot write {}: a backup needs a new file",
            path.display()
        )));
    }

    let file = file_beside(&path).map_err(failed)?;
    let mut writer = BackupWriter::new(file, &passphrase).map_err(failed)?;
    let channel = connection.open().await?.channel;
    let mut parts = start_export(channel, request).await?;
    while let Some(part) = parts.message().await? {
        writer.write(&part).map_err(failed)?;
    }
    let file = writer.finish().map_err(failed)?;
    file.as_file().sync_all().map_err(failed)?;

    let header =
        backup::read(file.reopen().map_err(failed)?, &passphrase, drop).map_err(|error| {
            Error::Failed(format!("the backup failed its verification and was removed: {error}"))
        })?;
    let folder = file.path().parent().map(File::open);
    file.persist_noclobber(&path).map_err(|error| failed(error.error))?;
    // A folder that cannot be read cannot be synced.
    folder.into_iter().flatten().try_for_each(|folder| folder.sync_all()).map_err(failed)?;

    warn_of_gaps(&header, request);
    text::print_line(format!(
        "{}: {} objects at index {}, verified",
        path.display(),
        header.object_count,
        header.index
    ))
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

/// Warns if a backup may lack recent writes, or lacks images that were requested.
fn warn_of_gaps(header: &BackupHeader, request: ExportRequest) {
    if header.may_be_behind {
        text::warn_line(
            "there is no leader: the backup has the data of this manager, which is possibly behind",
        );
    }
    if request.with_images && header.missing_blob_count > 0 {
        text::warn_line(
            "the backup lacks images that this manager does not have: `swarmctl image ls` counts \
             their copies",
        );
    }
}
