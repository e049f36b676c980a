//! Warns of changes that leave two managers. Both are needed for a majority, so such a cluster fails more often than
//! one with a single manager.

use std::collections::BTreeSet;

use swarm_client::Client;

use crate::servers::formation::{TWO_MANAGERS_REMAIN, is_meant_to_manage};

pub(crate) const SECOND_MANAGER: &str = "two managers are less safe than one, because the cluster has no leader if either fails: \
     add a third with `swarmctl node promote NODE`, or demote one";

/// The IDs of the managers before a command. They are read first, because a demoted manager closes the connection.
pub(super) struct Managers(BTreeSet<String>);

impl Managers {
    /// Returns `None` after an error: a missing warning is no reason to refuse a change.
    pub(super) async fn read(client: &mut Client) -> Option<Self> {
        let nodes = client.all_nodes().await.ok()?;
        let managers = nodes.into_iter().filter(is_meant_to_manage);

        Some(Self(managers.map(|node| node.id).collect()))
    }

    pub(super) fn warning_after_promotion(
        &self,
        promoted_ids: &BTreeSet<String>,
    ) -> Option<&'static str> {
        let has_risen_to_two = self.0.union(promoted_ids).count() == 2 && self.0.len() < 2;

        has_risen_to_two.then_some(SECOND_MANAGER)
    }

    pub(super) fn warning_after_demotion(
        &self,
        demoted_ids: &BTreeSet<String>,
    ) -> Option<&'static str> {
        let remaining = self.0.difference(demoted_ids).count();
        let has_dropped_to_two = remaining == 2 && self.0.len() > 2;

        has_dropped_to_two.then_some(TWO_MANAGERS_REMAIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(managers: &[&str], demoted: &[&str]) -> Option<&'static str> {
        let to_set = |ids: &[&str]| ids.iter().map(ToString::to_string).collect();

        Managers(to_set(managers)).warning_after_demotion(&to_set(demoted))
    }

    #[test]
    fn several_demotions_are_counted_together() {
        assert_eq!(warning(&["a", "b", "c", "d"], &["a", "b"]), Some(TWO_MANAGERS_REMAIN));
        assert_eq!(warning(&["a", "b", "c"], &["a", "b"]), None);
    }

    #[test]
    fn change_of_a_worker_causes_no_warning() {
        assert_eq!(warning(&["a", "b"], &["worker"]), None);
        assert_eq!(warning(&["a", "b", "c"], &["worker"]), None);
    }
}
