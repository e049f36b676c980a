//! Restores the state of a lost cluster on one server, the *founder*.
//!
//! Until the rebuild is complete, that server keeps a note. Only with the note does a command go on with a server that is a
//! manager already.

use std::path::Path;

use backup::recovery_file;
use protocol::{defaults::DATA_PATH_PORT, finding::FindingCode, swarm::BackupKeys};
use serde::{Deserialize, Serialize};
use swarm_client::Error;

use super::saved_cluster::SavedCluster;
use crate::{
    contexts,
    servers::{
        addresses::{self, Encryption, TunnelPorts},
        handover, installation,
        saved_context::SavedContext,
        server::Server,
    },
    text,
};

const REHEARSAL_WARNING: &str = "This is a rehearsal: it sends no notifications and writes no backups. Its services still run \
     with your real secrets, so keep these servers from the real nodes and from services such as mail.";

/// What the founder remembers for a repeated command.
#[derive(Deserialize, Serialize)]
pub(super) struct RebuildNote {
    pub(super) is_rehearsal: bool,
    pub(super) saved: SavedCluster,
    /// The servers in the order of the first command, which decides the pairs with the lost nodes.
    logins: Vec<String>,
}

/// What the user has asked for.
pub(super) struct Founding<'f> {
    pub(super) keys: &'f BackupKeys,
    pub(super) package: Option<&'f Path>,
    pub(super) context_name: Option<&'f str>,
    pub(super) is_rehearsal: bool,
    pub(super) is_confirmed: bool,
}

impl RebuildNote {
    /// Returns the note of a server on which an unfinished command has restored the state.
    pub(super) fn on(server: &Server) -> Option<Self> {
        let note = Self::parse(server.rebuild_note())?;

        // The command may have ended before the restore, and the server may have joined a cluster since.
        let is_restored = server.cluster_id().as_ref() == Some(&note.saved.cluster_id)
            && note.saved.node(server.node_id.as_ref()?).is_some();
        is_restored.then_some(note)
    }

    /// Returns the position that a server had in the first command. Those that were added later come last.
    pub(super) fn rank_of(&self, login: &str) -> usize {
        self.logins.iter().position(|known| known == login).unwrap_or(self.logins.len())
    }

    fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }
}

impl Founding<'_> {
    /// Installs the blank servers, asks the user, and restores the state. Returns the position of the founder, with its note.
    pub(super) async fn run(&self, servers: &[Server]) -> Result<(usize, RebuildNote), Error> {
        if let Some(manager) = servers.iter().find(|server| server.is_manager()) {
            return Err(manager.error(
                "it is a manager of a cluster. To continue with its state, run `swarmctl cluster \
                 init --force-new-cluster` there; if that state is not needed, run `swarmctl \
                 cluster leave --force` there",
            ));
        }

        let blank =
            Vec::from_iter((0..servers.len()).filter(|&one| servers[one].node_id.is_none()));
        let Some(&first) = blank.first() else {
            return Err(Error::usage("all of these servers are in a cluster: add a blank one"));
        };
        if let Some(package) = installation::check_newcomers(self.package, servers)? {
            installation::install_newcomers(&package, servers, Encryption::Unset).await?;
        }

        let saved = self.read_backup(&servers[first]).await?;
        self.check(&saved, servers)?;

        let blank_servers = Vec::from_iter(blank.iter().map(|&one| &servers[one]));
        let tunnels =
            TunnelPorts { data_path: DATA_PATH_PORT as u16, encryption: Encryption::Unset };
        let addresses = addresses::choose(&blank_servers, &[], tunnels).await?;
        self.confirm(&saved, servers).await?;

        let chosen =
            saved.choose_founder(&Vec::from_iter(blank_servers.iter().map(|one| one.hostname())));
        let logins = servers.iter().map(|server| server.destination.to_string()).collect();
        let note = RebuildNote { is_rehearsal: self.is_rehearsal, saved, logins };
        self.restore(blank_servers[chosen], &addresses[chosen].to_string(), &note).await?;
        Ok((blank[chosen], note))
    }

    async fn read_backup(&self, server: &Server) -> Result<SavedCluster, Error> {
        server.report("reading the newest backup");

        let keys = recovery_file::encode(self.keys);
        let output = server.output_with_input(&["inspect_backup"], &keys).await?;
        serde_json::from_str(&server.checked(&output)?).map_err(|error| {
            server.error(format!("its swarmd describes the backup in an unknown form: {error}"))
        })
    }

    /// Fails if the old cluster still has a manager, or a server or a context is in the way.
    fn check(&self, saved: &SavedCluster, servers: &[Server]) -> Result<(), Error> {
        if let Some(address) = saved.answering_managers.first().filter(|_| !self.is_rehearsal) {
            return Err(Error::Failed(format!(
                "nothing was restored, because a manager of this cluster still answers at \
                 {address}. Continue with that manager, which has the newer state: use `swarmctl \
                 node replace`, or without a leader `swarmctl cluster init --force-new-cluster`. To \
                 test the backup beside the cluster, add --rehearse"
            )));
        }

        for server in servers.iter().filter(|server| server.node_id.is_some()) {
            let is_survivor = server.node_id.as_ref().is_some_and(|id| saved.node(id).is_some());
            if !is_survivor {
                return Err(server.in_other_cluster());
            }
            if self.is_rehearsal {
                return Err(server.error("it is a node of the real cluster: leave it out"));
            }
        }

        let destinations = Vec::from_iter(servers.iter().map(|one| one.destination.clone()));
        if !self.is_rehearsal {
            return SavedContext::find(self.context_name, Some(&saved.cluster_id), &destinations)
                .map(drop);
        }

        // The rehearsal has the ID of the real cluster, so that context would take it for the real one.
        let Some(real) = SavedContext::of_cluster(&saved.cluster_id) else { return Ok(()) };
        match servers.iter().find(|server| real.servers.contains(&server.destination)) {
            Some(listed) => Err(listed.error(format!(
                "the context of the real cluster leads there: first remove it from {}",
                contexts::file_of(&real.name)?.display()
            ))),
            None => Ok(()),
        }
    }

    async fn confirm(&self, saved: &SavedCluster, servers: &[Server]) -> Result<(), Error> {
        text::report(&saved.ages(&text::now()));
        if self.is_rehearsal {
            text::report_line(REHEARSAL_WARNING);
            return handover::confirm("Rehearse the rebuild?", self.is_confirmed).await;
        }

        let is_named = |id: &String| servers.iter().any(|one| one.node_id.as_ref() == Some(id));
        let lost = saved.nodes.iter().filter(|node| !is_named(&node.id));
        text::report_line(format!(
            "All later changes are lost, and so are the nodes {}. To keep a worker that has \
             survived, add its server to this command.",
            Vec::from_iter(lost.map(|node| node.hostname.as_str())).join(", ")
        ));

        let question = "Are these servers off, and shall the cluster be rebuilt?";
        handover::confirm(question, self.is_confirmed).await
    }

    async fn restore(
        &self,
        server: &Server,
        address: &str,
        note: &RebuildNote,
    ) -> Result<(), Error> {
        server.report(format!("restoring the state of the cluster at {address}"));

        let note = serde_json::to_string(note).expect("it has only plain values");
        server.checked(&server.output_with_input(&["note_rebuild"], &note).await?)?;

        let mut arguments = vec!["restore_cluster", address];
        if self.is_rehearsal {
            arguments.push("--rehearse");
        }
        let output =
            server.output_with_input(&arguments, &recovery_file::encode(self.keys)).await?;
        server.checked(&output)?;

        let messages = String::from_utf8_lossy(&output.stderr);
        let warnings = messages.lines().filter_map(|line| line.strip_prefix("Warning:"));
        let findings = warnings.map(|warning| FindingCode::NodeChange.general(warning.trim()));
        text::findings::print_all(&Vec::from_iter(findings));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note() -> RebuildNote {
        let logins = vec!["root@e".to_owned(), "root@d".to_owned()];
        RebuildNote { is_rehearsal: true, saved: SavedCluster::default(), logins }
    }

    #[test]
    fn repetition_keeps_the_first_order_of_the_servers() {
        let mut logins = ["root@added", "root@d", "root@e"];

        logins.sort_by_key(|login| note().rank_of(login));

        assert_eq!(logins, ["root@e", "root@d", "root@added"]);
    }

    #[test]
    fn damaged_note_is_no_note() {
        let whole = serde_json::to_string(&note()).unwrap();

        assert!(RebuildNote::parse(&whole).is_some());
        assert!((0..whole.len()).all(|length| RebuildNote::parse(&whole[..length]).is_none()));
    }
}
