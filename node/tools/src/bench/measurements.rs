//! Collects the events of a run, which its agents and the store report.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::histogram::Histogram;

/// The response to a heartbeat is late if it arrives later than this after the heartbeat was due.
const LATE_THRESHOLD: Duration = Duration::from_secs(1);

/// An event. Times are relative to the beginning of the run.
#[derive(Debug)]
pub(super) enum Event {
    /// A node has its certificate.
    Admitted {
        /// Its id.
        node: String,
    },
    /// An agent has a session.
    Registered {
        /// Its number.
        agent: usize,
    },
    /// An agent's session has ended by itself.
    Lost {
        /// Its number.
        agent: usize,
        /// Why.
        why: String,
    },
    /// A heartbeat was answered.
    Heartbeat {
        /// The time between the due heartbeat and its response.
        after: Duration,
    },
    /// A task was assigned to an agent.
    Assigned {
        /// Its id.
        task: String,
        /// The number of its service.
        service: usize,
        /// When.
        at: Duration,
    },
    /// A task is running according to the store.
    Running {
        /// Its id.
        task: String,
        /// The number of its service.
        service: usize,
        /// When.
        at: Duration,
    },
    /// A task was deleted from the store.
    Deleted {
        /// Its id.
        task: String,
    },
}

/// The progress of a task.
#[derive(Debug, Default)]
struct Progress {
    service: usize,
    assigned: Option<Duration>,
    runs: Option<Duration>,
}

/// The measurements of a run.
#[derive(Debug, Default)]
pub(super) struct Measurements {
    /// The nodes that have joined, to be removed at the end.
    pub(super) nodes: BTreeSet<String>,
    /// The agents that have a session.
    registered: BTreeSet<usize>,
    tasks: BTreeMap<String, Progress>,
    /// How many tasks of each service run.
    running: BTreeMap<usize, u64>,
    /// How many of these were deleted.
    deleted: BTreeMap<usize, u64>,
    pub(super) heartbeats: Histogram,
    pub(super) late: u64,
    /// How many sessions ended by themselves, and why the last one did.
    pub(super) lost: u64,
    pub(super) last_loss: String,
}

impl Measurements {
    pub(super) fn take(&mut self, event: Event) {
        match event {
            Event::Admitted { node } => {
                self.nodes.insert(node);
            }
            Event::Registered { agent } => {
                self.registered.insert(agent);
            }
            Event::Lost { agent, why } => {
                self.registered.remove(&agent);
                self.lost += 1;
                self.last_loss = why;
            }
            Event::Heartbeat { after } => {
                self.heartbeats.add(after);
                self.late += u64::from(after > LATE_THRESHOLD);
            }
            Event::Assigned { task, service, at } => {
                let progress = self.progress(task, service);
                progress.assigned = progress.assigned.or(Some(at));
            }
            Event::Running { task, service, at } => {
                let progress = self.progress(task, service);
                // Tasks are listed again after the watch has failed.
                if progress.runs.is_none() {
                    progress.runs = Some(at);
                    *self.running.entry(service).or_default() += 1;
                }
            }
            Event::Deleted { task } => {
                // The tasks of other runs are unknown.
                if let Some(progress) = self.tasks.get(&task).filter(|task| task.runs.is_some()) {
                    *self.deleted.entry(progress.service).or_default() += 1;
                }
            }
        }
    }

    fn progress(&mut self, task: String, service: usize) -> &mut Progress {
        self.tasks.entry(task).or_insert_with(|| Progress { service, ..Progress::default() })
    }

    /// Returns how many agents have a session.
    pub(super) fn registered(&self) -> usize {
        self.registered.len()
    }

    /// Returns how many tasks of a service run, or have run.
    pub(super) fn running(&self, service: usize) -> u64 {
        self.running.get(&service).copied().unwrap_or_default()
    }

    /// Returns how many tasks of a service have run and were deleted.
    pub(super) fn deleted(&self, service: usize) -> u64 {
        self.deleted.get(&service).copied().unwrap_or_default()
    }

    /// Returns numbers that grow as long as the run makes progress.
    pub(super) fn progress_so_far(&self) -> (usize, u64) {
        let tasks = self.running.values().chain(self.deleted.values()).sum();
        (self.nodes.len() + self.registered.len(), tasks)
    }

    /// Resets the measurements of heartbeats and sessions.
    pub(super) fn reset_heartbeats(&mut self) {
        (self.heartbeats, self.late, self.lost) = (Histogram::default(), 0, 0);
    }

    /// Returns the times from the creation of services until their tasks were assigned to an agent,
    /// and until they ran.
    pub(super) fn times(&self, created: &BTreeMap<usize, Duration>) -> [Histogram; 2] {
        let mut times = [Histogram::default(), Histogram::default()];
        for progress in self.tasks.values() {
            let Some(created) = created.get(&progress.service) else { continue };
            for (times, at) in times.iter_mut().zip([progress.assigned, progress.runs]) {
                if let Some(at) = at {
                    times.add(at.saturating_sub(*created));
                }
            }
        }
        times
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn task_counts_once_from_the_creation_of_its_service() {
        let mut record = Measurements::default();
        for at in [3, 9] {
            record.take(Event::Assigned { task: "a".into(), service: 0, at: seconds(at) });
            record.take(Event::Running { task: "a".into(), service: 0, at: seconds(at + 1) });
        }
        record.take(Event::Running { task: "b".into(), service: 0, at: seconds(7) });
        record.take(Event::Assigned { task: "other".into(), service: 1, at: seconds(9) });
        assert_eq!([record.running(0), record.running(1), record.running(2)], [2, 0, 0]);
        let [assigned, runs] = record.times(&BTreeMap::from([(0, seconds(1))]));
        assert_eq!((assigned.count(), assigned.most().as_secs()), (1, 2));
        assert_eq!((runs.count(), runs.most().as_secs()), (2, 6));
    }

    #[test]
    fn deleted_tasks_count_if_they_have_run() {
        let mut record = Measurements::default();
        record.take(Event::Running { task: "a".into(), service: 3, at: seconds(1) });
        record.take(Event::Assigned { task: "b".into(), service: 3, at: seconds(1) });
        let before = record.progress_so_far();
        for task in ["a", "b", "unknown"] {
            record.take(Event::Deleted { task: task.into() });
        }
        assert_eq!([record.deleted(3), record.deleted(0)], [1, 0]);
        assert_ne!(record.progress_so_far(), before, "the run goes on");
    }

    #[test]
    fn an_agent_has_one_session_at_most() {
        let mut record = Measurements::default();
        for agent in [1, 2, 1] {
            record.take(Event::Registered { agent });
        }
        assert_eq!(record.registered(), 2);
        record.take(Event::Lost { agent: 1, why: "closed".into() });
        assert_eq!((record.registered(), record.lost, &*record.last_loss), (1, 1, "closed"));
    }

    #[test]
    fn reset_clears_heartbeats_and_lost_sessions() {
        let mut record = Measurements::default();
        for after in [seconds(0), seconds(1), Duration::from_millis(1_001)] {
            record.take(Event::Heartbeat { after });
        }
        record.take(Event::Lost { agent: 1, why: "closed".into() });
        assert_eq!((record.heartbeats.count(), record.late, record.lost), (3, 1, 1));
        record.reset_heartbeats();
        assert_eq!((record.heartbeats.count(), record.late, record.lost), (0, 0, 0));
    }
}
