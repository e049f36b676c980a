//! What starting a task costs, in counts that do not depend on the machine. A simulated node runs the real log, store,
//! control loops and agent on one thread. This is a program of its own, because it counts with its own allocator.
//!
//! If a change needs more, raise the budget and give the reason in the commit. If it needs less, lower the budget.

use std::time::Duration;

use actors::{agent::simulated::SimulatedExecutor, log::simulated::SimulatedDisk};
use tests::{node::Node, run::simulate};
use tokio::time::sleep;

const TASKS: u64 = 500;

/// The recorded costs of a thousand tasks.
const RAFT_ENTRIES: u64 = 20;
const LOG_BYTES: u64 = 442_000;
const ALLOCATIONS: u64 = 294_000;
const ALLOCATED_BYTES: u64 = 82_800_000;

/// By how much a cost may differ from its record, for instance with another version of the standard library.
const TOLERANCE: f64 = 0.1;

#[derive(Default)]
struct Costs {
    raft_entries: u64,
    log_bytes: u64,
    allocations: u64,
    allocated_bytes: u64,
}

/// Returns the size of all files, without the zeros that the log reserves at the end of a segment.
fn written_bytes(disk: &SimulatedDisk) -> u64 {
    let last_written = |name: &String| disk.bytes(name).iter().rposition(|byte| *byte != 0);
    disk.names().iter().filter_map(last_written).sum::<usize>() as u64
}

/// Returns the costs of a node's first minute, in which it starts some tasks.
fn costs_with(tasks: u64) -> Costs {
    let mut costs = Costs::default();
    let scenario = async || {
        let disk = SimulatedDisk::new(1);
        let node = Node::start(&disk, SimulatedExecutor::default()).await;
        sleep(Duration::from_secs(5)).await;

        node.ask_for(tasks).await;
        sleep(Duration::from_secs(55)).await;
        assert_eq!(node.running() as u64, tasks);

        costs.raft_entries = node.store.view().index();
        allocation_counter::opt_out(|| costs.log_bytes = written_bytes(&disk));
        node.abort();
    };

    let allocated = allocation_counter::measure(|| simulate(scenario));
    Costs { allocations: allocated.count_total, allocated_bytes: allocated.bytes_total, ..costs }
}

#[test]
fn starting_a_task_stays_within_its_budgets() {
    let idle = costs_with(0);
    let busy = costs_with(TASKS);

    let mut deviations = Vec::new();
    for (name, with_tasks, without, recorded) in [
        ("raft entries", busy.raft_entries, idle.raft_entries, RAFT_ENTRIES),
        ("bytes of the log", busy.log_bytes, idle.log_bytes, LOG_BYTES),
        ("allocations", busy.allocations, idle.allocations, ALLOCATIONS),
        ("allocated bytes", busy.allocated_bytes, idle.allocated_bytes, ALLOCATED_BYTES),
    ] {
        let measured = (with_tasks - without) * 1000 / TASKS;
        if measured.abs_diff(recorded) as f64 > recorded as f64 * TOLERANCE {
            deviations
                .push(format!("{name}: {measured} for a thousand tasks, recorded {recorded}"));
        }
    }

    assert!(deviations.is_empty(), "{deviations:#?}");
}
