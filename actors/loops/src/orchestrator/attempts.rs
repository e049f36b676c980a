//! Counts the restarts of an instance under one spec version, for `max_attempts`.
//!
//! A restart is a task that replaces one that ended by itself or was lost. Every other task is a first
//! attempt and does not count. The history limit determines how many tasks are kept, so the oldest kept
//! task also records the deleted ones. A new leader finds the counts in the store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use actors_placement::attempts::{created, in_place, restart_count};
use protocol::{
    id::TaskId,
    objects::Task,
    wire::{RestartPolicy, TaskSpec},
};

use super::task::creation_order;

pub use actors_placement::attempts::restarts;

/// If a task records more deleted attempts than this, those within the same hundredth of the window are
/// counted together.
const TIMES_MAX: u32 = 100;

/// Returns the restart policy of a spec if it limits the attempts.
pub(super) fn limited(spec: &TaskSpec) -> Option<&RestartPolicy> {
    spec.restart.as_ref().filter(|restart| restart.max_attempts > 0)
}

/// Returns the task that records the `deleted` ones of an instance; `None` if nothing has to be recorded.
pub(super) fn successor<'t>(
    instance: &[&'t Arc<Task>],
    deleted: &BTreeSet<TaskId>,
) -> Option<&'t Arc<Task>> {
    let newest = instance.iter().max_by_key(|task| creation_order(task))?;
    limited(&newest.spec)?;
    let counted = instance.iter().copied().filter(|task| task.spec_version == newest.spec_version);
    let (deleted, kept): (Vec<&Arc<Task>>, Vec<_>) =
        counted.partition(|task| deleted.contains(&task.id));
    kept.into_iter().min_by_key(|task| creation_order(task)).filter(|_| !deleted.is_empty())
}

/// Returns the task with the `deleted` ones of the same spec version added to its record.
pub(super) fn counting(task: &Task, deleted: &[Arc<Task>]) -> Task {
    let mut attempts = task.deleted_attempts.as_deref().cloned().unwrap_or_default();
    for other in deleted.iter().filter(|other| other.spec_version == task.spec_version) {
        let before = other.deleted_attempts.iter().flat_map(|before| before.iter());
        let before = before.map(|(created, count)| (*created, *count));
        for (created, count) in
            before.chain([(created(other), restart_count(other))]).chain(in_place(other))
        {
            let counted = attempts.entry(created).or_default();
            *counted = counted.saturating_add(count);
        }
    }
    if let Some(restart) = limited(&task.spec) {
        attempts = compact(attempts, restart.attempt_window());
    }
    Task { deleted_attempts: Some(Arc::new(attempts)), ..task.clone() }
}

/// Merges or drops times that make no difference to the restart policy. One first attempt stays.
fn compact(mut attempts: BTreeMap<i64, u64>, window: Option<Duration>) -> BTreeMap<i64, u64> {
    let first = attempts.iter().find(|(_, count)| **count == 0).map(|(created, _)| *created);
    attempts.retain(|_, count| *count > 0);
    let mut compacted = merge(attempts, window);
    if let Some(first) = first {
        compacted.entry(first).or_insert(0);
    }
    compacted
}

/// Merges or drops times. The first time stays: if an earlier release has created the tasks, it
/// belongs to the first attempt.
fn merge(attempts: BTreeMap<i64, u64>, window: Option<Duration>) -> BTreeMap<i64, u64> {
    let (Some((first, _)), Some((last, _))) =
        (attempts.first_key_value(), attempts.last_key_value())
    else {
        return attempts;
    };
    let (first, last) = (*first, *last);
    let Some(window) = window else {
        return [(first, attempts.values().copied().fold(0, u64::saturating_add))].into();
    };
    let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
    let step = if attempts.len() > TIMES_MAX as usize { window / i64::from(TIMES_MAX) } else { 1 };
    let begins = last.saturating_sub(window);
    let mut compacted = BTreeMap::new();
    for (created, count) in attempts {
        if created == first || created > begins {
            let created = created.saturating_sub(created.rem_euclid(step.max(1))).max(first);
            let counted: &mut u64 = compacted.entry(created).or_default();
            *counted = counted.saturating_add(count);
        }
    }
    compacted
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use protocol::wire::restart_policy::RestartCondition;

    use super::{
        super::testing::{spec, tasks},
        *,
    };

    const SECOND: i64 = 1_000_000_000;

    /// The record after `count` attempts, created one second apart, were deleted one by one.
    fn deleted(count: i64, window: Option<u64>) -> BTreeMap<i64, u64> {
        (0..count).fold(BTreeMap::new(), |mut attempts, second| {
            attempts.insert(second * SECOND, 1);
            compact(attempts, window.map(Duration::from_secs))
        })
    }

    #[test]
    fn attempts_without_a_window_are_one_number() {
        assert_eq!(deleted(5_000, None), [(0, 5_000)].into());
    }

    #[test]
    fn few_attempts_keep_their_times_within_the_window() {
        let kept = [0, 7, 8, 9].map(|second| (second * SECOND, 1));
        assert_eq!(deleted(10, Some(3)), kept.into());
    }

    #[test]
    fn many_attempts_are_bounded_and_counted() {
        let attempts = deleted(5_000, Some(1_000));
        assert!(attempts.len() <= TIMES_MAX as usize + 2, "{}", attempts.len());
        let counted: u64 = attempts.range(1..).map(|(_, count)| *count).sum();
        assert!((990..=1_010).contains(&counted), "{counted} of 1,000");
    }

    /// The number of restarts, also after the oldest tasks were deleted one by one.
    fn restarts_while_deleting(words: &str, window: Option<i64>) -> Vec<u64> {
        let mut limited = spec(RestartCondition::Any, 9);
        let restart = limited.restart.as_mut().unwrap();
        restart.window = window.map(|seconds| prost_types::Duration { seconds, nanos: 0 });
        let mut tasks: Vec<_> = tasks(words, &limited).into_iter().map(Arc::new).collect();
        let mut counts = Vec::new();
        loop {
            let newest = tasks.last().expect("one stays").clone();
            counts.push(restarts(&newest, &tasks).iter().map(|(_, count)| count).sum());
            if tasks.len() == 1 {
                return counts;
            }
            let deleted = [tasks[0].id.clone()].into();
            let next = successor(&tasks.iter().collect::<Vec<_>>(), &deleted).cloned();
            let oldest = tasks.remove(0);
            if let Some(next) = next {
                let position = tasks.iter().position(|task| task.id == next.id).unwrap();
                tasks[position] = Arc::new(counting(&next, &[oldest]));
            }
        }
    }

    #[test]
    fn first_attempts_are_no_restarts() {
        let rows: [(&str, &[u64]); 6] = [
            ("1+:failed 1:failed 1:failed 1:failed", &[3; 4]),
            // A drained node, or a rollback to the same version.
            ("1+:failed 1:failed 1+:failed 1:failed", &[2; 4]),
            ("1+:shutdown 1+:shutdown 1+:running", &[0; 3]),
            ("1~+:failed 1~:failed 1+:failed 1:failed", &[1; 4]),
            // An earlier release has created all of these, and the first two of the others.
            ("1:failed 1:failed 1:failed", &[2; 3]),
            ("1:failed 1:failed 1+:failed 1:failed", &[3; 4]),
        ];
        for (words, expected) in rows {
            for window in [None, Some(1_000)] {
                assert_eq!(restarts_while_deleting(words, window), expected, "{words} {window:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn compact_accepts_any_stored_attempts(attempts: BTreeMap<i64, u64>, window: Option<u64>) {
            let first = attempts.keys().next().copied();
            let compacted = compact(attempts, window.map(Duration::from_nanos));
            prop_assert_eq!(compacted.keys().next().copied(), first);
        }
    }
}
