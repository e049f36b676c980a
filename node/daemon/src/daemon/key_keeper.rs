//! Keeps the key file of a manager as its cluster wants it, and has the log encrypted with a new data key.

use std::{path::PathBuf, time::Duration};

use actors_runtime::supervision::Address;
use actors_security::ca::logic::calls::unlock_key;
use actors_state::{
    log::{Reseal, Writer},
    raft::RaftGroup,
    store::Store,
};
use anyhow::{Context, Result, anyhow};
use node_os::{atomic_file::sync_folder, blocking::spawn_blocking};
use node_transport::identity::{self, DataKey, KeyFile, KeyFileAccess};
use protocol::{swarm::ManagerDescription, wire::GetUnlockKeyResponse};
use tokio::{sync::watch, time::sleep};

use super::NodeContext;
use crate::state_directory::CERTIFICATES;

/// The pause after each file of the log, in which it serves raft, and after each look at the store.
const PAUSE: Duration = Duration::from_millis(50);

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// What the key file depends on.
#[derive(Clone, PartialEq)]
struct KeyInputs {
    unlock_key: GetUnlockKeyResponse,
    request: u64,
    peers: Vec<u64>,
}

#[derive(Clone)]
pub(super) struct KeyKeeper {
    folder: PathBuf,
    key_access: KeyFileAccess,
    store: Store,
    group: RaftGroup,
    log: Address<Writer>,
    /// The keys of the log's cipher.
    data_keys: watch::Sender<Vec<DataKey>>,
    needs_new_private_key: watch::Sender<bool>,
    description: watch::Sender<ManagerDescription>,
}

impl NodeContext {
    /// Takes the unlock key of the cluster that this node joins as a manager.
    pub(super) fn lock_keys(&self, cluster: &GetUnlockKeyResponse) -> Result<(), identity::Error> {
        let lock = |file: &mut KeyFile| file.join_with_unlock_key(cluster);
        self.links.key_access.edit(&self.state.path().join(CERTIFICATES), lock).map(drop)
    }

    /// Reads the keys of the log.
    pub(super) fn data_keys(&self) -> Result<Vec<DataKey>> {
        let identity = self.identity()?;
        identity.data_key()?;
        // An earlier daemon may have ended before its change of the file was durable.
        sync_folder(&self.state.path().join(CERTIFICATES))
            .context("cannot write the state directory")?;
        Ok(identity.key_file.data_keys())
    }
}

impl KeyKeeper {
    pub(super) fn new(
        node: &NodeContext,
        store: Store,
        log: Address<Writer>,
        data_keys: watch::Sender<Vec<DataKey>>,
    ) -> Self {
        Self {
            folder: node.state.path().join(CERTIFICATES),
            key_access: node.links.key_access.clone(),
            store,
            group: node.dispatcher_handle.raft_group().clone(),
            log,
            data_keys,
            needs_new_private_key: node.needs_new_private_key.clone(),
            description: node.manager_description.clone(),
        }
    }

    pub(super) async fn run(self) {
        let (mut group, mut applied, mut has_asked) = (self.group.subscribe(), None, false);
        loop {
            let (index, inputs) = (self.store.view().index(), self.inputs());
            let is_done = applied == inputs && self.data_keys.borrow().len() == 1;
            let Some(inputs) = inputs.filter(|_| !is_done) else {
                tokio::select! {
                    biased;
                    Ok(()) = group.changed() => {}
                    _ = self.store.watch_cache().changed(index) => {}
                }
                sleep(PAUSE).await;
                continue;
            };
            // A manager that catches up passes through keys that the operator may have discarded.
            sleep(PAUSE).await;
            if self.inputs().as_ref() != Some(&inputs) {
                continue;
            }
            applied = match self.step(inputs.clone(), &mut has_asked).await {
                Ok(()) => Some(inputs),
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "change of keys failed, retrying");
                    sleep(RETRY_DELAY).await;
                    None
                }
            };
        }
    }

    /// `None` while this manager has no leader or no cluster object.
    fn inputs(&self) -> Option<KeyInputs> {
        let (view, group) = (self.store.view(), self.group.status());
        let members = group.leader.map(|_| group.members.iter().map(|member| member.raft_id))?;
        Some(KeyInputs {
            unlock_key: unlock_key(&view).ok()?,
            request: view.clusters().next()?.spec.data_key_request,
            peers: members.filter(|id| *id != group.raft_id).collect(),
        })
    }

    /// Publishes for which version of the cluster object the key file is written, or why the write
    /// has failed. A client that has changed the unlock key waits for this outcome.
    fn publish_outcome(&self, version: u64, edited: &Result<KeyFile>) {
        self.description.send_modify(|description| match edited {
            Ok(_) => {
                description.key_version = version;
                description.key_error.clear();
            }
            Err(error) => description.key_error = format!("{error:#}"),
        });
    }

    /// Applies the inputs, and takes one step of a rotation. `has_asked` is for the new private key.
    async fn step(&self, inputs: KeyInputs, has_asked: &mut bool) -> Result<()> {
        let version = inputs.unlock_key.version.unwrap_or_default().index;
        let follow = move |file: &mut KeyFile| {
            file.follow_unlock_key(&inputs.unlock_key);
            file.follow_request(inputs.request);
            file.follow_peers(inputs.peers.into_iter());
        };
        let edited = self.edit(follow).await;
        self.publish_outcome(version, &edited);
        let file = edited?;

        if !std::mem::replace(has_asked, file.needs_new_private_key()) && *has_asked {
            self.needs_new_private_key.send_replace(true);
        }

        let Some(pending) = file.pending_key else { return Ok(()) };
        if self.log.send(Reseal).await.map_err(|error| anyhow!("{error}"))?? {
            self.edit(move |file| file.finish_rotation(&pending)).await?;
            tracing::info!("data key rotated");
        }
        Ok(())
    }

    /// The log gets a key only when that is durable.
    async fn edit(&self, change: impl FnOnce(&mut KeyFile) + Send + 'static) -> Result<KeyFile> {
        let (key_access, folder) = (self.key_access.clone(), self.folder.clone());
        let edit = move || {
            let mut version = 0;
            let file = key_access.edit(&folder, |file| {
                version = file.lock_version;
                change(file);
            });
            file.map(|file| (version, file))
        };
        let (version, file) = spawn_blocking(edit).await??;
        if version != file.lock_version {
            tracing::info!(is_locked = file.unlock_key.is_some(), "unlock key changed");
        }
        // The file of a demoted manager has none, and its log is about to be deleted.
        let keys = file.data_keys();
        self.data_keys
            .send_if_modified(|known| !keys.is_empty() && std::mem::replace(known, keys) != *known);
        Ok(file)
    }
}
