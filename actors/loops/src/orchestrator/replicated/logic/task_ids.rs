//! The IDs of tasks that are created together.
//!
//! Such tasks are also allocated, assigned and started together. With a common prefix they are neighbours in every
//! map, so each of these steps reads and copies a few leaves, not one for each task.

use protocol::id::TaskId;
use rand::Rng;

/// Fewer tasks gain little, and keep IDs that are easy to tell apart.
const GROUP_MIN: usize = 100;
/// Leaves nine random characters of the twelve that Docker's client shows.
const PREFIX_CHARS: usize = 3;

/// Generates the IDs for one transaction.
pub(super) struct TaskIdGenerator {
    prefix: String,
}

impl TaskIdGenerator {
    pub(super) fn new(tasks: usize, random: &mut impl Rng) -> Self {
        let prefix = (tasks >= GROUP_MIN)
            .then(|| TaskId::random(random).as_str()[..PREFIX_CHARS].to_owned());
        Self { prefix: prefix.unwrap_or_default() }
    }

    pub(super) fn generate(&self, random: &mut impl Rng) -> TaskId {
        [self.prefix.as_str(), &TaskId::random(random).as_str()[self.prefix.len()..]]
            .concat()
            .into()
    }
}
