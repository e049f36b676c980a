//! Measures what the daemons of the soak hold, and compares such measurements.

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Formatter},
    fs,
    path::Path,
};

use crate::{daemon::Daemon, metrics};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// Something of a daemon that could grow with each deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    /// Resident bytes.
    Memory,
    /// The bytes of the raft log and its snapshots.
    RaftFolder,
    /// The bytes of the task database and the folders of tasks.
    WorkerFolder,
    /// The files and folders in the state directory.
    Files,
    /// The objects in the store, of all kinds.
    Objects,
    Descriptors,
    /// The series on the page of metrics.
    Series,
}

impl Quantity {
    /// Returns by how much a quantity may exceed its earlier peak without counting as growing.
    fn tolerance(self, peak: u64) -> u64 {
        match self {
            Self::Memory => peak / 10,
            // One segment of the log, and a snapshot.
            Self::RaftFolder => 17 * MIB,
            // Two segments of the task database.
            Self::WorkerFolder => MIB,
            // The folder of one task, or one histogram.
            Self::Files | Self::Series => 15,
            Self::Objects | Self::Descriptors => 3,
        }
    }

    fn describe(self, value: u64) -> String {
        match self {
            Self::Memory => format!("memory {} KiB", value / KIB),
            Self::RaftFolder => format!("raft/ {} KiB", value / KIB),
            Self::WorkerFolder => format!("worker/ {} KiB", value / KIB),
            Self::Files => format!("{value} files"),
            Self::Objects => format!("{value} objects"),
            Self::Descriptors => format!("{value} descriptors"),
            Self::Series => format!("{value} series"),
        }
    }
}

/// The quantities of the daemons, by their roles.
#[derive(Default)]
pub(super) struct Sample(BTreeMap<&'static str, BTreeMap<Quantity, u64>>);

impl Sample {
    pub(super) fn take(manager: &Daemon, worker: &Daemon) -> Self {
        Self(BTreeMap::from([("manager", measure(manager)), ("worker", measure(worker))]))
    }

    /// Returns the highest value that each quantity has in any of the samples.
    pub(super) fn peak(samples: &[Self]) -> Self {
        let mut peak = Self::default();
        for (&role, values) in samples.iter().flat_map(|sample| &sample.0) {
            for (&quantity, &value) in values {
                let highest = peak.0.entry(role).or_default().entry(quantity).or_default();
                *highest = value.max(*highest);
            }
        }
        peak
    }

    /// Fails with those of the quantities that exceed `level` by more than their tolerance.
    pub(super) fn check_within(&self, level: &Self, quantities: &[Quantity]) -> Result<(), String> {
        let mut grown = Vec::new();
        for (&role, values) in &self.0 {
            for quantity in quantities {
                let peak = level.0[role][quantity];
                if values[quantity] > peak + quantity.tolerance(peak) {
                    let before = quantity.describe(peak);
                    let after = quantity.describe(values[quantity]);
                    grown.push(format!("the {role} has grown from {before} to {after}"));
                }
            }
        }

        if grown.is_empty() { Ok(()) } else { Err(grown.join("; ")) }
    }
}

impl Display for Sample {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        for (role, values) in &self.0 {
            // A worker has neither a log nor objects.
            let present = values.iter().filter(|(_, value)| **value > 0);
            let texts: Vec<_> =
                present.map(|(quantity, value)| quantity.describe(*value)).collect();
            write!(formatter, " | {role}: {}", texts.join(", "))?;
        }
        Ok(())
    }
}

fn measure(daemon: &Daemon) -> BTreeMap<Quantity, u64> {
    let addresses = metrics::addresses(daemon);
    let address = addresses["metrics"].as_str().expect("metrics are served");
    let page = metrics::ask(address, "GET /metrics");

    let series = page.lines().filter(|line| line.starts_with("swarm_"));
    let folder_bytes = |name: &str| entry_sizes(&daemon.state().join(name)).iter().sum::<u64>();
    BTreeMap::from([
        (Quantity::Memory, sum_of_series(&page, "process_resident_memory_bytes")),
        (Quantity::RaftFolder, folder_bytes("raft")),
        (Quantity::WorkerFolder, folder_bytes("worker")),
        (Quantity::Files, entry_sizes(&daemon.state()).len() as u64),
        (Quantity::Objects, sum_of_series(&page, "swarm_store_objects")),
        (Quantity::Descriptors, sum_of_series(&page, "process_open_fds")),
        (Quantity::Series, series.count() as u64),
    ])
}

fn sum_of_series(page: &str, metric: &str) -> u64 {
    let lines = page.lines().filter(|line| line.starts_with(metric));
    let series = lines.filter_map(|line| line.rsplit_once(' '));
    series.map(|(_, value)| value.parse::<u64>().expect("a whole number")).sum()
}

/// Returns the size of each file and folder below a folder. What the daemon removes meanwhile is left out.
fn entry_sizes(folder: &Path) -> Vec<u64> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };

    let mut sizes = Vec::new();
    for entry in entries.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        sizes.push(metadata.len());
        if metadata.is_dir() {
            sizes.extend(entry_sizes(&entry.path()));
        }
    }
    sizes
}
