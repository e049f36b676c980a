//! Replaces the damaged log of a manager by one that begins with its intact part.
//!
//! The new log always belongs to a new raft group with one member. A member of several would have forgotten its votes.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use actors_runtime::environment::Clock;
use actors_security::ca::logic::calls::MANAGER_KEYS;
use actors_state::{
    log::{LogDamage, LogIdentity},
    raft::{GroupMember, as_restored, write_log},
    store::{Transaction, View},
};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use node_os::clock::SystemClock;
use node_transport::{
    identity::{Identity, KeyFile},
    remote::PersistentRemotes,
};
use prost_types::Timestamp;
use protocol::random::os_random;
use protocol::{
    objects::Cluster,
    remedy,
    wire::{EncryptionKey, NodeRole},
};
use rand::RngExt;

use super::{
    stopped_manager::{LoggedState, open_identity, read_state},
    with_log,
};
use crate::{
    configuration::Configuration,
    daemon::{
        damaged_log::{OtherManagers, missing_log},
        former_log::has_log,
        log_replacement::LogReplacement,
    },
    state_directory::{CERTIFICATES, RAFT, StateDirectory},
};

/// The flags of `swarmd repair`.
#[derive(Clone, Debug, Args)]
pub struct RepairOptions {
    /// State directory of the stopped manager
    #[arg(short = 'd', long)]
    state_dir: PathBuf,
    /// File with the unlock key of a locked manager
    #[arg(long, value_name = "PATH")]
    unlock_key_file: Option<PathBuf>,
    /// Repair even if the cluster had other managers, which must then stay off
    #[arg(long)]
    others_are_lost: bool,
    /// Say what would be lost, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Replaces a damaged log, and reports what is lost. Changes nothing unless the manager can start on the result.
pub async fn repair(options: RepairOptions, configuration: &Configuration) -> Result<()> {
    let path = &options.state_dir;
    ensure!(
        path.join(CERTIFICATES).is_dir(),
        "{} is not the state directory of a manager",
        path.display()
    );

    let state = StateDirectory::open(path)?;
    ensure!(
        LogReplacement::find_interrupted(path)?.is_none(),
        "an earlier repair was interrupted after it had written the new log: start swarmd, which \
         completes it"
    );
    ensure!(path.join(RAFT).is_dir() && has_log(&path.join(RAFT))?, missing_log(path));

    let identity = open_identity(&path.join(CERTIFICATES), options.unlock_key_file.as_deref())?;
    let LoggedState { view, members, damage } = read_state(&path.join(RAFT), &identity)?;
    let damage = damage.context("the log is intact, so nothing was changed: start swarmd")?;
    check_no_other_managers(&options, &identity, &members)?;
    check_usable(&view, &identity)?;

    let mut lines = describe_loss(&damage, &view);
    if options.dry_run {
        lines.push("Nothing was changed.".to_owned());
    } else {
        let kept = replace_log(&state, &identity, &view, configuration).await?;
        lines.extend(next_steps(&kept));
        lines.extend(step_for_other_managers(&view, &identity));
    }

    writeln!(io::stdout(), "{}", lines.join("\n")).ok();
    for warning in warnings(&options) {
        writeln!(io::stderr(), "Warning: {warning}").ok();
    }
    Ok(())
}

/// Fails unless a manager with this identity can start on a state.
fn check_usable(view: &View, identity: &Identity) -> Result<()> {
    const WAY_OUT: &str = "nothing was changed. Restore a backup with `swarmd restore`";

    let Some(cluster) = view.default_cluster() else {
        bail!("the log has no intact beginning, so {WAY_OUT}");
    };
    ensure!(
        view.node(identity.node_id()).is_some_and(|node| node.role == NodeRole::Manager as i32),
        "the intact part of the log is from before this node became a manager, so {WAY_OUT}"
    );
    ensure!(
        identity.chain.verify(&cluster.root_ca.ca_cert, &SystemClock.now()).is_ok(),
        "the intact part of the log is from before a root rotation, so {WAY_OUT}"
    );
    Ok(())
}

/// Fails while other managers may hold the whole state, because a repair would make two clusters with one identity.
fn check_no_other_managers(
    options: &RepairOptions,
    identity: &Identity,
    members: &[GroupMember],
) -> Result<()> {
    let remotes = PersistentRemotes::open(&options.state_dir, None)
        .context("cannot read state.json in the state directory")?;

    let own_id = identity.node_id();
    let known = OtherManagers::known_to(own_id, &remotes);

    match known.or_else(|| OtherManagers::among(own_id, members)) {
        Some(others) if !options.others_are_lost => {
            bail!("nothing was changed. {}", others.advice(&options.state_dir))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the folder that keeps the damaged log.
async fn replace_log(
    state: &StateDirectory,
    identity: &Identity,
    view: &View,
    configuration: &Configuration,
) -> Result<PathBuf> {
    let member = LogIdentity {
        raft_id: os_random().random_range(1..=u64::MAX),
        node_id: identity.node_id().to_string(),
        cluster_id: identity.cluster_id().to_string(),
    };
    // The manager announces its real address when it starts.
    let address = configuration.advertised(configuration.listen_remote_api);
    let marked = as_restored(&with_present_unlock_key(view, &identity.key_file)?)?;

    let replacement = LogReplacement::begin(state.path())?;
    let write = async |log: &_| write_log(log, member, address, &marked).await;
    with_log(&replacement.new_log(), identity.key_file.data_keys(), write).await??;

    replacement.finish()
}

/// Returns the state with the unlock key of the key file, if that is newer. The manager would otherwise print an old key, and
/// need the new one at its next start.
fn with_present_unlock_key(view: &View, key_file: &KeyFile) -> Result<View> {
    let stored = view.default_cluster().context("the log has no cluster object")?;
    if key_file.lock_version <= stored.meta.version {
        return Ok(view.clone());
    }

    let mut cluster = Cluster::clone(stored);
    let encryption = Arc::make_mut(&mut cluster.spec).encryption_config.get_or_insert_default();
    encryption.auto_lock_managers = key_file.unlock_key.is_some();

    let keys = &mut Arc::make_mut(&mut cluster.rest).unlock_keys;
    keys.retain(|key| key.subsystem != MANAGER_KEYS);
    if let Some(present) = &key_file.unlock_key {
        let key = present.0.to_vec().into();
        keys.push(EncryptionKey { subsystem: MANAGER_KEYS.into(), key, ..Default::default() });
    }

    let mut change = Transaction::begin(view);
    change.update(cluster)?;
    Ok(change.seal(view.index() + 1, SystemClock.now()).view)
}

fn describe_loss(damage: &LogDamage, view: &View) -> Vec<String> {
    let times = view.objects().filter_map(|object| object.meta().updated_at);
    let seconds = times.map(|time| time.seconds).max().unwrap_or_default();
    let last_write = Timestamp { seconds, nanos: 0 };

    let loss = match damage.lost_entry_count {
        0 => "No later entry is known, but the damaged part may have held some".to_owned(),
        count => format!("The later entries are lost, at least {count} of them"),
    };

    vec![
        format!("{}.", damage.error),
        format!(
            "The intact part has {} objects, and the changes until {last_write}. {loss}.",
            view.objects().count()
        ),
    ]
}

fn next_steps(kept: &Path) -> Vec<String> {
    vec![
        "The log is repaired, with this node as the only manager. Check the disk, start swarmd, \
         and deploy the lost changes again."
            .to_owned(),
        format!(
            "The damaged log is kept, with the secrets of the cluster. Once all is well, delete \
             it with {}.",
            remedy::delete_folder(kept.display())
        ),
    ]
}

/// Says how the other managers leave the list of nodes, in which they would look like servers to start.
fn step_for_other_managers(view: &View, identity: &Identity) -> Option<String> {
    let others = view.nodes().filter(|node| node.id != *identity.node_id());
    let managers = others.filter(|node| node.role == NodeRole::Manager as i32);
    let removals =
        Vec::from_iter(managers.map(|node| remedy::remove_node_by_force(&node.id).to_string()));

    (!removals.is_empty()).then(|| {
        format!(
            "After the start, remove the other managers that are lost with {}.",
            removals.join(" and ")
        )
    })
}

fn warnings(options: &RepairOptions) -> Vec<&'static str> {
    let mut warnings = vec![
        "tasks from the lost entries stop, and nodes that joined in them must join again. Let \
         them join before you deploy, so that `up` finds the data on them.",
        "keys of operators, join tokens and nodes that were withdrawn in the lost entries work \
         again: withdraw them once more.",
    ];

    if options.others_are_lost {
        warnings.push(
            "other nodes that are still managers must stay off. With them there would be two \
             clusters with one identity.",
        );
    }
    warnings
}
