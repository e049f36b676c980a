//! Makes the state directory of a manager from a backup.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use actors_runtime::environment::Clock;
use actors_state::{log::LogIdentity, raft::write_log, store::View};
use anyhow::{Context, Result, anyhow, ensure};
use backup::{Contents, Passphrase};
use clap::Args;
use node_images::{BlobStore, BlobWriter};
use node_os::clock::SystemClock;
use node_transport::{identity::RestoredIdentity, listen_addresses};
use protocol::random::os_random;
use protocol::{
    remedy,
    restore::{INDEX_GAP, RETURN_TIMEOUT, mark_restored},
    swarm::{BackupHeader, BlobPart},
};
use rand::RngExt;
use tonic::Status;

use super::{missing_paths::MissingPaths, read_backup, with_log};
use crate::{
    configuration::Configuration,
    state_directory::{
        AUDIT, CERTIFICATES, CLUSTER_VOLUMES, FORCED, FORMER_MANAGER, IMAGES, LOCAL_VOLUMES, LOCK,
        RAFT, StateDirectory, WORKER,
    },
};

/// The flags of `swarmd restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreOptions {
    /// State directory of the new manager; it must be missing, empty or without a cluster
    #[arg(short = 'd', long)]
    state_dir: PathBuf,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "PATH")]
    passphrase_file: PathBuf,
    /// Backup file written by `swarmctl cluster backup`
    file: PathBuf,
}

/// Writes nothing before the whole backup is verified. The manager announces its address when it starts, so
/// the one in `configuration` only fills the log until then.
pub async fn restore(options: RestoreOptions, configuration: &Configuration) -> Result<()> {
    let RestoreOptions { state_dir, passphrase_file, file } = options;
    check_empty(&state_dir)?;
    let (contents, view) = read_backup(&file, &passphrase_file, mark_restored, |index| {
        index.saturating_add(INDEX_GAP)
    })?;

    let header = &contents.header;
    let cluster = view.default_cluster().context("the backup has no cluster object")?;
    let pair = (&header.certificate[..], &header.private_key[..]);
    let identity = RestoredIdentity::new(
        &state_dir.join(CERTIFICATES),
        &cluster.root_ca.ca_cert,
        pair,
        &SystemClock.now(),
    )?;
    let member = LogIdentity {
        raft_id: os_random().random_range(1..=u64::MAX),
        node_id: identity.chain.subject.node_id.to_string(),
        cluster_id: cluster.id.to_string(),
    };
    let missing = MissingPaths::find(&view, &member.node_id, &contents);
    let report = report(header, &view, &member.node_id, &state_dir, &missing);

    let state = StateDirectory::open(&state_dir)?;
    check_empty(&state_dir)?;
    let address = configuration.advertised(configuration.listen_remote_api);
    let written = async {
        if header.blob_count > 0
            && let Err(error) = restore_blobs(&file, &passphrase_file, &state_dir)
        {
            let warning = "Warning: some images are not restored, so push them again";
            writeln!(io::stderr(), "{warning}: {error}").ok();
        }

        missing.hold_services(&state)?;

        // The log comes first: a daemon refuses a log without its key, but would join with a key alone.
        let keys = vec![identity.data_key.clone()];
        with_log(&state.folder(RAFT)?, keys, async |log| {
            write_log(log, member, address, &view).await
        })
        .await??;
        state.folder(CERTIFICATES)?;
        anyhow::Ok(identity.write()?)
    };
    if let Err(error) = written.await {
        for folder in [CERTIFICATES, RAFT, WORKER] {
            fs::remove_dir_all(state_dir.join(folder)).ok();
        }
        fs::remove_file(state_dir.join(LOCK)).ok();
        return Err(error);
    }

    writeln!(io::stdout(), "{}", report.0).ok();
    if let Some(step) = step_for_volumes(&contents, &file, &passphrase_file) {
        writeln!(io::stdout(), "{step}").ok();
    }
    writeln!(io::stderr(), "{}", report.1).ok();
    Ok(())
}

/// Writes the image blobs of a backup into the state directory, in a second pass over the file. The
/// complete blobs of an interrupted restore are kept.
fn restore_blobs(file: &Path, passphrase_file: &Path, state_dir: &Path) -> Result<()> {
    let no_quota = u64::MAX;
    let store = BlobStore::open(state_dir.join(IMAGES), no_quota);
    // Partial blobs, for which `size` is `None`, are deleted, because each blob is written from its
    // beginning.
    store.retain(|digest, _| store.size(digest).is_some());

    let backup = fs::File::open(file)?;
    let passphrase = Passphrase::read(passphrase_file)?;
    let mut restorer = BlobRestorer { store, writer: None };
    // `drop` discards the objects, which the first pass has read. The callback for blobs cannot
    // fail, so it keeps its first error here.
    let mut outcome = Ok(());
    backup::read_with_blobs(backup, &passphrase, drop, |part| {
        if outcome.is_ok() {
            outcome = restorer.write(&part);
        }
    })?;

    outcome.map_err(|status| anyhow!("{}", status.message()))
}

/// Writes the blobs of a backup, whose parts arrive in order.
struct BlobRestorer {
    store: BlobStore,
    /// The writer of the current blob, or `None` if the store has that blob already.
    writer: Option<BlobWriter>,
}

impl BlobRestorer {
    /// Writes a part, unless its blob is complete from an earlier attempt.
    fn write(&mut self, part: &BlobPart) -> Result<(), Status> {
        let begins_blob = part.offset == 0;
        if begins_blob {
            let is_present = self.store.size(&part.digest).is_some();
            self.writer = if is_present { None } else { Some(self.store.writer(&part.digest)?) };
        }

        match &mut self.writer {
            Some(writer) => writer.write(part),
            None => Ok(()),
        }
    }
}

/// Whether a state directory can have an entry of this name although its node has no cluster. Such an entry does
/// not prevent a restore. `lost+found` exists if the directory is the root of a file system.
fn is_leftover(name: &str) -> bool {
    let names = [
        LOCK,
        FORCED,
        IMAGES,
        listen_addresses::FILE,
        LOCAL_VOLUMES,
        CLUSTER_VOLUMES,
        "lost+found",
    ];
    let prefixes = [AUDIT, FORMER_MANAGER];
    names.contains(&name) || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Refuses a state directory with more in it than a daemon without a cluster leaves behind.
fn check_empty(folder: &Path) -> Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| format!("cannot read {}", folder.display()))?,
    };

    let is_ignored = |entry: fs::DirEntry| is_leftover(&entry.file_name().to_string_lossy());
    ensure!(
        entries.into_iter().all(|entry| entry.is_ok_and(is_ignored)),
        "state directory {} is not empty: choose another one, so that nothing is lost",
        folder.display()
    );
    Ok(())
}

/// Says how the data of volumes returns, which no manager stores. `None` if the cluster has no such data.
fn step_for_volumes(contents: &Contents, file: &Path, passphrase_file: &Path) -> Option<String> {
    if contents.catalog.as_ref().is_some_and(|catalog| !catalog.groups.is_empty()) {
        return Some(format!(
            "If machines with volumes are lost, remove their nodes with `swarmctl node rm \
             --force`, let new ones join, and run {}.",
            remedy::restore_volumes(passphrase_file.display(), file.display())
        ));
    }

    let count = contents.bound_volume_count;
    (count > 0).then(|| {
        format!(
            "The backup has no data of volumes, of which the cluster has {count}. Bring those of \
             lost machines back with `swarmctl volume import`."
        )
    })
}

/// Returns the result and the warnings.
fn report(
    header: &BackupHeader,
    view: &View,
    node_id: &str,
    state_dir: &Path,
    missing: &MissingPaths,
) -> (String, String) {
    let BackupHeader { cluster_id, object_count, created_at, .. } = header;
    let time = prost_types::Timestamp { nanos: 0, ..created_at.unwrap_or_default() };
    let result = format!(
        "Restored {object_count} objects of cluster {} as of {time}, with node {} as its only manager.\n\
         Start swarmd with --state-dir {}. If its address is new, run `swarmctl cluster reconnect HOST:PORT` \
         on each worker within {} minutes after that, or the worker's tasks are replaced. If a worker's swarmd \
         runs without --idle, unlike that of the package, restart it with --join-addr instead.",
        cluster_id.escape_debug(),
        node_id.escape_debug(),
        state_dir.display(),
        RETURN_TIMEOUT.as_secs() / 60
    );

    let mut warnings = "\
        Warning: the old managers must stay off. With them there would be two clusters with one identity.\n\
        Warning: tasks that are newer than the backup stop, and nodes that joined after it must join again; after a root rotation since, all must.\n\
        Warning: operators and nodes that were removed after the backup return, and so do its join tokens."
        .to_owned();
    if !missing.unsaved.is_empty() {
        warnings += "\nWarning: before you start swarmd, copy these bind mounts to this machine, or \
                     their tasks may start with empty folders: ";
        warnings.extend(Vec::from_iter(missing.unsaved.clone()).join(", ").escape_debug());
    }
    if !missing.occupied.is_empty() {
        warnings += "\nWarning: tasks will start on the files that these paths have now; if those \
                     are not their data, use `swarmctl volume restore --replace`: ";
        warnings.extend(Vec::from_iter(missing.occupied.clone()).join(", ").escape_debug());
    }
    if header.missing_blob_count > 0 {
        warnings += "\nWarning: the backup lacks images of the cluster: run `swarmctl up` or \
                     `image push` for them again.";
    }
    if header.may_be_behind {
        warnings += "\nWarning: a manager without a leader wrote this backup, so it may lack the \
                     last writes.";
    }
    if view.default_cluster().is_some_and(|cluster| !cluster.rest.unlock_keys.is_empty()) {
        warnings += "\nWarning: the manager locks itself at its first start, with the unlock key of the backup: \
                     run `swarmctl cluster unlock-key` then.";
    }
    (result, warnings)
}
