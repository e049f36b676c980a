//! Lets the running tasks write rows, and checks DATA-1 to DATA-4 on the machines.
//!
//! A row is one random byte that stands for a write to a database. A tracked volume is a volume
//! whose rows are also recorded outside the disks, so that a lost row is noticed.

use std::collections::{BTreeMap, BTreeSet};

use actors::{
    bindings::{MAIN, VolumeUser, binding},
    store::View,
};
use protocol::objects::Task;
use rand::RngExt;

use super::{DataNode, DataWorld};

/// What a process was started for. It is recorded because a process can outlive its task in the
/// store.
pub(super) struct Process {
    /// The service and the number of the slot, such as `a_db.1`.
    pub(super) slot: String,
    pub(super) volumes: Vec<String>,
    is_singleton: bool,
}

impl Process {
    fn of(view: &View, task: &Task) -> Self {
        let volumes = VolumeUser::of(view, task).map(|user| user.volumes).unwrap_or_default();
        Self {
            slot: format!("{}.{}", task.service_annotations.name, task.slot),
            volumes: volumes.into_iter().map(|volume| volume.name).collect(),
            is_singleton: task.spec.is_singleton(),
        }
    }
}

impl DataWorld {
    /// Checks from now on that a volume loses none of the rows that are written to it.
    pub(super) fn track_rows(&mut self, volume: &str) {
        self.rows.insert(volume.to_owned(), Vec::new());
    }

    /// Returns the processes that really run on a worker, whatever the managers believe.
    pub(super) fn processes_on(&self, node: &DataNode) -> impl Iterator<Item = &Process> {
        node.machine.running().into_iter().filter_map(|task| self.processes.get(&task))
    }

    /// Lets all processes write one row, and checks the invariants. New tasks are remembered first,
    /// because a process keeps writing after its task has left the store.
    pub fn tick(&mut self) {
        let view = self.view();
        for task in view.tasks() {
            self.processes.entry(task.id.clone()).or_insert_with(|| Process::of(&view, task));
        }

        self.check_writers();
        self.check_slots();
        self.check_restarts(&view);
        self.check_addresses();
        self.list_users();
        self.write_row();

        // After managers have crashed, the newest remaining view can be older than the last move of
        // a volume. Its outdated binding would look like a loss of rows.
        if view.index() >= self.checked_index {
            self.checked_index = view.index();
            self.check_bindings(&view);
        }
    }

    /// Checks that no slot runs twice on one worker (DATA-4), and no singleton twice in the cluster
    /// (DATA-3).
    fn check_slots(&self) {
        let mut singletons = BTreeSet::new();
        for (id, node) in &self.nodes {
            let mut slots_on_node = BTreeSet::new();
            for Process { slot, is_singleton, .. } in self.processes_on(node) {
                assert!(slots_on_node.insert(slot), "DATA-4: {slot} runs twice on {id}");
                if *is_singleton {
                    assert!(singletons.insert(slot), "DATA-3: {slot} runs on {}", self.hosts(slot));
                }
            }
        }
    }

    /// Tells each disk which tasks have its volumes open, for its answers to the leader.
    fn list_users(&self) {
        for node in self.nodes.values() {
            let mut users = BTreeMap::<String, Vec<String>>::new();
            for task in node.machine.running() {
                for volume in self.processes.get(&task).iter().flat_map(|process| &process.volumes)
                {
                    users.entry(volume.clone()).or_default().push(task.to_string());
                }
            }
            node.disk.users.replace(users);
        }
    }

    /// Lets each running process append a random row to its volumes on its own worker. Tracked
    /// volumes are then expected to have that row.
    fn write_row(&mut self) {
        let row: u8 = self.random.random();

        for node in self.nodes.values() {
            let running = node.machine.running();
            let processes = running.iter().filter_map(|task| self.processes.get(task));
            for volume in processes.flat_map(|process| &process.volumes) {
                node.disk.volumes.borrow_mut().entry(volume.clone()).or_default().push(row);
                if let Some(expected) = self.rows.get_mut(volume) {
                    expected.push(row);
                }
            }
        }
    }

    /// Checks that each tracked volume is bound to a worker that has all rows of the volume. If
    /// rows are missing on the target of the last move, the move has made an incomplete copy
    /// (DATA-2). On any other worker, a task was placed away from its data (DATA-1).
    fn check_bindings(&self, view: &View) {
        for (volume, expected) in self.rows.iter().filter(|(_, rows)| !rows.is_empty()) {
            // The `MAIN` binding names the node to which new users of the volume go.
            let node =
                binding(view, volume, MAIN).expect("DATA-1: a volume with rows is bound").node_id;
            let on_disk = self.disk(&node).volumes.borrow();
            let found = on_disk.get(volume);

            let was_moved_there = self.move_target == Some(node.as_str());
            let invariant = if was_moved_there { "DATA-2" } else { "DATA-1" };
            assert!(
                found == Some(expected),
                "{invariant}: {volume} is bound to {node}, which has {:?} of {} rows",
                found.map(Vec::len),
                expected.len()
            );
        }
    }
}
