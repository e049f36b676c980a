//! Makes the state directory of a manager from a backup.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use actors_runtime::environment::Clock;
use actors_state::{
    log::LogIdentity,
    raft::write_log,
    store::{Transaction, View},
};
use anyhow::{Context, Result, bail, ensure};
use backup::Contents;
use clap::Args;
use node_os::{atomic_file::sync_folder, clock::SystemClock};
use node_transport::{
    identity::{Identity, RestoredIdentity},
    listen_addresses,
};
use protocol::{
    random::os_random,
    remedy,
    restore::{INDEX_GAP, RETURN_TIMEOUT, mark_rehearsal, mark_restored},
    state::BACKUP_SETTINGS_KEY,
    swarm::{
        BackupHeader, BackupKeys, BackupPolicy, BackupSettings, BackupSnapshot, BackupStanding,
        SavedGroup,
    },
    wire::StoreSnapshot,
};
use rand::RngExt;

use super::{
    images,
    input::BackupInput,
    missing_paths::MissingPaths,
    newest_backup::NewestBackup,
    old_cluster::{answering_managers, forget_addresses},
    with_log,
};
use crate::{
    configuration::Configuration,
    state_directory::{
        AUDIT, CERTIFICATES, CLUSTER_VOLUMES, FORCED, FORMER_MANAGER, IMAGES, LOCAL_VOLUMES, LOCK,
        RAFT, RESTORING, StateDirectory, WORKER,
    },
};

/// The folders that a restore writes, and that are useless unless it ends.
const WRITTEN: [&str; 3] = [CERTIFICATES, RAFT, WORKER];

const WARNINGS: &str = "\
    Warning: the old managers must stay off. With them there would be two clusters with one identity.\n\
    Warning: tasks that are newer than the backup stop, and nodes that joined after it must join again; after a root rotation since, all must.\n\
    Warning: operators and nodes that were removed after the backup return, and so do its join tokens.";

const REHEARSAL_WARNING: &str = "\
    Warning: the tasks of this rehearsal have the real secrets, and can reach whatever the real tasks can. \
    Connect no node of the real cluster to it.";

/// The flags of `swarmd restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreOptions {
    /// State directory of the new manager; it must be missing, empty or without a cluster
    #[arg(short = 'd', long)]
    state_dir: PathBuf,
    /// Restore the newest backup at the destination in this file of `swarmctl backup init`; `-` for standard input
    #[arg(long, value_name = "PATH", conflicts_with_all = ["file", "passphrase_file"])]
    recovery_file: Option<PathBuf>,
    /// Make a copy of a cluster that still runs; it knows no address of its nodes, and sends no notifications or backups
    #[arg(long, requires = "recovery_file", conflicts_with = "file")]
    rehearse: bool,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "PATH", required_unless_present = "recovery_file")]
    passphrase_file: Option<PathBuf>,
    /// Backup file written by `swarmctl cluster backup`
    #[arg(required_unless_present = "recovery_file")]
    file: Option<PathBuf>,
}

/// A verified backup.
struct RestoredCluster {
    header: BackupHeader,
    view: View,
    /// The data that a restore of volumes can bring back.
    groups: Vec<SavedGroup>,
    /// What the operator does about that data.
    next_step: Option<String>,
    /// The command that replaces the files of a path with the saved ones.
    replacing_command: &'static str,
    is_rehearsal: bool,
}

/// Writes nothing before the whole backup is verified.
pub async fn restore(options: RestoreOptions, configuration: &Configuration) -> Result<()> {
    let RestoreOptions { state_dir, recovery_file, rehearse, passphrase_file, file } = options;
    check_empty(&state_dir)?;

    match (recovery_file, file, passphrase_file) {
        (Some(recovery_file), ..) => {
            Box::pin(restore_newest(&recovery_file, rehearse, &state_dir, configuration)).await
        }
        (None, Some(file), Some(passphrase_file)) => {
            Box::pin(restore_file(&file, &passphrase_file, &state_dir, configuration)).await
        }
        (None, ..) => unreachable!("the parser requires one of both"),
    }
}

async fn restore_file(
    file: &Path,
    passphrase_file: &Path,
    state_dir: &Path,
    configuration: &Configuration,
) -> Result<()> {
    let input = BackupInput::of_file(file, passphrase_file)?;
    let (contents, view) = input.read_view(mark_restored, index_after_gap)?;

    let cluster = RestoredCluster {
        next_step: step_for_volumes(&contents, file, passphrase_file),
        groups: contents.catalog.unwrap_or_default().groups,
        header: contents.header,
        view,
        replacing_command: "swarmctl volume restore --replace",
        is_rehearsal: false,
    };
    let write_images = async |state: &StateDirectory| {
        restore_images_of_file(&input, &cluster.header, state);
        Ok(())
    };
    cluster.write(state_dir, configuration, write_images).await
}

async fn restore_newest(
    recovery_file: &Path,
    is_rehearsal: bool,
    state_dir: &Path,
    configuration: &Configuration,
) -> Result<()> {
    let backup = NewestBackup::find(recovery_file).await?;
    let mark = |objects: &mut StoreSnapshot| {
        mark_restored(objects);
        if is_rehearsal {
            mark_rehearsal(objects);
            forget_addresses(objects);
        }
    };
    let (Contents { mut header, catalog, .. }, view) =
        backup.input.read_view(mark, index_after_gap)?;

    if !is_rehearsal
        && let Some(address) = answering_managers(&view, &backup.manager_addresses()).await?.first()
    {
        bail!(
            "a manager of this cluster still answers at {}: turn it off, or add --rehearse to make \
             a copy that leaves the cluster alone",
            address.escape_debug()
        );
    }

    if let Some((_, state)) = &backup.state {
        header.missing_blob_count =
            header.missing_blob_count.saturating_sub(state.blob_count as u64);
    }
    let groups = catalog.map_or_else(|| last_saved_groups(&view), |catalog| catalog.groups);
    let next_step = "`swarmctl restore` brings back the data that a project had on this node. For another lost \
                     machine, use `swarmctl node replace NODE`.";
    let standing = if is_rehearsal { BackupStanding::Rehearsal } else { BackupStanding::Restored };
    let cluster = RestoredCluster {
        view: with_keys(&view, &backup.keys, standing)?,
        header,
        next_step: (!groups.is_empty()).then(|| next_step.to_owned()),
        groups,
        replacing_command: "swarmctl restore",
        is_rehearsal,
    };

    let write_images = async |directory: &StateDirectory| match &backup.state {
        Some((repository, state)) if state.blob_count > 0 => {
            let restored =
                images::restore_from_snapshot(repository, state, &directory.folder(IMAGES)?).await;
            restored.context("cannot restore the images")
        }
        Some(_) => Ok(()),
        None => {
            restore_images_of_file(&backup.input, &cluster.header, directory);
            Ok(())
        }
    };
    cluster.write(state_dir, configuration, write_images).await
}

fn index_after_gap(index: u64) -> u64 {
    index.saturating_add(INDEX_GAP)
}

fn restore_images_of_file(input: &BackupInput, header: &BackupHeader, state: &StateDirectory) {
    let folder = state.path().join(IMAGES);

    if header.blob_count > 0
        && let Err(error) = images::restore_from_file(input, header.blob_count, &folder)
    {
        let warning = "Warning: some images are not restored, so push them again";
        writeln!(io::stderr(), "{warning}: {error}").ok();
    }
}

/// Gives a cluster the keys with which its backup was just read. They may be newer than the saved ones, and a cluster of
/// release 0.6 has none.
fn with_keys(view: &View, keys: &BackupKeys, standing: BackupStanding) -> Result<View> {
    let mut settings = view.state::<BackupSettings>(BACKUP_SETTINGS_KEY).unwrap_or_default();
    settings.keys = Some(keys.clone());
    settings.policy.get_or_insert_with(BackupPolicy::standard);
    settings.set_standing(standing);

    let mut transaction = Transaction::begin(view);
    transaction.put_state(BACKUP_SETTINGS_KEY, &settings)?;
    Ok(transaction.seal(view.index() + 1, SystemClock.now()).view)
}

/// Returns the group of the newest snapshot of each item.
fn last_saved_groups(view: &View) -> Vec<SavedGroup> {
    let mut snapshots = Vec::from_iter(view.all_states::<BackupSnapshot>());
    snapshots.sort_by_key(|snapshot| snapshot.number);

    let mut newest = BTreeMap::new();
    for snapshot in &snapshots {
        let Some(group) = &snapshot.group else { continue };
        for volume in &group.volumes {
            newest.insert(&volume.name, group);
        }
    }
    newest.into_values().cloned().collect()
}

impl RestoredCluster {
    /// Writes the state directory, and reports that. The manager announces its address when it starts, so the one in
    /// `configuration` only fills the log until then.
    async fn write(
        &self,
        state_dir: &Path,
        configuration: &Configuration,
        write_images: impl AsyncFnOnce(&StateDirectory) -> Result<()>,
    ) -> Result<()> {
        let Self { header, view, .. } = self;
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
        let missing = MissingPaths::find(view, &member.node_id, &self.groups);
        let result = self.result(&member.node_id, state_dir);

        let state = StateDirectory::open(state_dir)?;
        check_empty(state_dir)?;
        remove_written(state_dir);
        let address = configuration.advertised(configuration.listen_remote_api);
        let written = async {
            write_images(&state).await?;
            fs::File::create(state_dir.join(RESTORING))?;
            sync_folder(state_dir)?;
            missing.hold_services(&state)?;

            // The log comes first: a daemon refuses a log without its key, but would join with a key alone.
            let keys = vec![identity.data_key.clone()];
            with_log(&state.folder(RAFT)?, keys, async |log| {
                write_log(log, member, address, view).await
            })
            .await??;
            state.folder(CERTIFICATES)?;
            anyhow::Ok(identity.write()?)
        };

        let written = written.await;
        if written.is_err() {
            remove_written(state_dir);
            fs::remove_file(state_dir.join(LOCK)).ok();
        }
        fs::remove_file(state_dir.join(RESTORING)).ok();
        written?;

        writeln!(io::stdout(), "{result}").ok();
        writeln!(io::stderr(), "{}", self.warnings(&missing)).ok();
        Ok(())
    }
}

fn remove_written(state_dir: &Path) {
    for folder in WRITTEN {
        fs::remove_dir_all(state_dir.join(folder)).ok();
    }
}

/// Whether a state directory can have an entry of this name although its node has no cluster. Such an entry does
/// not prevent a restore. `lost+found` exists if the directory is the root of a file system.
fn is_leftover(name: &str) -> bool {
    let names = [
        LOCK,
        FORCED,
        RESTORING,
        IMAGES,
        listen_addresses::FILE,
        LOCAL_VOLUMES,
        CLUSTER_VOLUMES,
        "lost+found",
    ];
    let prefixes = [AUDIT, FORMER_MANAGER];
    names.contains(&name) || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Refuses a state directory with more in it than a daemon without a cluster, or a killed restore, leaves behind.
fn check_empty(folder: &Path) -> Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| format!("cannot read {}", folder.display()))?,
    };

    // The key is written last. Without it, the log of a killed restore cannot be read.
    let is_unfinished =
        folder.join(RESTORING).exists() && !Identity::may_exist(&folder.join(CERTIFICATES));
    let is_ignored = |entry: fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        is_leftover(&name) || (is_unfinished && WRITTEN.contains(&name.as_str()))
    };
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

impl RestoredCluster {
    fn result(&self, node_id: &str, state_dir: &Path) -> String {
        let BackupHeader { cluster_id, object_count, created_at, .. } = &self.header;
        let time = prost_types::Timestamp { nanos: 0, ..created_at.unwrap_or_default() };
        let mut result = format!(
            "Restored {object_count} objects of cluster {} as of {time}, with node {} as its only \
             manager.\nStart swarmd with --state-dir {}.",
            cluster_id.escape_debug(),
            node_id.escape_debug(),
            state_dir.display(),
        );

        if !self.is_rehearsal {
            result += &format!(
                " If its address is new, run `swarmctl cluster reconnect HOST:PORT` on each worker \
                 within {} minutes after that, or the worker's tasks are replaced. If a worker's \
                 swarmd runs without --idle, unlike that of the package, restart it with \
                 --join-addr instead.",
                RETURN_TIMEOUT.as_secs() / 60
            );
        }
        if let Some(step) = &self.next_step {
            result += &format!("\n{step}");
        }
        result
    }

    fn warnings(&self, missing: &MissingPaths) -> String {
        let Self { header, view, .. } = self;
        let mut warnings = if self.is_rehearsal { REHEARSAL_WARNING } else { WARNINGS }.to_owned();

        if !missing.unsaved.is_empty() {
            warnings += "\nWarning: the backup lacks these bind mounts, so their tasks may start with empty \
                         folders until you copy the files to this machine: ";
            warnings.extend(Vec::from_iter(missing.unsaved.clone()).join(", ").escape_debug());
        }
        if !missing.occupied.is_empty() {
            warnings += &format!(
                "\nWarning: tasks will start on the files that these paths have now; if those are not \
                 their data, use `{}`: ",
                self.replacing_command
            );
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
        warnings
    }
}
