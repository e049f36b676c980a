//! Finds out which parts of a session message have changed since the last one.

use std::collections::BTreeSet;

use bytes::Bytes;
use protocol::wire;

use crate::agent::traits::SessionUpdate;

/// The last values that managers have sent, over all sessions.
#[derive(Debug, Default)]
pub(super) struct SeenUpdates {
    /// The node object without its constantly changing parts.
    node: Option<Box<wire::Node>>,
    root: Bytes,
    /// The Lamport times of the network keys, which identify them.
    keys: BTreeSet<u64>,
}

impl SeenUpdates {
    /// Returns the changed parts of a message, and always the list of managers.
    pub(super) fn changed(&mut self, message: wire::SessionMessage) -> Vec<SessionUpdate> {
        let wire::SessionMessage { session_id: _, node, managers, network_bootstrap_keys, root_ca } =
            message;
        // Every list counts as an observation of the managers that it contains.
        let mut updates = vec![SessionUpdate::Managers(managers)];
        if let Some(node) = node {
            let node = Box::new(wire::Node { meta: None, status: None, ..node });
            if self.node.as_ref() != Some(&node) {
                self.node = Some(node.clone());
                updates.push(SessionUpdate::Node(node));
            }
        }
        if !root_ca.is_empty() && root_ca != self.root {
            self.root.clone_from(&root_ca);
            updates.push(SessionUpdate::Root(root_ca));
        }
        if network_bootstrap_keys.iter().any(|key| !self.keys.contains(&key.lamport_time)) {
            self.keys = network_bootstrap_keys.iter().map(|key| key.lamport_time).collect();
            updates.push(SessionUpdate::Keys(network_bootstrap_keys));
        }
        updates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(updates: &[SessionUpdate]) -> Vec<&'static str> {
        let name = |update: &SessionUpdate| match update {
            SessionUpdate::Managers(_) => "managers",
            SessionUpdate::Node(_) => "node",
            SessionUpdate::Root(_) => "root",
            SessionUpdate::Keys(_) => "keys",
            SessionUpdate::Removed | SessionUpdate::Duplicate(_) => "no news of a session message",
        };
        updates.iter().map(name).collect()
    }

    #[test]
    fn only_changed_parts_are_returned() {
        let mut seen = SeenUpdates::default();
        let key = |lamport_time| wire::EncryptionKey { lamport_time, ..Default::default() };
        let first = wire::SessionMessage {
            node: Some(wire::Node { id: "n".to_owned(), role: 0, ..Default::default() }),
            root_ca: "one".into(),
            network_bootstrap_keys: vec![key(1), key(2)],
            ..Default::default()
        };
        let changed = |change: fn(&mut wire::SessionMessage)| {
            let mut message = first.clone();
            change(&mut message);
            message
        };
        for (message, expected) in [
            (first.clone(), vec!["managers", "node", "root", "keys"]),
            (first.clone(), vec!["managers"]),
            (
                changed(|message| {
                    let node = message.node.as_mut().expect("a node");
                    node.status = Some(wire::NodeStatus::default());
                    node.meta = Some(wire::Meta::default());
                }),
                vec!["managers"],
            ),
            (
                changed(|message| message.node.as_mut().expect("a node").role = 1),
                vec!["managers", "node"],
            ),
            (changed(|message| message.node = None), vec!["managers"]),
            (changed(|message| message.root_ca = "two".into()), vec!["managers", "node", "root"]),
            (changed(|message| message.root_ca = Bytes::new()), vec!["managers"]),
        ] {
            assert_eq!(names(&seen.changed(message)), expected);
        }
        for (keys, expected) in [
            (vec![key(2)], vec!["managers"]),
            (vec![key(2), key(3)], vec!["managers", "keys"]),
            (vec![key(1)], vec!["managers", "keys"]),
        ] {
            let message =
                wire::SessionMessage { network_bootstrap_keys: keys, ..Default::default() };
            assert_eq!(names(&seen.changed(message)), expected);
        }
    }
}
