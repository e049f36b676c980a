//! When each job is examined again, by the wall clock.

use std::collections::{BTreeMap, BTreeSet};

use protocol::id::ServiceId;

/// At most one time for each job. The times are also kept in order, so that finding the due jobs
/// does not read the others.
#[derive(Default)]
pub(crate) struct Agenda {
    by_job: BTreeMap<ServiceId, i64>,
    by_time: BTreeSet<(i64, ServiceId)>,
}

impl Agenda {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_job.is_empty()
    }

    pub(crate) fn contains(&self, job: &ServiceId) -> bool {
        self.by_job.contains_key(job)
    }

    /// Replaces the time of a job. `None` takes the job off the agenda.
    pub(crate) fn set(&mut self, job: &ServiceId, time: Option<i64>) {
        if let Some((job, old_time)) = self.by_job.remove_entry(job) {
            self.by_time.remove(&(old_time, job));
        }

        if let Some(time) = time {
            self.by_job.insert(job.clone(), time);
            self.by_time.insert((time, job.clone()));
        }
    }

    /// Returns the jobs whose time has come. They stay on the agenda until they get another time.
    pub(crate) fn due(&self, now: i64) -> impl Iterator<Item = &ServiceId> {
        self.by_time.iter().take_while(move |(time, _)| *time <= now).map(|(_, job)| job)
    }
}
