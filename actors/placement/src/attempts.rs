//! Lists the attempts that count for `max_attempts`: tasks that replace an ended one, and restarts of containers.

use std::sync::Arc;

use protocol::objects::{Task, unix_nanos};

/// Returns the creation times of the instance's tasks that have the spec version of `task`, with the
/// number of restarts at each.
pub fn restarts<'t>(
    task: &Task,
    instance: impl IntoIterator<Item = &'t Arc<Task>>,
) -> Vec<(i128, u64)> {
    let mut attempts = Vec::new();
    let mut of_containers = Vec::new();
    for other in instance.into_iter().filter(|other| other.spec_version == task.spec_version) {
        let deleted = other.deleted_attempts.iter().flat_map(|deleted| deleted.iter());
        attempts.extend(deleted.map(|(created, count)| (i128::from(*created), *count)));
        attempts.push((created(other).into(), restart_count(other)));
        of_containers.extend(in_place(other).map(|(at, count)| (i128::from(at), count)));
    }
    let has_first = attempts.iter().any(|(_, count)| *count == 0);
    // An earlier release marks no first attempt. There, it is the oldest task.
    if let Some((_, count)) = attempts.iter_mut().min().filter(|_| !has_first) {
        *count = count.saturating_sub(1);
    }

    attempts.extend(of_containers);
    attempts
}

/// What a task adds to the restarts of its instance: 0 if it is a first attempt.
pub fn restart_count(task: &Task) -> u64 {
    u64::from(!task.first_attempt)
}

/// Returns the attempts that the node of a task has made with its container, by their time.
pub fn in_place(task: &Task) -> impl Iterator<Item = (i64, u64)> {
    task.restarts().into_iter().flat_map(|restarts| restarts.attempts.clone())
}

/// Returns when a task was created, in nanoseconds since 1970.
pub fn created(task: &Task) -> i64 {
    task.meta.created_at.as_ref().map_or(i64::MIN, unix_nanos)
}
