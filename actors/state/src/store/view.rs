//! Immutable views of the whole store.

use std::{iter, ops::Bound, sync::Arc, vec};

use protocol::{
    id::{
        ClusterId, ConfigId, ExtensionId, Id, NetworkId, NodeId, ResourceId, SecretId, ServiceId,
        TaskId, VolumeId,
    },
    objects::{
        Cluster, Config, Extension, Kind, Network, Node, Object, Resource, Secret, Service, Task,
        Volume,
    },
    release::NodeProgram,
};

use super::{
    changes::{Changes, Side},
    table::Tables,
};

/// The name of the only cluster object.
const DEFAULT_CLUSTER: &str = "default";

/// The whole store at one log index. A view never changes, and a copy is one pointer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    pub(super) moment: Arc<ViewData>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ViewData {
    pub(super) index: u64,
    pub(super) tables: Tables,
}

macro_rules! readers {
    ($($one:ident, $id:ident, $all:ident, $kind:ident;)*) => {
        /// For each kind, one object by ID, and all objects ordered by ID.
        #[allow(missing_docs, reason = "the names say it")]
        impl View {
            $(
                pub fn $one(&self, id: &$id) -> Option<&Arc<$kind>> {
                    self.moment.tables.$all.get(id)
                }

                pub fn $all(&self) -> impl DoubleEndedIterator<Item = &Arc<$kind>> {
                    self.moment.tables.$all.values()
                }
            )*
        }
    };
}

readers! {
    cluster, ClusterId, clusters, Cluster;
    config, ConfigId, configs, Config;
    extension, ExtensionId, extensions, Extension;
    network, NetworkId, networks, Network;
    node, NodeId, nodes, Node;
    resource, ResourceId, resources, Resource;
    secret, SecretId, secrets, Secret;
    service, ServiceId, services, Service;
    task, TaskId, tasks, Task;
    volume, VolumeId, volumes, Volume;
}

impl View {
    /// Applies the changes of the entry with this index.
    pub(super) fn apply(&mut self, index: u64, changes: &Changes) {
        let moment = Arc::make_mut(&mut self.moment);
        moment.index = index;
        moment.tables.set(changes.side(Side::After));
    }

    /// Reverts the changes. `index` is the last entry that the view included before them.
    pub(super) fn revert(&mut self, index: u64, changes: &Changes) {
        if index != self.index() || !changes.is_empty() {
            let moment = Arc::make_mut(&mut self.moment);
            moment.index = index;
            moment.tables.set(changes.side(Side::Before));
        }
    }

    /// Returns a view of the same moment that has only these objects.
    pub fn with_only(&self, objects: impl IntoIterator<Item = Object>) -> Self {
        let mut tables = Tables::default();
        for object in objects {
            tables.put(&object, &mut Changes::default());
        }

        Self { moment: Arc::new(ViewData { index: self.index(), tables }) }
    }

    /// The index of the last log entry that this view includes.
    pub fn index(&self) -> u64 {
        self.moment.index
    }

    /// The number of objects of a kind, without iterating over them.
    pub fn count(&self, kind: Kind) -> usize {
        self.moment.tables.count(kind)
    }

    /// Whether both views are known to have the same nodes, without comparing them.
    pub fn shares_nodes_with(&self, other: &Self) -> bool {
        self.moment.tables.nodes.ptr_eq(&other.moment.tables.nodes)
    }

    /// An object of any kind.
    pub fn get(&self, kind: Kind, id: &Id) -> Option<Object> {
        self.moment.tables.get(kind, id)
    }

    /// The ID of the object with this name, without regard to case. Nodes and tasks cannot be found by name.
    pub fn named(&self, kind: Kind, name: &str) -> Option<&Id> {
        self.moment.tables.ids_by_name(kind, name).next()
    }

    /// Returns the name of a node for messages: its hostname, or its ID if that is unknown.
    pub fn node_name<'a>(&'a self, id: &'a str) -> &'a str {
        match self.node(&id.into()) {
            Some(node) if !node.hostname().is_empty() => node.hostname(),
            _ => id,
        }
    }

    /// Returns what a node runs. That is unknown for a node that does not exist.
    pub fn node_program(&self, id: &str) -> NodeProgram {
        self.node(&id.into()).map_or(NodeProgram::Unknown, |node| node.program())
    }

    /// The service with this name, without regard to case.
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        self.service(&self.named(Kind::Service, name)?.clone().into())
    }

    /// The cluster object, which the first leader creates.
    pub fn default_cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster(&self.named(Kind::Cluster, DEFAULT_CLUSTER)?.clone().into())
    }

    /// The nodes after an ID, ordered by ID; all nodes for `None`.
    pub fn nodes_after(&self, id: Option<&NodeId>) -> impl Iterator<Item = &Arc<Node>> {
        self.moment.tables.nodes.range(after_bound(id)).map(|(_, node)| node)
    }

    /// The tasks after an ID, ordered by ID; all tasks for `None`.
    pub fn tasks_after(&self, id: Option<&TaskId>) -> impl Iterator<Item = &Arc<Task>> {
        self.moment.tables.tasks.range(after_bound(id)).map(|(_, task)| task)
    }

    /// The volumes after an ID, ordered by ID; all volumes for `None`.
    pub fn volumes_after(&self, id: Option<&VolumeId>) -> impl Iterator<Item = &Arc<Volume>> {
        self.moment.tables.volumes.range(after_bound(id)).map(|(_, volume)| volume)
    }

    /// The first service ID after `id`, of a service or of tasks whose service may no longer exist.
    pub fn service_after(&self, id: Option<&ServiceId>) -> Option<ServiceId> {
        let tables = &self.moment.tables;
        // IDs are ordered as text, and this is the next possible text.
        let from = id.map_or(ServiceId::default(), |id| format!("{id}\0").into());
        let service = tables.services.range(from.clone()..).next().map(|(id, _)| id);
        let slot = tables.slots.range((from, 0, TaskId::default())..).next();
        service.into_iter().chain(slot.map(|(id, ..)| id)).min().cloned()
    }

    /// The tasks of a service, ordered by slot and ID.
    pub fn tasks_of_service<'a>(
        &'a self,
        id: &ServiceId,
    ) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        self.tasks_of_service_from(id, 0)
    }

    /// The tasks of a service from a slot on, ordered by slot and ID.
    pub fn tasks_of_service_from<'a>(
        &'a self,
        id: &ServiceId,
        slot: u64,
    ) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        let id = id.clone();
        let slots = self.moment.tables.slots.range((id.clone(), slot, TaskId::default())..);
        let belonging = slots.take_while(move |(service, ..)| *service == id);
        belonging.filter_map(|(_, _, task)| self.task(task))
    }

    /// The tasks of one slot, ordered by ID.
    pub fn tasks_in_slot<'a>(
        &'a self,
        id: &ServiceId,
        slot: u64,
    ) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        let id = id.clone();
        let slots = self.moment.tables.slots.range((id.clone(), slot, TaskId::default())..);
        let belonging = slots.take_while(move |(service, of, _)| *service == id && *of == slot);
        belonging.filter_map(|(_, _, task)| self.task(task))
    }

    /// The tasks on a node, ordered by ID.
    pub fn tasks_on_node<'a>(
        &'a self,
        id: &NodeId,
    ) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        let id = id.clone();
        let placements = self.moment.tables.placements.range((id.clone(), TaskId::default())..);
        let belonging = placements.take_while(move |(node, _)| *node == id);
        belonging.filter_map(|(_, task)| self.task(task))
    }

    /// The IDs of all nodes that have tasks, in order. A node may no longer exist.
    pub fn nodes_with_tasks(&self) -> impl Iterator<Item = &NodeId> {
        let placements = &self.moment.tables.placements;
        let firsts = iter::successors(placements.get_min(), move |(node, _)| {
            // The next possible ID.
            placements.range((NodeId::from(format!("{node}\0")), TaskId::default())..).next()
        });
        firsts.map(|(node, _)| node)
    }

    /// All objects, ordered by kind and ID. The iterator holds the view and reads a few objects at
    /// a time, so creating it is cheap for any store.
    pub fn objects(&self) -> impl Iterator<Item = Object> + Send + use<> {
        Kind::ALL.into_iter().flat_map({
            let view = self.clone();
            move |kind| view.all(kind)
        })
    }

    /// All objects of a kind, ordered by ID. The iterator reads a few at a time, like [`View::objects`].
    pub fn all(&self, kind: Kind) -> impl Iterator<Item = Object> + Send + use<> {
        KindIter { view: self.clone(), kind, from: Bound::Unbounded, page: Vec::new().into_iter() }
    }

    /// The first `count` objects of a kind after an ID, ordered by ID; from the first object on for `None`.
    pub fn page(&self, kind: Kind, after: Option<&Id>, count: usize) -> Vec<Object> {
        self.moment.tables.page(kind, after.map_or(Bound::Unbounded, Bound::Excluded), count)
    }

    /// Drops up to `objects` objects of a view that is not shared, and returns whether more may
    /// remain. Dropping a whole store at once would block the thread.
    pub(super) fn drop_objects(&mut self, objects: usize) -> bool {
        // The last owner of a shared view drops it.
        let Some(moment) = Arc::get_mut(&mut self.moment) else { return false };
        let mut gone = Vec::new();
        for kind in Kind::ALL {
            let page = moment.tables.page(kind, Bound::Unbounded, objects - gone.len());
            gone.extend(page.into_iter().map(|object| (kind, object.id().clone(), None)));
        }
        let is_full = gone.len() == objects;
        moment.tables.set(gone);
        is_full
    }

    /// Whether the indices match the objects.
    pub fn has_consistent_indices(&self) -> bool {
        let mut tables = Tables::default();
        for object in self.objects() {
            tables.put(&object, &mut Changes::default());
        }
        let found = &self.moment.tables;
        tables.slots == found.slots
            && tables.placements == found.placements
            && tables.names == found.names
            && tables.project_records == found.project_records
    }

    /// Panics unless the indices match the objects.
    pub fn verify_indices(&self) {
        assert!(self.has_consistent_indices(), "the indices are what the objects make them");
    }
}

/// How many objects are read at once.
const PAGE: usize = 64;

/// Iterates over the objects of a kind by ID. Every page is a new range query, because the map's
/// own iterator over shared nodes would first collect all objects.
struct KindIter {
    view: View,
    kind: Kind,
    from: Bound<Id>,
    page: vec::IntoIter<Object>,
}

impl Iterator for KindIter {
    type Item = Object;

    fn next(&mut self) -> Option<Object> {
        if self.page.as_slice().is_empty() {
            let page = self.view.moment.tables.page(self.kind, self.from.as_ref(), PAGE);
            self.from = Bound::Excluded(page.last()?.id().clone());
            self.page = page.into_iter();
        }
        self.page.next()
    }
}

fn after_bound<T: Clone>(id: Option<&T>) -> (Bound<T>, Bound<T>) {
    (id.cloned().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}
