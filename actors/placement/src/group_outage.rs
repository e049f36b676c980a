//! Decides whether the stop of some tasks leaves a group without two of its members. A group usually survives the loss
//! of only one. Drains, moves, exports and backups all ask this module.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::objects::Task;
use rollout::group::{Group, group_of};

use crate::lost::condition;

/// The members of one group that would not serve after a stop, by their names.
#[derive(Default)]
pub struct GroupOutage {
    group: String,
    /// All their serving tasks stop.
    stopped: Vec<String>,
    /// They do not serve even now.
    unready: Vec<String>,
}

/// Returns the groups that may stop serving if the tasks stop that `stops` selects.
pub fn outages(view: &View, stops: impl Fn(&Task) -> bool) -> Vec<GroupOutage> {
    let mut groups = BTreeMap::<Group<'_>, GroupOutage>::new();

    for service in view.services() {
        let Some(group) = group_of(&service.spec) else { continue };
        let tasks = view.tasks_of_service(&service.id);
        let serving = Vec::from_iter(tasks.filter(|task| condition(view, task).is_serving()));

        let outage = groups.entry(group).or_insert_with(|| GroupOutage::new(group.name));
        if serving.is_empty() {
            outage.unready.push(service.name().to_owned());
        } else if serving.iter().all(|task| stops(task)) {
            outage.stopped.push(service.name().to_owned());
        }
    }

    groups.into_values().filter(GroupOutage::is_caused_by_stop).collect()
}

impl GroupOutage {
    fn new(group: &str) -> Self {
        Self { group: group.to_owned(), ..Default::default() }
    }

    fn is_caused_by_stop(&self) -> bool {
        let absent_members = self.stopped.len() + self.unready.len();
        !self.stopped.is_empty() && absent_members > 1
    }

    /// Whether a wait can prevent the outage, because only one member stops, and others are not ready yet.
    pub fn ends_when_others_are_ready(&self) -> bool {
        self.stopped.len() == 1
    }

    /// Returns the warning. `operation` is what stops the tasks, such as "drain".
    pub fn describe(&self, operation: &str) -> String {
        let mut stopped = self.stopped.clone();
        stopped.sort_unstable();
        let stopped = stopped.join(" and ");

        let cause = match self.unready.iter().min() {
            Some(unready) => format!("stops {stopped} while {unready} is not ready"),
            None => format!("stops {stopped} together"),
        };
        format!("group {} may stop serving, because the {operation} {cause}", self.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(stopped: &[&str], unready: &[&str]) -> Option<String> {
        let names = |members: &[&str]| members.iter().map(|name| (*name).to_owned()).collect();
        let outage =
            GroupOutage { group: "etcd".into(), stopped: names(stopped), unready: names(unready) };

        outage.is_caused_by_stop().then(|| outage.describe("drain"))
    }

    #[test]
    fn group_survives_the_stop_of_one_member() {
        assert_eq!(warning(&["a"], &[]), None);
    }

    #[test]
    fn stop_without_a_member_is_not_blamed_for_an_outage() {
        assert_eq!(warning(&[], &["a", "b"]), None);
    }

    #[test]
    fn stop_of_two_members_is_named() {
        let expected = "group etcd may stop serving, because the drain stops a and b together";
        assert_eq!(warning(&["b", "a"], &[]).unwrap(), expected);
    }

    #[test]
    fn stop_of_a_member_while_another_is_down_is_named() {
        let expected =
            "group etcd may stop serving, because the drain stops a while b is not ready";
        assert_eq!(warning(&["a"], &["b"]).unwrap(), expected);
    }
}
