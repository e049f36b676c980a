//! Says why the task of a run does not start, and gives up on one that never will.

use std::{collections::BTreeSet, time::Duration};

use protocol::{
    finding::FindingCode,
    reason::{PlacementFilter, Sentence, StatusReason},
    wire::{Task, TaskState},
};
use rollout::health::{ObstacleKind, TaskCondition};
use swarm_client::{Error, object::task::state};
use tokio::time::Instant;

use crate::{task::exec::StreamFlags, text};

/// How long a run that must use this node may be without a place on it.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a command knows about the waits of its run.
pub(super) struct RunWaits {
    streams: StreamFlags,
    /// Whether `--volume` ties the run to this node.
    mounts_local_paths: bool,
    began: Instant,
    shown_reasons: BTreeSet<String>,
}

impl RunWaits {
    pub(super) fn new(streams: StreamFlags, mounts_local_paths: bool) -> Self {
        Self { streams, mounts_local_paths, began: Instant::now(), shown_reasons: BTreeSet::new() }
    }

    /// Prints each reason for a wait once, so that the command does not hang in silence.
    pub(super) fn show_new(&mut self, tasks: &[Task]) {
        let waiting = tasks.iter().filter(|task| state(task) < TaskState::Running);

        for status in waiting.filter_map(|task| task.status.as_ref()) {
            if !status.err.is_empty() && self.shown_reasons.insert(status.err.clone()) {
                let message = describe_wait(&status.error_sentence(), self.streams);
                text::findings::print(&[FindingCode::TaskWaiting.general(message)]);
            }
        }
    }

    /// Fails if the run needs this node, and its constraints or its data keep it from here.
    pub(super) fn check_placement(&self, tasks: &[Task]) -> Result<(), Error> {
        let is_overdue = self.began.elapsed() > PLACEMENT_TIMEOUT;
        if !self.mounts_local_paths || !is_overdue || !tasks.iter().any(is_unplaced_for_good) {
            return Ok(());
        }

        Err(Error::Failed(
            "the path of --volume is on this node, where the service cannot run: leave the flag \
             out, and redirect the input or output of the command, or use `swarmctl cp`"
                .to_owned(),
        ))
    }
}

/// Whether a task has no node for another reason than resources, ports or addresses, which other tasks may release.
fn is_unplaced_for_good(task: &Task) -> bool {
    let TaskCondition::Waiting(obstacle) = TaskCondition::of(task) else { return false };
    let error = task.error_sentence();
    let may_pass = error.is(StatusReason::NoAddress)
        || error.names_filter(PlacementFilter::Resources)
        || error.names_filter(PlacementFilter::HostPort);

    obstacle.kind == ObstacleKind::Placement && !may_pass
}

/// Says why a task waits. The scheduler reports a node that cannot serve `-i` and `-t` as one without a plugin.
fn describe_wait(reason: &Sentence, streams: StreamFlags) -> String {
    let needs_swarmd = streams.interactive || streams.tty;
    if needs_swarmd && reason.names_filter(PlacementFilter::Plugin) {
        return format!(
            "-i and -t do not work on a node that is a Docker engine: there, press Ctrl-C and use \
             `docker exec`; the task waits: {reason}"
        );
    }
    format!("the task waits: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_plugin_names_docker_only_for_a_run_that_needs_swarmd() {
        for interactive in [true, false] {
            let streams = StreamFlags { interactive, tty: false };

            let said =
                describe_wait(&"no suitable node (missing plugin on 1 node)".into(), streams);

            assert_eq!(said.contains("Docker"), interactive, "{said}");
        }
    }
}
