//! Supplies the reason of a text that comes without one: from Docker, from release 0.6, from storage, or from an
//! executor, whose errors are texts.

use super::render::{
    self, DETAIL_SEPARATOR, FAILED_TASK, LOST_CHAIN, NAME_TAKEN, NO_TASK, beginning,
};
use crate::swarm::{
    NodeReason, PlacementFilter, RouteReason, StatusReason, TaskReason, UpdateReason,
    update_reason::Kind,
};

/// Part of the error of a program that the kernel has killed for lack of memory.
const OUT_OF_MEMORY: &str = "out of memory";

/// The reasons that the beginning of a text shows. `Waiting` is last, because two others begin with its words.
const KNOWN_BY_BEGINNING: [StatusReason; 17] = [
    StatusReason::Pulled,
    StatusReason::Evicted,
    StatusReason::DiskFailed,
    StatusReason::Stalled,
    StatusReason::Abandoned,
    StatusReason::DataLeft,
    StatusReason::DataAwaited,
    StatusReason::Unplaced,
    StatusReason::ProgramExit,
    StatusReason::BetweenStarts,
    StatusReason::Restarted,
    StatusReason::DeadContainer,
    StatusReason::HealthCheck,
    StatusReason::NoListener,
    StatusReason::WrongTarget,
    StatusReason::PreStopFailed,
    StatusReason::Waiting,
];

/// The reasons whose sentences may be quoted as the cause of another error.
const KNOWN_ANYWHERE: [StatusReason; 2] = [StatusReason::NoVolume, StatusReason::NoAddress];

/// The kinds whose sentences have a fixed beginning.
const UPDATE_KINDS: [Kind; 9] = [
    Kind::Updating,
    Kind::RollingBack,
    Kind::RollbackRequested,
    Kind::UpdateCompleted,
    Kind::RollbackCompleted,
    Kind::PausedByUser,
    Kind::UpdatePaused,
    Kind::RollbackPaused,
    Kind::RolledBack,
];

const NODE_REASONS: [NodeReason; 5] = [
    NodeReason::NewLeader,
    NodeReason::Silent,
    NodeReason::SilentInPartition,
    NodeReason::NeverReturned,
    NodeReason::Restored,
];

/// Returns all that a text means to programs.
pub(super) fn decode(text: &str) -> TaskReason {
    let kind = decode_kind(text);
    let may_name_filters = matches!(kind, StatusReason::Unplaced | StatusReason::Other);

    TaskReason {
        kind: kind.into(),
        network_id: full_network(text).unwrap_or_default().to_owned(),
        filters: if may_name_filters { named_filters(text) } else { Vec::new() },
        is_name_taken: text.split(DETAIL_SEPARATOR).any(|remark| remark.starts_with(NAME_TAKEN)),
    }
}

/// Returns only the kind of [`decode`].
pub(super) fn decode_kind(text: &str) -> StatusReason {
    let leading = KNOWN_BY_BEGINNING.into_iter().find(|kind| text.starts_with(beginning(*kind)));
    let quoted = || KNOWN_ANYWHERE.into_iter().find(|kind| text.contains(beginning(*kind)));
    let kind = leading.or_else(quoted).unwrap_or(StatusReason::Other);

    let lacked_memory = kind == StatusReason::ProgramExit && text.contains(OUT_OF_MEMORY);
    if lacked_memory { StatusReason::OutOfMemory } else { kind }
}

/// Returns the ID in `could not find an available IP in network NETWORK_ID: 6 of 6`.
fn full_network(text: &str) -> Option<&str> {
    let detail = text.strip_prefix(beginning(StatusReason::NoAddress))?;
    let (network_id, _usage) = detail.split_once(':')?;

    Some(network_id.trim())
}

fn named_filters(text: &str) -> Vec<i32> {
    let all = PlacementFilter::ALL.into_iter();

    all.filter(|filter| text.contains(filter.phrase())).map(i32::from).collect()
}

/// Returns the step that the message of a stalled task names.
pub(super) fn stalled_step(message: &str) -> &str {
    message.strip_prefix(beginning(StatusReason::Stalled)).unwrap_or(message)
}

/// Returns the error that follows the summary of a restart.
pub(super) fn after_restart_summary(error: &str) -> &str {
    error.split_once(DETAIL_SEPARATOR).map_or("", |(_summary, rest)| rest)
}

pub(super) fn update_reason(sentence: &str) -> UpdateReason {
    if let Some((beginning, last_clause)) = sentence.rsplit_once(DETAIL_SEPARATOR)
        && let Some(stopped_first) = stopped_first(last_clause)
    {
        return UpdateReason { stopped_first, ..main_reason(beginning) };
    }
    main_reason(sentence)
}

/// Returns the number of tasks that stop first, if the clause is about them.
fn stopped_first(clause: &str) -> Option<u64> {
    let (first_word, _) = clause.split_once(' ')?;
    let count: u64 = first_word.parse().ok()?;

    (count > 0 && clause == render::stopped_first(count)).then_some(count)
}

/// Decodes the sentence of an update without its clause about tasks that stop first.
fn main_reason(sentence: &str) -> UpdateReason {
    let mut clauses = sentence.split(DETAIL_SEPARATOR);
    let main_clause = clauses.next().unwrap_or_default();
    let remarks = clauses.map(str::to_owned).collect();

    for kind in UPDATE_KINDS {
        let Some(failure) = main_clause.strip_prefix(render::update_beginning(kind)) else {
            continue;
        };

        let mut reason = UpdateReason { remarks, ..UpdateReason::from(kind) };
        match failure.strip_prefix(FAILED_TASK) {
            Some(task_id) => reason.failed_task_id = task_id.to_owned(),
            None => reason.detail = failure.to_owned(),
        }
        return reason;
    }
    UpdateReason::other(sentence)
}

pub(super) fn node_reason(sentence: &str) -> NodeReason {
    let known = NODE_REASONS.into_iter().find(|reason| render::node_sentence(*reason) == sentence);
    known.unwrap_or(NodeReason::Unspecified)
}

pub(super) fn route_reason(sentence: &str) -> RouteReason {
    if sentence == NO_TASK {
        RouteReason::no_task()
    } else if let Some(remedy) = sentence.strip_prefix(LOST_CHAIN) {
        RouteReason::lost_chain(remedy.to_owned())
    } else {
        RouteReason::other(sentence.to_owned())
    }
}
