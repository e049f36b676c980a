//! Nodes that their cluster has removed. They can only join again as new nodes, with a token.

use std::{convert::Infallible, fs, io, path::Path, sync::Arc, time::Duration};

use actors_agent::agent::AgentHandle;
use anyhow::{Context, Result};
use bytes::Bytes;
use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use node_os::atomic_file::{MODE_PRIVATE, sync_folder, write_durable};
use node_transport::{
    identity::Issuer,
    remote::{PersistentRemotes, Removal},
};
use protocol::id::NodeId;
use tokio::time::sleep;

use crate::{
    configuration::Configuration,
    state_directory::{CERTIFICATES, MIRRORS, RAFT, RAFT_GONE, SETTINGS, WORKER, node_id},
};

/// The marker file, which contains the ID of the removed node.
const REMOVED: &str = "removed";

/// The marker file of a node that leaves, and whose tasks may still run.
const LEAVING: &str = "leaving";

/// How often a node that leaves repeats that to its agent, whose actors may restart.
const LEAVE_INTERVAL: Duration = Duration::from_secs(5);

/// Why the cluster rejects this node.
#[derive(Debug, thiserror::Error)]
pub enum Rejected {
    /// It was removed.
    #[error(
        "node {0} was removed from its cluster, and its tasks are stopped: start swarmd with \
         --join-addr and --join-token to join again"
    )]
    Removed(String),
    /// The cluster has no record of the node, and the node has the flags to join again.
    #[error("the cluster has no record of this node")]
    Forgotten,
    /// Another machine has the same identity.
    #[error("{0}")]
    Duplicate(String),
}

/// Records that the cluster has removed this node. Its state is kept until it joins again.
pub(super) fn mark(state: &Path, node_id: &NodeId) -> io::Result<()> {
    write_durable(state, REMOVED, node_id.as_str().as_bytes(), MODE_PRIVATE)
}

/// Records that this node leaves, so that its next start continues with that.
pub(crate) fn mark_leaving(state: &Path) -> Result<()> {
    write_durable(state, LEAVING, b"", MODE_PRIVATE).context("cannot write the state directory")
}

pub(crate) fn is_leaving(state: &Path) -> bool {
    state.join(LEAVING).exists()
}

/// Has the agent remove all tasks. It then reports the removal of the node, which ends the daemon.
pub(crate) async fn leave(agent: &AgentHandle) -> Infallible {
    tracing::info!("leaving the cluster, stopping all tasks");
    loop {
        agent.leave().await;
        sleep(LEAVE_INTERVAL).await;
    }
}

/// Deletes the state of a removed node that is configured to join again or to wait. Fails if it is not: the
/// node would become the first manager of a new cluster.
pub(crate) fn prepare(state: &Path, configuration: &Configuration) -> Result<()> {
    let removed = match fs::read_to_string(state.join(REMOVED)) {
        Ok(removed) => removed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error).context(UNREADABLE),
    };
    if node_id(state).is_some_and(|present| present.as_str() != removed) {
        // The node has joined again, and was killed before it deleted the marker file.
        return Ok(());
    }
    if !configuration.can_join() && !configuration.idle {
        return Err(Rejected::Removed(removed).into());
    }

    // The raft log may have writes that the cluster lacks. It is kept unless the operator has told
    // the node to leave, or the key file that decrypts the log is gone.
    let keeps_log = !is_leaving(state) && state.join(CERTIFICATES).exists();
    if keeps_log {
        super::former_log::set_aside(state)?;
    } else {
        super::former_log::delete_images(state);
    }

    tracing::info!(node_id = removed, "deleting the state of the removed node");
    // Mirrors may have read-only folders, which stop a plain deletion without root rights.
    node_executor::mirror::delete(&state.join(MIRRORS)).context(UNREADABLE)?;
    for folder in [CERTIFICATES, RAFT, RAFT_GONE, WORKER] {
        absent(fs::remove_dir_all(state.join(folder))).context(UNREADABLE)?;
    }
    for file in [PersistentRemotes::FILE, SETTINGS, LEAVING] {
        absent(fs::remove_file(state.join(file))).context(UNREADABLE)?;
    }
    if configuration.idle { unmark(state) } else { Ok(()) }
}

/// Marks a node as removed that has failed to create or to join a cluster.
pub(crate) fn abandon(state: &Path) -> Result<()> {
    mark(state, &node_id(state).unwrap_or_default()).context(UNREADABLE)
}

/// Deletes the marker file, because the node belongs to a cluster.
pub(super) fn unmark(state: &Path) -> Result<()> {
    let marker = state.join(REMOVED);
    if marker.exists() {
        fs::remove_file(marker).and_then(|()| sync_folder(state)).context(UNREADABLE)?;
    }
    Ok(())
}

const UNREADABLE: &str = "the state of the removed node cannot be deleted";

fn absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Checks the errors of the CA for the removal of this node: a node with an expired certificate
/// learns of it in no other way.
pub(super) struct ObservedIssuer<I> {
    pub(super) issuer: Arc<I>,
    pub(super) removal: Removal,
}

impl<I: Issuer> Issuer for ObservedIssuer<I> {
    fn issue(&self, csr: String) -> BoxFuture<'static, Result<Bytes, String>> {
        let removal = self.removal.clone();
        let issued = self.issuer.issue(csr);
        issued.inspect_err(move |refusal| _ = removal.observe(refusal)).boxed()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn configuration(words: &[&str]) -> Configuration {
        let all = ["swarmd"].iter().chain(words);
        Configuration::try_parse_from(all).expect("a configuration")
    }

    #[test]
    fn removed_node_starts_only_to_join_again_and_keeps_nothing() {
        let state = tempfile::tempdir().expect("a folder");
        let state = state.path();
        let token = "SWMTKN-1-5y8v5ewc94x6l0plk4mc7ye8zwjmxjadsx0bbjnn5i3p0lhx7a-\
                     5v2ilk0egmmnkxcbhl0lqhv29";
        let invited = configuration(&["--join-addr", "m:4242", "--join-token", token]);
        let files = ["certificates/swarm-node.crt", "raft/log", "worker/tasks/db", "state.json"];
        for file in files {
            fs::create_dir_all(state.join(file).parent().expect("a folder")).expect("created");
            fs::write(state.join(file), "x").expect("written");
        }
        prepare(state, &invited).expect("nothing is to be done");
        assert!(files.iter().all(|file| state.join(file).exists()), "it was not removed");

        mark(state, &"n1".into()).expect("noted");
        for words in [&[][..], &["--join-addr", "m:4242"]] {
            let refused =
                prepare(state, &configuration(words)).expect_err("it is no first manager");
            let text = refused.to_string();
            assert!(
                text.contains("node n1 was removed") && text.contains("--join-token"),
                "{text}"
            );
        }
        assert!(files.iter().all(|file| state.join(file).exists()), "it is not to join");
        prepare(state, &invited).expect("it may join");
        assert!(files.iter().all(|file| !state.join(file).exists()), "nothing is kept");
        prepare(state, &configuration(&[])).expect_err("it has not joined yet");
        unmark(state).expect("it has joined");
        prepare(state, &configuration(&[])).expect("it is a node like others");
    }
}
