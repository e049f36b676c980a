//! When a member of a group may stop. A group usually survives the loss of only one member, so its members take turns.
//! Rollouts, restarts, drains, moves, exports and backups all ask [`MemberState::waits_for`].

use protocol::wire::Task;

use crate::{
    health::{TaskCondition, has_turned_unhealthy},
    object::task::is_wanted,
};

/// How a member of a group is doing. Members take their turns in the order of these states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// It lacks a task that serves.
    Unready,
    /// It has served, and now fails its health checks. It may be copying its data to another member.
    Unhealthy,
    /// It serves, but its update has not ended. Only the rollout that writes it can tell.
    Updating,
    /// It serves, and will go on.
    Settled,
}

impl MemberState {
    /// Judges a member by its tasks, of which `needed` must serve. A task that was told to stop does not count.
    pub fn of<'t>(tasks: impl IntoIterator<Item = &'t Task>, needed: u64) -> Self {
        let wanted = Vec::from_iter(tasks.into_iter().filter(|task| is_wanted(task)));
        let serving = wanted.iter().filter(|task| TaskCondition::of(task).is_serving());

        if serving.count() as u64 >= needed {
            Self::Settled
        } else if wanted.into_iter().any(has_turned_unhealthy) {
            Self::Unhealthy
        } else {
            Self::Unready
        }
    }

    /// Whether the stop of a member must wait for a fellow member. `stops_too` says that the fellow is about to stop.
    ///
    /// A serving member stops alone, and only while all others are settled. An unhealthy member waits for those that
    /// may be receiving its data. The stop of an unready member takes nothing from the group.
    pub fn waits_for(self, fellow: Self, stops_too: bool) -> bool {
        match self {
            Self::Unready => false,
            Self::Unhealthy => matches!(fellow, Self::Unready | Self::Updating),
            Self::Updating | Self::Settled => stops_too || fellow != Self::Settled,
        }
    }
}

/// A member of a group, at the moment when an operation wants to stop some tasks.
#[derive(Clone, Copy, Debug)]
pub struct Member<'n> {
    pub name: &'n str,
    pub state: MemberState,
    /// Whether the operation stops the tasks to which the member owes its state.
    pub stops: bool,
    /// Whether it has a task that is on its way to serving, and that the operation does not stop.
    pub is_starting: bool,
    /// Whether a transfer of its data keeps it from starting.
    pub is_held: bool,
}

impl Member<'_> {
    fn waits_for(&self, fellow: &Member<'_>) -> bool {
        self.name != fellow.name && self.state.waits_for(fellow.state, fellow.stops)
    }
}

/// A stop that is out of turn, so that a group may stop serving.
#[derive(Debug)]
pub struct GroupOutage {
    group: String,
    /// The names of the members that stop, sorted.
    stopped: Vec<String>,
    /// The first name among the other members that the stop should wait for.
    pub awaited: Option<String>,
    /// Whether one of those members is starting, so that a wait is likely to prevent the outage.
    pub is_for_start: bool,
    /// Whether one of those members starts again when the transfer of its data ends.
    pub awaits_transfer: bool,
}

/// Returns the outages that an operation would cause now. Each entry of `groups` has a name and all members.
pub fn outages<'n>(
    groups: impl IntoIterator<Item = (&'n str, Vec<Member<'n>>)>,
) -> Vec<GroupOutage> {
    groups.into_iter().filter_map(|(name, members)| GroupOutage::of(name, members)).collect()
}

impl GroupOutage {
    fn of(group: &str, mut members: Vec<Member<'_>>) -> Option<Self> {
        members.sort_by_key(|member| member.name);
        let stopped = Vec::from_iter(members.iter().filter(|member| member.stops));

        let is_in_the_way =
            |fellow: &&Member<'_>| stopped.iter().any(|member| member.waits_for(fellow));
        let mut in_the_way = Vec::from_iter(members.iter().filter(is_in_the_way));
        if in_the_way.is_empty() {
            return None;
        }

        // No wait helps against a member that the same operation stops.
        in_the_way.retain(|fellow| !fellow.stops);
        Some(Self {
            group: group.to_owned(),
            stopped: stopped.iter().map(|member| member.name.to_owned()).collect(),
            awaited: in_the_way.first().map(|fellow| fellow.name.to_owned()),
            is_for_start: in_the_way.iter().any(|fellow| fellow.is_starting),
            awaits_transfer: in_the_way.iter().any(|fellow| fellow.is_held),
        })
    }

    /// Returns the warning. `operation` is what stops the tasks, such as "drain".
    pub fn describe(&self, operation: &str) -> String {
        let stopped = self.stopped.join(" and ");
        let cause = match &self.awaited {
            Some(awaited) => format!("stops {stopped} while {awaited} is not ready"),
            None => format!("stops {stopped} together"),
        };
        format!("group {} may stop serving, because the {operation} {cause}", self.group)
    }
}
