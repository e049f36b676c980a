//! The problems of nodes and managers.

use protocol::{
    condition::{ConditionKind, NodeCondition},
    remedy,
    swarm::{
        ClusterSummary, MemberSummary, NodeReason, NodeSummary, Problem,
        problem::{Cause, Severity},
        problem_subject::Kind,
    },
    wire::{NodeRole, node_status::State},
};
use rollout::health;

use crate::draft::{Draft, node_argument, subject};

const DISK_ERROR: &str = "disk error";

/// What a silent node means for the raft group.
#[derive(Clone, Copy, PartialEq)]
enum Standing {
    MissingVoter,
    /// A recovery has made a new group without this manager. Or it was promoted, and has not joined yet.
    LeftOutManager,
    Other,
}

pub(crate) fn problems(summary: &ClusterSummary) -> Vec<Problem> {
    let members = summary.raft.iter().flat_map(|raft| &raft.members);
    let mut unreachable =
        Vec::from_iter(members.filter(|member| member.is_voter && !member.is_reachable));

    let mut found = Vec::new();
    for node in &summary.nodes {
        let member = unreachable.extract_if(.., |member| member.node_id == node.id).next();

        if state_of(node) != State::Ready {
            let standing = match member {
                Some(_) => Standing::MissingVoter,
                None if is_manager_outside_raft(summary, node) => Standing::LeftOutManager,
                None => Standing::Other,
            };
            found.push(silent_node(node, standing));
        } else if let Some(member) = member {
            found.push(unreachable_manager(member, &node.name));
            found.extend(conditions(node));
        } else {
            found.extend(conditions(node));
        }
    }

    let without_node = unreachable.into_iter();
    found.extend(without_node.map(|member| unreachable_manager(member, &member.node_id)));
    found
}

fn state_of(node: &NodeSummary) -> State {
    node.status.as_ref().map(|status| status.state()).unwrap_or_default()
}

fn is_manager_outside_raft(summary: &ClusterSummary, node: &NodeSummary) -> bool {
    let Some(raft) = &summary.raft else { return false };

    node.role() == NodeRole::Manager && raft.members.iter().all(|member| member.node_id != node.id)
}

fn silent_node(node: &NodeSummary, standing: Standing) -> Problem {
    let subject = subject::node(node);
    let is_down = state_of(node) == State::Down;

    // Every reason of the dispatcher is a missing heartbeat. They differ by its own state, which tells an operator nothing.
    let status = node.status.clone().unwrap_or_default();
    let has_foreign_reason =
        is_down && status.reason() == NodeReason::Unspecified && !status.message.is_empty();
    let mut reason =
        if has_foreign_reason { status.message } else { "it sends no heartbeats".to_owned() };

    let mut remedy = "start the server, or read `journalctl -u swarmd` on it".to_owned();
    match standing {
        Standing::MissingVoter => {
            reason += "; it is a manager, and the cluster needs a majority of its managers";
            remedy += "; with autolock, also run `swarmctl cluster unlock` there";
        }
        Standing::LeftOutManager => {
            // The command has the ID, because a restored manager may have the hostname of an old one.
            let removal = remedy::remove_node_by_force(&node.id);

            reason += "; it is listed as a manager, but has no vote";
            remedy = format!(
                "after a restore, a repair or a forced recovery, keep the server off and run \
                 {}, which restores its data, or {removal}; otherwise {remedy}",
                remedy::replace_node(&node.id)
            );
        }
        Standing::Other => {}
    }

    if is_down && standing != Standing::LeftOutManager {
        let replacement = remedy::replace_node(node_argument(&subject));
        remedy += &format!("; if it is lost for good, run {replacement}");
    }

    let is_missing_voter = standing == Standing::MissingVoter;
    let draft = Draft {
        cause: Cause::NodeOutage,
        severity: if is_down || is_missing_voter { Severity::Bad } else { Severity::Warning },
        condition: node_health(node).1,
        reason,
        remedy,
    };
    draft.about(subject)
}

/// Reports a voter that sends no raft messages, which brings the cluster closer to losing its majority. This is also the
/// first sign of a dead manager, so it has the same cause.
fn unreachable_manager(member: &MemberSummary, name: &str) -> Problem {
    let draft = Draft {
        cause: Cause::NodeOutage,
        severity: Severity::Bad,
        condition: "unreachable",
        reason: format!("no raft messages from {}", member.address),
        remedy: "check its disk and its port, and read `journalctl -u swarmd` on it".to_owned(),
    };
    draft.about(subject::new(Kind::Manager, &member.node_id, name))
}

fn conditions(node: &NodeSummary) -> Vec<Problem> {
    let subject = subject::node(node);
    let to_problem = |NodeCondition { kind, message, .. }| {
        let is_of_state_disk = kind == ConditionKind::StateDiskFailed;
        let draft = Draft {
            cause: cause_of(kind),
            severity: if kind.is_warning() { Severity::Warning } else { Severity::Bad },
            condition: if is_of_state_disk { DISK_ERROR } else { kind.phrase() },
            reason: message,
            remedy: format!(
                "{}; {command} has the details",
                kind.remedy(),
                command = remedy::inspect_node(node_argument(&subject))
            ),
        };
        draft.about(subject.clone())
    };
    node.conditions().into_iter().map(to_problem).collect()
}

/// A disk that is low and then full has one problem, which gets worse.
fn cause_of(kind: ConditionKind) -> Cause {
    match kind {
        ConditionKind::EngineStopped | ConditionKind::EngineHung => Cause::Engine,
        ConditionKind::StateDiskFailed => Cause::StateDisk,
        ConditionKind::EngineDiskFull | ConditionKind::EngineDiskLow => Cause::EngineDisk,
        ConditionKind::VolumeDiskFull | ConditionKind::VolumeDiskLow => Cause::VolumeDisk,
        ConditionKind::MemoryLow => Cause::MemoryLow,
        ConditionKind::Unreachable => Cause::Isolation,
    }
}

/// Returns how a node is doing, with a word for it.
pub fn node_health(node: &NodeSummary) -> (health::Severity, &'static str) {
    use health::Severity::{Bad, Busy, Good, Off, Warning};

    match state_of(node) {
        State::Down => return (Bad, "down"),
        State::Unknown | State::Disconnected => return (Warning, "not responding"),
        State::Ready if !node.disk_error.is_empty() => return (Bad, DISK_ERROR),
        State::Ready => {}
    }

    if let Some(worst) = node.conditions().first() {
        let severity = if worst.kind.is_warning() { Warning } else { Bad };
        return (severity, worst.kind.phrase());
    }

    match node.availability.as_str() {
        "drain" if node.tasks > 0 => (Busy, "draining"),
        "drain" => (Off, "drained"),
        "pause" => (Off, "paused"),
        _ => (Good, "ready"),
    }
}
