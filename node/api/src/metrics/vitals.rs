//! Tells the leader what otherwise only the metrics of this node show, so that its list of problems has that too.

use std::{cell::RefCell, collections::VecDeque, path::PathBuf, time::Duration};

use actors_agent::agent::traits::VitalSigns;
use actors_state::raft::RaftGroup;
use futures_util::future::LocalBoxFuture;
use node_os::{audit::AuditLog, memory::kill_count};
use protocol::swarm::{NodeVitals, TightDisk};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{MetricSources, RESPONSE_TIMEOUT, latency, storage::read_disk_space};

/// For how long an event counts as recent.
const WINDOW: Duration = Duration::from_secs(10 * 60);

/// How often the counters are recorded.
pub const VITALS_SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

/// Counters that only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct EventCounts {
    log_syncs: u64,
    slow_log_syncs: u64,
    memory_kills: u64,
    lost_audit_lines: u64,
}

/// The counters as they were during the last ten minutes, the oldest first.
#[derive(Default)]
struct CountHistory(VecDeque<(Instant, EventCounts)>);

impl CountHistory {
    fn record(&mut self, counts: EventCounts, now: Instant) {
        self.0.retain(|(recorded_at, _)| now - *recorded_at <= WINDOW);
        self.0.push_back((now, counts));
    }

    /// Returns how much the counters have grown since their oldest record.
    fn growth(&self, present: EventCounts) -> EventCounts {
        let oldest = self.0.front().map_or(present, |(_, counts)| *counts);

        EventCounts {
            log_syncs: present.log_syncs.saturating_sub(oldest.log_syncs),
            slow_log_syncs: present.slow_log_syncs.saturating_sub(oldest.slow_log_syncs),
            memory_kills: present.memory_kills.saturating_sub(oldest.memory_kills),
            lost_audit_lines: present.lost_audit_lines.saturating_sub(oldest.lost_audit_lines),
        }
    }
}

/// Measures the vitals of this node.
pub struct VitalsMeter {
    sources: MetricSources,
    group: RaftGroup,
    audit: AuditLog,
    state_directory: PathBuf,
    history: RefCell<CountHistory>,
    /// What the watcher of the disks has last measured.
    pub tight_disks: watch::Sender<Vec<TightDisk>>,
}

impl VitalsMeter {
    pub fn new(
        sources: MetricSources,
        group: RaftGroup,
        audit: AuditLog,
        state_directory: PathBuf,
    ) -> Self {
        Self {
            sources,
            group,
            audit,
            state_directory,
            history: RefCell::default(),
            tight_disks: watch::Sender::default(),
        }
    }

    /// Records the counters. The owner calls this every [`VITALS_SAMPLE_INTERVAL`].
    pub fn sample(&self) {
        self.history.borrow_mut().record(self.counts(), Instant::now());
    }

    fn counts(&self) -> EventCounts {
        EventCounts {
            log_syncs: latency::RAFT_SYNCS.get_sample_count(),
            slow_log_syncs: latency::slow_raft_syncs(),
            memory_kills: kill_count().unwrap_or_default().unsigned_abs(),
            lost_audit_lines: self.audit.lost_lines(),
        }
    }

    async fn measure(&self) -> NodeVitals {
        let recent = self.history.borrow().growth(self.counts());
        let mut vitals = NodeVitals {
            log_syncs: recent.log_syncs,
            slow_log_syncs: recent.slow_log_syncs,
            memory_kills: recent.memory_kills,
            lost_audit_lines: recent.lost_audit_lines,
            is_disk_stalled: self.sources.manager.load().is_some() && self.group.is_disk_stalled(),
            tight_disks: self.tight_disks.borrow().clone(),
            ..Default::default()
        };

        if let Some(credentials) = &self.sources.credentials {
            let [of_node, of_root] = credentials.expiries();
            vitals.certificate_expires_at = of_node.unwrap_or_default();
            vitals.root_expires_at = of_root.unwrap_or_default();
        }
        if let Some(report) = self.sources.network.load_full() {
            vitals.network_problems.clone_from(&report.borrow().problems);
        }

        let space = timeout(RESPONSE_TIMEOUT, read_disk_space(self.state_directory.clone()));
        if let Ok(Some(space)) = space.await {
            vitals.disk_available_bytes = space.available;
            vitals.disk_size_bytes = space.size;
        }
        vitals
    }
}

impl VitalSigns for VitalsMeter {
    fn read(&self) -> LocalBoxFuture<'_, NodeVitals> {
        Box::pin(self.measure())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_counts_for_ten_minutes_and_not_from_before_the_first_record() {
        let kills = |memory_kills| EventCounts { memory_kills, ..Default::default() };
        let start = Instant::now();
        let mut history = CountHistory::default();

        history.record(kills(7), start);
        history.record(kills(8), start + VITALS_SAMPLE_INTERVAL);
        assert_eq!(history.growth(kills(8)), kills(1));

        history.record(kills(8), start + VITALS_SAMPLE_INTERVAL + WINDOW);
        assert_eq!(history.growth(kills(8)), kills(0));
    }
}
