//! All nodes with the resources that their tasks use, and the latest changes, so that only changed
//! nodes are ranked again.

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use actors_state::store::View;
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Node, Task, TaskState},
    wire::{self, GenericResource},
};

use super::{
    equivalence_class::{EquivalenceClass, HostPort, host_ports, reserved},
    filter::is_engine,
    resources::UsedResources,
    side::{NetworkSide, SideUsage, side_keys},
    spread::{Draw, TaskCounts},
};

/// The number of changes that are kept in addition to two for each node.
const TOUCHES_MIN: usize = 1024;

/// The position of a node in the set. It is reused after the node was removed.
pub(crate) type NodeIndex = usize;

/// A node with the resources that its tasks use.
#[derive(Clone, Debug)]
pub(crate) struct NodeInfo {
    pub(crate) node: Arc<Node>,
    pub(crate) draw: Draw,
    /// A number that no other node, and no other version of this node, has had in this set.
    pub(crate) generation: u64,
    pub(crate) load: Load,
    /// The active tasks whose replacements do not run yet, in total and by service.
    outgoing: (u64, BTreeMap<ServiceId, u64>),
    touched_at: u64,
}

/// What the tasks of a node use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Load {
    pub(crate) taken: UsedResources,
    pub(crate) ports: BTreeMap<HostPort, u32>,
    /// The number of tasks that should run.
    pub(crate) active: u64,
    active_of: BTreeMap<ServiceId, u64>,
    /// The number of tasks with each side key.
    side_keys: BTreeMap<String, u32>,
}

/// What one task uses on its node.
pub(crate) struct TaskUsage<'t> {
    service: &'t ServiceId,
    nano_cpus: i64,
    memory_bytes: i64,
    generic: &'t [GenericResource],
    ports: Cow<'t, [HostPort]>,
    side_keys: Cow<'t, [String]>,
    is_active: bool,
}

/// All nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeSet {
    nodes: Vec<Option<NodeInfo>>,
    by_id: BTreeMap<NodeId, NodeIndex>,
    unused: Vec<NodeIndex>,
    generations: u64,
    /// The number of nodes that are container engines themselves.
    engines: usize,
    sides: SideUsage,
    /// The indexes that changed last. `forgotten` is the number of earlier changes.
    touches: VecDeque<NodeIndex>,
    forgotten: u64,
}

/// Whether a task uses resources of its node.
pub(crate) fn counts(task: &Task) -> bool {
    !task.node_id.is_empty()
        && task.status.state > TaskState::PENDING
        && task.status.state <= TaskState::RUNNING
}

/// Whether a task should run, or run to completion.
pub(crate) fn is_active(task: &Task) -> bool {
    task.desired_state <= TaskState::COMPLETE
}

impl<'t> TaskUsage<'t> {
    /// The usage of a task that has a node.
    pub(crate) fn of(task: &'t Task) -> Self {
        let reserved = reserved(&task.spec);
        Self {
            service: &task.service_id,
            nano_cpus: reserved.map_or(0, |reserved| reserved.nano_cpus),
            memory_bytes: reserved.map_or(0, |reserved| reserved.memory_bytes),
            generic: &task.assigned_generic_resources,
            ports: Cow::Owned(host_ports(task)),
            side_keys: Cow::Owned(side_keys(task)),
            is_active: is_active(task),
        }
    }

    /// The reservations that two active tasks of a service have in common.
    pub(crate) fn overlap(one: &'t Task, other: &'t Task) -> Self {
        let (one, other) = (Self::of(one), Self::of(other));
        Self {
            nano_cpus: one.nano_cpus.min(other.nano_cpus),
            memory_bytes: one.memory_bytes.min(other.memory_bytes),
            generic: if one.generic == other.generic { one.generic } else { &[] },
            ports: Cow::default(),
            side_keys: Cow::default(),
            ..one
        }
    }

    /// The usage of a task of this class once it has a node.
    pub(crate) fn for_class(kind: &'t EquivalenceClass, generic: &'t [GenericResource]) -> Self {
        Self {
            service: &kind.service,
            nano_cpus: kind.requirements.nano_cpus,
            memory_bytes: kind.requirements.memory_bytes,
            generic,
            ports: Cow::Borrowed(&kind.ports),
            side_keys: Cow::Borrowed(&kind.side_keys),
            is_active: true,
        }
    }
}

impl NodeInfo {
    /// The resources that the node describes.
    pub(crate) fn offered(&self) -> Option<&wire::Resources> {
        self.node.description.as_ref()?.resources.as_ref()
    }

    /// The active tasks by which nodes are ranked: those that no update is about to stop.
    pub(crate) fn staying(&self, service: &ServiceId) -> TaskCounts {
        let (all, by_service) = &self.outgoing;
        let of_service = by_service.get(service).copied().unwrap_or_default();
        TaskCounts {
            of_service: self.load.active_of(service).saturating_sub(of_service),
            all: self.load.active.saturating_sub(*all),
        }
    }
}

impl Load {
    /// The number of the service's tasks that should run on the node.
    pub(crate) fn active_of(&self, service: &ServiceId) -> u64 {
        self.active_of.get(service).copied().unwrap_or_default()
    }

    fn add(&mut self, share: &TaskUsage<'_>) {
        self.taken.add(share.nano_cpus, share.memory_bytes, share.generic);
        for port in &*share.ports {
            *self.ports.entry(*port).or_default() += 1;
        }
        if share.is_active {
            self.active += 1;
            match self.active_of.get_mut(share.service) {
                Some(active) => *active += 1,
                None => drop(self.active_of.insert(share.service.clone(), 1)),
            }
        }
    }

    fn remove(&mut self, share: &TaskUsage<'_>) {
        self.taken.remove(share.nano_cpus, share.memory_bytes, share.generic);
        for port in &*share.ports {
            if let Some(users) = self.ports.get_mut(port) {
                *users -= 1;
                if *users == 0 {
                    self.ports.remove(port);
                }
            }
        }
        if share.is_active {
            self.active -= 1;
            if let Some(active) = self.active_of.get_mut(share.service) {
                *active -= 1;
                if *active == 0 {
                    self.active_of.remove(share.service);
                }
            }
        }
    }
}

impl NodeSet {
    /// The number of indexes, with and without a node.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn at(&self, index: NodeIndex) -> Option<&NodeInfo> {
        self.nodes.get(index)?.as_ref()
    }

    pub(crate) fn index_of(&self, id: &NodeId) -> Option<NodeIndex> {
        self.by_id.get(id).copied()
    }

    /// All nodes, ordered by ID.
    pub(crate) fn all(&self) -> impl Iterator<Item = &NodeInfo> + Clone {
        self.by_id.values().filter_map(|index| self.at(*index))
    }

    /// The nodes that may run the tasks of a class.
    pub(crate) fn side(&self, kind: &EquivalenceClass, view: &View) -> NetworkSide {
        let has_engines = self.engines > 0;
        let nodes = self.all().map(|place| &*place.node);
        self.sides.side(kind, has_engines, nodes).with_encryption(kind, view)
    }

    /// Adds or replaces a node. Returns whether it is new; nothing counts on a new node yet.
    pub(crate) fn put(&mut self, node: Arc<Node>) -> bool {
        self.generations += 1;
        let generation = self.generations;
        self.engines += usize::from(is_engine(&node));
        if let Some(index) = self.index_of(&node.id) {
            let place = self.nodes[index].as_mut().expect("an indexed node exists");
            self.engines -= usize::from(is_engine(&place.node));
            for key in place.load.side_keys.keys() {
                self.sides.remove(&place.node, key);
                self.sides.add(&node, key);
            }
            (place.node, place.generation) = (node, generation);
            self.mark_changed(index);
            return false;
        }
        let index = self.unused.pop().unwrap_or_else(|| {
            self.nodes.push(None);
            self.nodes.len() - 1
        });
        self.by_id.insert(node.id.clone(), index);
        let (draw, load) = (Draw::of(node.id.as_str()), Load::default());
        let outgoing = Default::default();
        self.nodes[index] =
            Some(NodeInfo { node, draw, generation, load, outgoing, touched_at: 0 });
        self.mark_changed(index);
        true
    }

    /// Removes a node and everything that counts on it.
    pub(crate) fn remove(&mut self, id: &NodeId) {
        if let Some(index) = self.by_id.remove(id) {
            let place = self.nodes[index].take().expect("an indexed node exists");
            self.engines -= usize::from(is_engine(&place.node));
            for key in place.load.side_keys.keys() {
                self.sides.remove(&place.node, key);
            }
            self.unused.push(index);
            self.mark_changed(index);
        }
    }

    /// Counts the usage of a task. Unknown nodes are ignored.
    pub(crate) fn add(&mut self, id: &NodeId, share: &TaskUsage<'_>) {
        if let Some(index) = self.index_of(id) {
            self.add_at(index, share);
        }
    }

    /// Like [`Self::add`], for a known index.
    pub(crate) fn add_at(&mut self, index: NodeIndex, share: &TaskUsage<'_>) {
        if let Some(place) = self.nodes[index].as_mut() {
            place.load.add(share);
            for key in &*share.side_keys {
                let tasks = place.load.side_keys.entry(key.clone()).or_default();
                *tasks += 1;
                if *tasks == 1 {
                    self.sides.add(&place.node, key);
                }
            }
            self.mark_changed(index);
        }
    }

    /// Subtracts the usage of a task. Unknown nodes are ignored. Returns whether a network can change
    /// sides now.
    pub(crate) fn remove_share(&mut self, id: &NodeId, share: &TaskUsage<'_>) -> bool {
        let mut has_left_side = false;
        if let Some(index) = self.index_of(id)
            && let Some(place) = self.nodes[index].as_mut()
        {
            place.load.remove(share);
            for key in &*share.side_keys {
                let tasks = place.load.side_keys.get_mut(key).expect("the task was counted");
                *tasks -= 1;
                if *tasks == 0 {
                    place.load.side_keys.remove(key);
                    has_left_side |= self.sides.remove(&place.node, key);
                }
            }
            self.mark_changed(index);
        }
        has_left_side && self.engines > 0
    }

    /// Counts one more or one less task of a service as about to stop. Unknown nodes are ignored.
    pub(crate) fn count_outgoing(&mut self, id: &NodeId, service: &ServiceId, change: i64) {
        let Some(index) = self.index_of(id) else { return };
        let Some(NodeInfo { outgoing: (all, by_service), .. }) = &mut self.nodes[index] else {
            return;
        };
        *all = all.saturating_add_signed(change);
        match by_service.remove(service).unwrap_or_default().saturating_add_signed(change) {
            0 => {}
            count => drop(by_service.insert(service.clone(), count)),
        }
        self.mark_changed(index);
    }

    /// Records a change of a node, which is then ranked again.
    pub(crate) fn mark_changed(&mut self, index: NodeIndex) {
        if let Some(place) = self.nodes[index].as_mut() {
            place.touched_at = self.forgotten + self.touches.len() as u64;
        }
        self.touches.push_back(index);
        if self.touches.len() > TOUCHES_MIN + 2 * self.nodes.len() {
            let half = self.touches.len() / 2;
            self.touches.drain(..half);
            self.forgotten += half as u64;
        }
    }

    /// The number of changes so far.
    pub(crate) fn change_count(&self) -> u64 {
        self.forgotten + self.touches.len() as u64
    }

    /// Whether all changes from this one on are still kept.
    pub(crate) fn remembers(&self, touch: u64) -> bool {
        touch >= self.forgotten
    }

    /// The index that a change affected; none if the node there has changed again since.
    pub(crate) fn changed_at(&self, touch: u64) -> Option<NodeIndex> {
        let position = usize::try_from(touch.checked_sub(self.forgotten)?).ok()?;
        let index = *self.touches.get(position)?;
        let is_last = self.at(index).is_none_or(|place| place.touched_at == touch);
        is_last.then_some(index)
    }
}
