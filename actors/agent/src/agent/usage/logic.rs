//! Turns readings into the current usage of each task and the history of each service. Also builds the reports of
//! these figures for the leader.

use std::{collections::BTreeMap, mem, time::Duration};

use protocol::{
    swarm::{NodeUsage, UsageSample},
    usage::{SAMPLES_MAX, add_history},
    wire::ContainerStatus,
};

/// The most tasks in one message to the leader.
const TASKS_PER_PART: usize = 1_000;

/// How many samples the average of a task's processor use covers: those of 30 seconds.
const AVERAGED_SAMPLES: usize = 6;

/// How many of a task's first samples the average leaves out, because a start is not its usual
/// load.
const STARTUP_SAMPLES: usize = 6;

/// A running task.
#[derive(Clone, Debug, Default)]
pub struct MeteredTask {
    /// Its ID.
    pub id: String,
    /// The ID of its service.
    pub service_id: String,
    /// Its main process and its container.
    pub container: ContainerStatus,
}

/// The counters of a task at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageReading {
    /// The processor time since its start.
    pub cpu_time: Duration,
    /// The memory that it uses now.
    pub memory_bytes: u64,
}

struct MeasuredTask {
    service_id: String,
    cpu_time: Duration,
    /// `None` after the first reading, because a rate needs two.
    sample: Option<UsageSample>,
    /// The processor use of its last samples, the newest first.
    recent: Vec<u64>,
}

impl MeasuredTask {
    /// Derives the task's current use (a sample) from its cumulative counters (a reading). `elapsed` is the
    /// time since the previous reading.
    fn record(&mut self, reading: UsageReading, elapsed: Duration) {
        let cpus = reading.cpu_time.saturating_sub(self.cpu_time).div_duration_f64(elapsed);
        let nano_cpus = (cpus * 1e9) as u64;
        self.cpu_time = reading.cpu_time;
        self.sample = Some(UsageSample { nano_cpus, memory_bytes: reading.memory_bytes });

        self.recent.insert(0, nano_cpus);
        // The average always skips the oldest `STARTUP_SAMPLES`, so these are kept in addition.
        self.recent.truncate(AVERAGED_SAMPLES + STARTUP_SAMPLES);
    }

    /// Returns the average processor use for the autoscaler, or `None` while the task is starting.
    /// The oldest `STARTUP_SAMPLES`, at the end of `recent`, never count: in a new task they
    /// measure the start, and not the usual load.
    fn settled_nano_cpus(&self) -> Option<u64> {
        let count = self.recent.len().saturating_sub(STARTUP_SAMPLES);
        let sum = self.recent[..count].iter().copied().fold(0, u64::saturating_add);
        sum.checked_div(count as u64)
    }
}

#[derive(Default)]
pub(in crate::agent) struct UsageHistory {
    tasks: BTreeMap<String, MeasuredTask>,
    /// The newest sample comes first.
    services: BTreeMap<String, Vec<UsageSample>>,
}

impl UsageHistory {
    /// Records the readings of all running tasks, `elapsed` after the previous ones.
    pub(super) fn record(&mut self, readings: Vec<(MeteredTask, UsageReading)>, elapsed: Duration) {
        // Each service gets an empty newest sample, to which its tasks are added below.
        for history in self.services.values_mut() {
            history.insert(0, UsageSample::default());
            history.truncate(SAMPLES_MAX);
        }

        // Tasks without a reading have ended, and are dropped with `before`.
        let mut before = mem::take(&mut self.tasks);
        for (MeteredTask { id, service_id, .. }, reading) in readings {
            let task = match before.remove(&id) {
                Some(mut task) => {
                    task.record(reading, elapsed);
                    task
                }
                // The first reading of a task gives no sample, because a rate needs two readings.
                None => MeasuredTask {
                    service_id,
                    cpu_time: reading.cpu_time,
                    sample: None,
                    recent: Vec::new(),
                },
            };
            let history = self.services.entry(task.service_id.clone()).or_default();
            add_history(history, task.sample.as_slice());
            self.tasks.insert(id, task);
        }

        // A running task always uses memory, so this forgets the services that ran no task in their whole
        // history.
        self.services.retain(|_, history| history.iter().any(|sample| sample.memory_bytes > 0));
    }

    /// Returns the usage of one service, or of all if the ID is empty.
    pub(in crate::agent) fn report(&self, service_id: &str) -> Vec<NodeUsage> {
        let is_selected = |id: &str| service_id.is_empty() || id == service_id;
        let mut sum = NodeUsage::default();
        for (_, history) in self.services.iter().filter(|(id, _)| is_selected(id)) {
            add_history(&mut sum.history, history);
        }

        let tasks = self.tasks.iter().filter(|(_, task)| is_selected(&task.service_id));
        let tasks = Vec::from_iter(tasks.filter_map(|(id, task)| Some((id.clone(), task.sample?))));
        let parts = tasks.chunks(TASKS_PER_PART).map(|samples| self.report_part(samples));
        parts.chain([sum]).collect()
    }

    /// Returns one message for the leader with these samples by task ID. For the autoscaler, it adds the
    /// average processor use of each task that is past its start.
    fn report_part(&self, samples: &[(String, UsageSample)]) -> NodeUsage {
        let mut part = NodeUsage::default();
        for (id, sample) in samples {
            part.tasks.insert(id.clone(), *sample);
            if let Some(average) = self.tasks[id].settled_nano_cpus() {
                part.settled_nano_cpus.insert(id.clone(), average);
            }
        }
        part
    }
}
