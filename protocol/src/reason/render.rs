//! The sentences of reasons. Stored statuses have them, and Docker and the previous release read them, so they never
//! change.

use std::fmt::{self, Display, Formatter};

use crate::{
    remedy,
    swarm::{
        ContainerExit, ContainerRestarts, NodeReason, PlacementFilter, RouteReason, StatusReason,
        UpdateReason, container_restarts::Phase, route_reason, update_reason::Kind,
    },
};

/// The message of [`StatusReason::Pulled`].
pub const PULLED: &str = "image pulled";

/// The message of [`StatusReason::Evicted`].
pub const EVICTED: &str = "task rejected by constraint enforcer";

/// The message of [`StatusReason::DiskFailed`].
pub const DISK_REJECTION: &str = "task rejected because its node cannot write to its disk";

/// The message of [`StatusReason::Abandoned`].
pub const ABANDONED: &str = "no progress, trying another node";

/// How the message of [`StatusReason::Waiting`] begins.
pub const TURN_AWAITED: &str = "waiting for";

/// The error of [`StatusReason::DeadContainer`].
pub const EXIT_CODE_AWAITED: &str = "the container has ended, waiting for its exit code";

/// The phrase of [`PlacementFilter::HostPort`].
pub const PORT_IN_USE: &str = "host-mode port already in use";

/// What the error of a task says whose container an operator has stopped. For older readers, it follows `Restarting (`.
pub const STOPPED_OUTSIDE: &str = "stopped through Docker: run `swarmctl start`";

/// How the remark begins that [`describe_taken_name`] returns.
pub(super) const NAME_TAKEN: &str = "its container_name is taken";

/// What stands between the clauses of a sentence.
pub(super) const DETAIL_SEPARATOR: &str = "; ";

/// The beginnings of errors whose colon does not yet introduce the cause.
const ERROR_PREFIXES: [&str; 2] = ["task: ", "dockerexec: "];

/// Returns the words with which every sentence of a reason begins.
pub(super) fn beginning(reason: StatusReason) -> &'static str {
    match reason {
        StatusReason::Other => "",
        StatusReason::Pulled => PULLED,
        StatusReason::Evicted => EVICTED,
        StatusReason::DiskFailed => DISK_REJECTION,
        StatusReason::Stalled => "stalled: ",
        StatusReason::Abandoned => ABANDONED,
        StatusReason::DataLeft => "data stayed behind",
        StatusReason::DataAwaited => "waiting for its data",
        StatusReason::Waiting => TURN_AWAITED,
        StatusReason::NoAddress => "could not find an available IP in network",
        StatusReason::Unplaced => "no suitable node",
        StatusReason::NoVolume => "cannot find volume to satisfy mount with source",
        StatusReason::ProgramExit | StatusReason::OutOfMemory => "task: non-zero exit",
        StatusReason::BetweenStarts => "Restarting (",
        StatusReason::Restarted => "Restarted (",
        StatusReason::DeadContainer => EXIT_CODE_AWAITED,
        StatusReason::HealthCheck => "not healthy yet",
        StatusReason::NoListener => "waiting for the container to listen",
        StatusReason::WrongTarget => "the route does not reach the container",
        StatusReason::PreStopFailed => "pre_stop",
    }
}

/// Returns the sentence of a reason. `detail` is the part that differs from task to task, such as a port or a cause.
pub fn describe(reason: StatusReason, detail: impl Display) -> String {
    let beginning = beginning(reason);
    let detail = detail.to_string();

    match reason {
        StatusReason::Pulled
        | StatusReason::Evicted
        | StatusReason::DiskFailed
        | StatusReason::Abandoned
        | StatusReason::DeadContainer => beginning.to_owned(),
        StatusReason::Other
        | StatusReason::Stalled
        | StatusReason::BetweenStarts
        | StatusReason::Restarted
        | StatusReason::PreStopFailed => format!("{beginning}{detail}"),
        StatusReason::Waiting
        | StatusReason::NoAddress
        | StatusReason::NoVolume
        | StatusReason::ProgramExit
        | StatusReason::OutOfMemory => format!("{beginning} {detail}"),
        StatusReason::DataLeft
        | StatusReason::DataAwaited
        | StatusReason::HealthCheck
        | StatusReason::WrongTarget => format!("{beginning}: {detail}"),
        StatusReason::NoListener => format!("{beginning} on port {detail}"),
        StatusReason::Unplaced if detail.is_empty() => beginning.to_owned(),
        StatusReason::Unplaced => format!("{beginning} ({detail})"),
    }
}

/// Returns the error of a program that has exited with a code other than 0.
pub fn describe_exit(code: i32, cause: Option<&str>) -> String {
    match cause {
        Some(cause) => describe(StatusReason::ProgramExit, format!("({code}): {cause}")),
        None => describe(StatusReason::ProgramExit, format!("({code})")),
    }
}

/// Returns the remark about a task whose `container_name` another container has.
pub fn describe_taken_name(name: &str) -> String {
    let rename = remedy::docker_rename_to_old(name);
    format!("{NAME_TAKEN}: run {rename} on its node, and restart the service")
}

/// Returns the reason and the detail of a restart in progress, such as `Restarting (3), exit 1; ERROR`.
pub(super) fn summarize_restart(
    restarts: &ContainerRestarts,
    error: &str,
) -> Option<(StatusReason, String)> {
    let count = restarts.count;
    let code = restarts.last_exit.as_ref().map_or(0, |exit| exit.code);
    let (reason, mut detail) = match restarts.phase() {
        Phase::Ready => return None,
        Phase::Waiting => (StatusReason::BetweenStarts, format!("{count}), exit {code}")),
        Phase::Started => (StatusReason::Restarted, format!("{count}), not ready yet")),
    };

    let stop_reason = restarts.last_exit.as_ref().map(ContainerExit::stop_reason);
    if let Some(stop) = stop_reason.unwrap_or_default().describe_past_stop() {
        detail = format!("{detail}, {stop}");
    }
    if restarts.is_stopped_outside() {
        detail = format!("{detail}, {STOPPED_OUTSIDE}");
    }
    if !error.is_empty() {
        detail = format!("{detail}{DETAIL_SEPARATOR}{error}");
    }
    Some((reason, detail))
}

impl PlacementFilter {
    /// All filters, in the order in which the scheduler applies them.
    pub const ALL: [Self; 15] = [
        Self::Ready,
        Self::Release,
        Self::Disk,
        Self::Engine,
        Self::Resources,
        Self::Runtime,
        Self::Plugin,
        Self::Device,
        Self::Overlay,
        Self::Encryption,
        Self::Constraints,
        Self::Platform,
        Self::HostPort,
        Self::MaxReplicas,
        Self::Volumes,
    ];

    /// Returns the words with which a sentence says that nodes fail the filter.
    pub fn phrase(self) -> &'static str {
        match self {
            Self::Ready => "not available for new tasks",
            Self::Release => "swarmd too old",
            Self::Disk => "disk full or not writable",
            Self::Engine => "engine stopped or not answering",
            Self::Resources => "insufficient resources",
            Self::Runtime => "no node can run image",
            Self::Plugin => "missing plugin",
            Self::Device => "missing device",
            Self::Overlay => "overlay network not available",
            Self::Encryption => "encrypted networks not supported",
            Self::Constraints => "scheduling constraints not satisfied",
            Self::Platform => "unsupported platform",
            Self::HostPort => PORT_IN_USE,
            Self::MaxReplicas => "max replicas per node limit exceed",
            Self::Volumes => "cannot fulfill requested CSI volume mounts",
        }
    }
}

/// Returns the part of a task's error that viewers may read, which ends at the first colon or
/// quote. The cause after it can quote a health check, a variable or the options of a mount.
pub fn without_cause(error: &str) -> &str {
    // The colon of a prefix such as `task: ` does not introduce the cause, so the search begins after
    // it.
    let prefix = ERROR_PREFIXES.into_iter().find(|prefix| error.starts_with(prefix));
    let summary_start = prefix.map_or(0, str::len);

    match error[summary_start..].find([':', '"']) {
        Some(summary_length) => &error[..summary_start + summary_length],
        None => error,
    }
}

/// The words before the ID of a task that has failed in an update.
pub(super) const FAILED_TASK: &str = "failure or early termination of task ";

pub(super) const NO_TASK: &str = "no task is running and healthy";

/// The words before the remedy for a lost chain.
pub(super) const LOST_CHAIN: &str = "its certificate has no intermediates, although an earlier one \
                                     had them, so clients may refuse it: ";

/// Returns how the sentence of an update begins.
pub(super) fn update_beginning(kind: Kind) -> &'static str {
    match kind {
        Kind::Other => "",
        Kind::Updating => "update in progress",
        Kind::RollingBack => "rollback in progress",
        Kind::RollbackRequested => "manually requested rollback",
        Kind::UpdateCompleted => "update completed",
        Kind::RollbackCompleted => "rollback completed",
        Kind::PausedByUser => "paused by a user",
        Kind::UpdatePaused => "update paused due to ",
        Kind::RollbackPaused => "rollback paused due to ",
        Kind::RolledBack => "update rolled back due to ",
    }
}

/// Returns the clause about old tasks that stop before their successors start.
pub(super) fn stopped_first(count: u64) -> String {
    match count {
        1 => "1 task stops first: no room beside the old one".to_owned(),
        count => format!("{count} tasks stop first: no room beside the old ones"),
    }
}

impl UpdateReason {
    /// Returns the clauses that follow the main one.
    pub fn further_clauses(&self) -> Vec<String> {
        let mut clauses = self.remarks.clone();
        if self.stopped_first > 0 {
            clauses.push(stopped_first(self.stopped_first));
        }
        clauses
    }
}

impl Display for UpdateReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", update_beginning(self.kind()), self.detail)?;
        if !self.failed_task_id.is_empty() {
            write!(f, "{FAILED_TASK}{}", self.failed_task_id)?;
        }
        for clause in self.further_clauses() {
            write!(f, "{DETAIL_SEPARATOR}{clause}")?;
        }
        Ok(())
    }
}

pub(super) fn node_sentence(reason: NodeReason) -> &'static str {
    match reason {
        NodeReason::Unspecified => "",
        NodeReason::NewLeader => {
            r#"Node moved to "unknown" state due to leadership change in cluster"#
        }
        NodeReason::Silent => "heartbeat failure",
        NodeReason::SilentInPartition => {
            "heartbeat failure; nothing is replaced while so many nodes are silent"
        }
        NodeReason::NeverReturned => r#"heartbeat failure for node in "unknown" state"#,
        NodeReason::Restored => "expected after the restore of a backup",
    }
}

impl Display for RouteReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.kind() {
            route_reason::Kind::Other => f.write_str(&self.detail),
            route_reason::Kind::NoTask => f.write_str(NO_TASK),
            route_reason::Kind::LostChain => write!(f, "{LOST_CHAIN}{}", self.detail),
        }
    }
}
