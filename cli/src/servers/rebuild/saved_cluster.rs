//! The cluster in the newest backup, and which new server takes the place of each of its nodes.

use std::collections::BTreeMap;

use prost_types::Timestamp;
use serde::{Deserialize, Serialize};
use swarm_client::human::relative;

use crate::text::Page;

/// What `swarmd inspect --recovery-file` prints as JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct SavedCluster {
    pub(super) cluster_id: String,
    pub(super) saved_at_milliseconds: i64,
    /// The node that the restored manager is.
    pub(super) manager_node_id: String,
    pub(super) answering_managers: Vec<String>,
    pub(super) nodes: Vec<SavedNode>,
    pub(super) sets: Vec<SavedSet>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct SavedNode {
    pub(super) id: String,
    pub(super) hostname: String,
    pub(super) role: String,
    pub(super) labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct SavedSet {
    label: String,
    complete_at_milliseconds: Option<i64>,
    /// The writable mounts that no backup includes.
    unsaved: Vec<String>,
}

impl SavedNode {
    pub(super) fn is_manager(&self) -> bool {
        self.role == "manager"
    }
}

impl SavedCluster {
    pub(super) fn node(&self, id: &str) -> Option<&SavedNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Returns the position of the server that becomes the restored manager. That server gets the data and the labels of the
    /// manager which has saved the state, so it should have its name, and at least not that of another node.
    pub(super) fn choose_founder(&self, hostnames: &[&str]) -> usize {
        let manager = self.node(&self.manager_node_id);
        let is_namesake = |name: &&str| manager.is_some_and(|node| node.hostname == *name);
        let is_new_name = |name: &&str| self.nodes.iter().all(|node| node.hostname != *name);

        let namesake = hostnames.iter().position(is_namesake);
        namesake.or_else(|| hostnames.iter().position(is_new_name)).unwrap_or(0)
    }

    /// Says how old the state and the data of each project are, and what the backups lack.
    pub(super) fn ages(&self, now: &Timestamp) -> Page {
        let age = |milliseconds: i64| {
            let time = Timestamp { seconds: milliseconds / 1000, nanos: 0 };
            format!("saved {} ({time})", relative(&time, now))
        };

        let mut page = Page::default();
        page.line(format!(
            "The newest backup of the cluster was {}.",
            age(self.saved_at_milliseconds)
        ));
        for set in &self.sets {
            let age = set.complete_at_milliseconds.map_or("no complete backup".to_owned(), age);
            page.line(format!("  {}: {age}", set.label));
            for mount in &set.unsaved {
                page.line(format!("    not saved, so its service may start without data: {mount}"));
            }
        }
        page
    }
}

/// Returns for each lost node the position of the server that takes its place, if one is left. Equal host names come first,
/// and then the managers.
pub(super) fn pair(lost: &[&SavedNode], hostnames: &[&str]) -> Vec<Option<usize>> {
    let mut successors = vec![None; lost.len()];
    let mut free = Vec::from_iter(0..hostnames.len());

    let mut order = Vec::from_iter(0..lost.len());
    order.sort_by_key(|&node| (!lost[node].is_manager(), &lost[node].hostname, &lost[node].id));

    for &node in &order {
        let is_namesake = |server: &mut usize| hostnames[*server] == lost[node].hostname;
        successors[node] = free.extract_if(.., is_namesake).next();
    }

    order.retain(|&node| successors[node].is_none());
    for (node, server) in order.into_iter().zip(free) {
        successors[node] = Some(server);
    }
    successors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(hostname: &str, role: &str) -> SavedNode {
        SavedNode {
            id: hostname.into(),
            hostname: hostname.into(),
            role: role.into(),
            ..Default::default()
        }
    }

    #[test]
    fn founder_has_the_name_of_the_saving_manager_or_a_new_one() {
        let nodes = ["a", "b", "c"].map(|name| node(name, "manager")).to_vec();
        let saved = SavedCluster { manager_node_id: "b".into(), nodes, ..Default::default() };

        assert_eq!(saved.choose_founder(&["x", "y"]), 0);
        assert_eq!(saved.choose_founder(&["a", "x", "b"]), 2);
        assert_eq!(saved.choose_founder(&["a", "x", "c"]), 1);
        assert_eq!(saved.choose_founder(&["c", "a"]), 0);
    }

    #[test]
    fn namesakes_are_paired_first_and_then_the_managers() {
        let lost = [&node("a", "worker"), &node("b", "manager"), &node("c", "worker")];

        assert_eq!(pair(&lost, &["c", "x"]), [None, Some(1), Some(0)]);
        assert_eq!(pair(&lost, &["x", "y", "z", "spare"]), [Some(1), Some(0), Some(2)]);
    }

    #[test]
    fn one_server_succeeds_only_one_of_two_namesakes() {
        let twin = SavedNode { id: "twin".into(), ..node("a", "worker") };

        assert_eq!(pair(&[&node("a", "worker"), &twin], &["a"]), [Some(0), None]);
    }
}
