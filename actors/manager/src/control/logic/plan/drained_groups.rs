//! Warns of a drain that leaves a group without two of its members. A group usually survives the loss of only one.

use std::collections::BTreeMap;

use actors_placement::lost::condition;
use actors_state::store::View;
use protocol::id::NodeId;
use rollout::group::{Group, group_of};

/// The members of one group that would not serve during a drain, by their names.
#[derive(Default)]
struct AbsentMembers<'v> {
    /// They serve only on the drained node.
    drained: Vec<&'v str>,
    /// They do not serve even now.
    unready: Vec<&'v str>,
}

/// Returns a warning for each group that may stop serving during the drain of a node.
pub(super) fn warnings(view: &View, node: &NodeId) -> Vec<String> {
    let mut groups = BTreeMap::<Group<'_>, AbsentMembers<'_>>::new();

    for service in view.services() {
        let Some(group) = group_of(&service.spec) else { continue };
        let tasks = view.tasks_of_service(&service.id);
        let serving = Vec::from_iter(tasks.filter(|task| condition(view, task).is_serving()));

        let absent = groups.entry(group).or_default();
        if serving.is_empty() {
            absent.unready.push(service.name());
        } else if serving.iter().all(|task| task.node_id == *node) {
            absent.drained.push(service.name());
        }
    }

    groups.into_iter().filter_map(|(group, absent)| absent.describe_outage(group.name)).collect()
}

impl AbsentMembers<'_> {
    fn describe_outage(mut self, group: &str) -> Option<String> {
        self.drained.sort_unstable();
        self.unready.sort_unstable();
        let drained = self.drained.join(" and ");

        let cause = match (self.drained.len(), self.unready.first()) {
            (0, _) | (1, None) => return None,
            (_, Some(unready)) => format!("stops {drained} while {unready} is not ready"),
            (_, None) => format!("stops {drained} together"),
        };
        Some(format!("group {group} may stop serving, because the drain {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outage(drained: &[&'static str], unready: &[&'static str]) -> Option<String> {
        AbsentMembers { drained: drained.to_vec(), unready: unready.to_vec() }
            .describe_outage("etcd")
    }

    #[test]
    fn group_survives_the_drain_of_one_member() {
        assert_eq!(outage(&["a"], &[]), None);
    }

    #[test]
    fn drain_without_a_member_is_not_blamed_for_an_outage() {
        assert_eq!(outage(&[], &["a", "b"]), None);
    }

    #[test]
    fn drain_of_two_members_is_named() {
        let expected = "group etcd may stop serving, because the drain stops a and b together";
        assert_eq!(outage(&["b", "a"], &[]).unwrap(), expected);
    }

    #[test]
    fn drain_of_a_member_while_another_is_down_is_named() {
        let expected =
            "group etcd may stop serving, because the drain stops a while b is not ready";
        assert_eq!(outage(&["a"], &["b"]).unwrap(), expected);
    }
}
