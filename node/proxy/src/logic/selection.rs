//! Selects the task for a request.

/// The resolution of the canaries' share of the requests.
const SHARE_STEPS: usize = 1 << 16;

/// The two groups of tasks that a canary update compares. Without canaries, all tasks are old.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskGroup {
    Old,
    Canary,
}

impl TaskGroup {
    /// Draws the group for a request: the canaries with a probability of `canary_share`.
    pub(crate) fn draw(canary_share: f64, random: usize) -> Self {
        let step = (random % SHARE_STEPS) as f64;
        if step < canary_share * SHARE_STEPS as f64 { Self::Canary } else { Self::Old }
    }
}

/// How well a task suits a request, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Suitability {
    Preferred,
    /// The task is not in the group that was drawn for the request.
    OtherGroup,
    /// The task has failed recently.
    Failed,
    FailedInOtherGroup,
    /// The task has left the route, or has already failed this request.
    Excluded,
}

/// Returns the less busy of two random tasks, which balances the load without reading all tasks. If
/// neither task is `Preferred`, all tasks are compared. Returns `None` if every task is `Excluded`.
pub(crate) fn select<T>(
    tasks: &[T],
    mut random: impl FnMut() -> usize,
    suitability: impl Fn(&T) -> Suitability,
    load: impl Fn(&T) -> usize,
) -> Option<&T> {
    if tasks.is_empty() {
        return None;
    }
    let rank = |task: &&T| (suitability(task), load(task));

    let first = random() % tasks.len();
    let other_count = (tasks.len() - 1).max(1);
    // The offset from `first` is never a full turn, so the tasks differ unless there is only one.
    let second = (first + 1 + random() % other_count) % tasks.len();
    let better = std::cmp::min_by_key(&tasks[first], &tasks[second], rank);
    if suitability(better) == Suitability::Preferred {
        return Some(better);
    }

    // The search begins at a random task, so that equal tasks share the requests.
    let best = tasks[first..].iter().chain(&tasks[..first]).min_by_key(rank)?;
    (suitability(best) != Suitability::Excluded).then_some(best)
}
