//! Measures a rolling update: a service is created, updated a few tasks at a time, and removed.

use anyhow::Result;
use protocol::wire::{ServiceSpec, UpdateConfig};
use serde_json::{Value, json};

use super::{Bench, raft_log::LogPosition, report::CpuUsageSample, say, spec};

/// The number of the service. No other service of a run has it.
const UPDATED: usize = usize::MAX;

/// The state of the managers at the beginning of a phase.
struct PhaseStart {
    log: Option<LogPosition>,
    cost: CpuUsageSample,
}

impl Bench {
    /// Creates a service with this number of replicas, updates `parallelism` of them at a time, and
    /// removes it. Prints the figures of each phase, then all of them as JSON.
    pub(super) async fn measure_rolling_update(
        &mut self,
        replicas: u64,
        parallelism: u64,
    ) -> Result<()> {
        let (name, mut cluster) = (self.run.name(UPDATED), self.cluster.clone());
        let update = Some(UpdateConfig { parallelism, ..UpdateConfig::default() });
        let spec = ServiceSpec { update, ..spec(self.run, UPDATED, replicas) };

        let start = self.begin_phase();
        self.during(Box::pin(cluster.create(spec))).await?;
        self.until("tasks come to run", |record| record.running(UPDATED) >= replicas).await?;
        let created = start.end(replicas, "created");

        let start = self.begin_phase();
        self.during(Box::pin(cluster.replace_tasks(name.clone()))).await?;
        let all = 2 * replicas;
        self.until("tasks are updated", |record| record.running(UPDATED) >= all).await?;
        let updated = start.end(replicas, &format!("updated, {parallelism} at a time"));

        let start = self.begin_phase();
        self.during(Box::pin(cluster.remove_services(name))).await?;
        // The tasks from before the update are kept until then, as the history of their slots.
        self.until("tasks are deleted", |record| record.deleted(UPDATED) >= all).await?;
        let removed = start.end(replicas, "removed");

        let figures = json!({
            "replicas": replicas,
            "parallelism": parallelism,
            "created": created,
            "updated": updated,
            "removed": removed,
        });
        say(&format!("{figures}\n"));
        Ok(())
    }

    fn begin_phase(&self) -> PhaseStart {
        let log = LogPosition::end_of(&self.pids);
        PhaseStart { log, cost: CpuUsageSample::begin(self.run, &self.pids) }
    }
}

impl PhaseStart {
    /// Prints what the phase has taken, and returns it as JSON.
    fn end(self, replicas: u64, what: &str) -> Value {
        let report = self.cost.end();
        say(&report.text(&format!("{replicas} replicas {what}")));
        let bytes = self.log.and_then(|log| log.bytes_since()).map(|bytes| bytes / replicas);
        if let Some(bytes) = bytes {
            say(&format!("  raft log: {bytes} bytes per task\n"));
        }
        json!({ "seconds": report.took().as_secs_f64(), "log_bytes_per_task": bytes })
    }
}
