//! The metrics of the machine's memory.

use node_os::memory::{MachineMemory, kill_count};

use super::families::{MetricFamilies, counter};

/// Returns the part of the page about the memory.
pub fn memory_page() -> String {
    let mut page = MetricFamilies::default();

    if let Some(MachineMemory { size, available }) = MachineMemory::read() {
        page.number("swarm_memory_size_bytes", "Memory of the machine", Some(size));
        page.number(
            "swarm_memory_available_bytes",
            "Memory that programs can get without swapping",
            Some(available),
        );
    }
    page.counters(
        "swarm_memory_kills_total",
        "Processes that the kernel has killed for lack of memory",
        kill_count().map(|count| counter(&[], count as f64)),
    );

    page.text()
}
