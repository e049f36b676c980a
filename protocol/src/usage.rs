//! What agents, the leader and clients agree on about the usage of tasks.

use std::time::Duration;

use crate::swarm::UsageSample;

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The length of a history.
pub const SAMPLES_MAX: usize = 60;

/// The most tasks in a response.
pub const TASKS_MAX: u32 = 10_000;

impl UsageSample {
    /// Adds the usage of other tasks.
    pub fn add(&mut self, other: &Self) {
        self.nano_cpus = self.nano_cpus.saturating_add(other.nano_cpus);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
    }
}

/// Adds a history to a sum. Samples are matched by their age, so the clocks of the nodes do not matter.
pub fn add_history(sum: &mut Vec<UsageSample>, history: &[UsageSample]) {
    sum.resize(sum.len().max(history.len()).min(SAMPLES_MAX), UsageSample::default());
    sum.iter_mut().zip(history).for_each(|(sum, sample)| sum.add(sample));
}
