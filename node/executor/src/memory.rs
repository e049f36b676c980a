//! Watches the memory of the machine, and turns a shortage into a condition of the node.

use std::time::Duration;

use actors_runtime::supervision::Tree;
use node_os::{background::supervise, memory::MachineMemory};
use protocol::condition::{ConditionKind, NodeCondition};
use tokio::{sync::watch, time::sleep};

const MEASURE_INTERVAL: Duration = Duration::from_secs(3);

/// Memory is low if less than both of these is available.
const RESERVE_PERCENT: u64 = 5;
const RESERVE_BYTES_MAX: u64 = 2 << 30;

const MESSAGE: &str = "the machine is running out of memory, and the kernel may kill tasks";

/// Starts a child of `tree` that measures the memory, and returns its conditions.
pub fn watch_memory(tree: &Tree) -> watch::Receiver<Vec<NodeCondition>> {
    let (sender, conditions) = watch::channel(Vec::new());
    supervise(tree, "memory-watcher", move || keep_measuring(sender.clone()));
    conditions
}

async fn keep_measuring(published: watch::Sender<Vec<NodeCondition>>) {
    loop {
        let has_condition = !published.borrow().is_empty();

        match MachineMemory::read().map(level) {
            Some(MemoryLevel::Low) if !has_condition => {
                tracing::warn!("machine is running out of memory");
                published.send_replace(vec![NodeCondition::new(ConditionKind::MemoryLow, MESSAGE)]);
            }
            Some(MemoryLevel::Ample) if has_condition => {
                published.send_replace(Vec::new());
            }
            Some(_) | None => {}
        }
        sleep(MEASURE_INTERVAL).await;
    }
}

#[derive(Debug, PartialEq, Eq)]
enum MemoryLevel {
    Low,
    /// The condition neither begins nor ends, because each change costs the cluster a write.
    Between,
    Ample,
}

fn level(memory: MachineMemory) -> MemoryLevel {
    let reserve = (memory.size / 100 * RESERVE_PERCENT).min(RESERVE_BYTES_MAX);

    if memory.available < reserve {
        MemoryLevel::Low
    } else if memory.available < 2 * reserve {
        MemoryLevel::Between
    } else {
        MemoryLevel::Ample
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_a_share_of_the_memory_up_to_a_limit() {
        for (size_mib, available_mib, expected) in [
            (1000, 49, MemoryLevel::Low),
            (1000, 99, MemoryLevel::Between),
            (1000, 101, MemoryLevel::Ample),
            (500_000, 5000, MemoryLevel::Ample),
        ] {
            let memory = MachineMemory { size: size_mib << 20, available: available_mib << 20 };

            assert_eq!(level(memory), expected, "{memory:?}");
        }
    }
}
