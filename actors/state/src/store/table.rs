//! The tables and indices of one view. Copies share structure, so a copy costs nothing.
//!
//! The indices are tasks by service and slot, tasks by node, names, and the decoded records of projects. All other lookups
//! filter objects.

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use prost::Message;
use protocol::{
    id::{
        ClusterId, ConfigId, ExtensionId, Id, NetworkId, NodeId, ResourceId, SecretId, ServiceId,
        TaskId, VolumeId,
    },
    objects::{
        Cluster, Config, Extension, Kind, Network, Node, Object, Resource, Secret, Service, Task,
        Volume,
    },
    state::State,
    swarm::ProjectRecord,
};

use super::{Error, changes::Changes};

/// All objects and indices.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tables {
    pub(super) clusters: OrdMap<ClusterId, Arc<Cluster>>,
    pub(super) configs: OrdMap<ConfigId, Arc<Config>>,
    pub(super) extensions: OrdMap<ExtensionId, Arc<Extension>>,
    pub(super) networks: OrdMap<NetworkId, Arc<Network>>,
    pub(super) nodes: OrdMap<NodeId, Arc<Node>>,
    pub(super) resources: OrdMap<ResourceId, Arc<Resource>>,
    pub(super) secrets: OrdMap<SecretId, Arc<Secret>>,
    pub(super) services: OrdMap<ServiceId, Arc<Service>>,
    pub(super) tasks: OrdMap<TaskId, Arc<Task>>,
    pub(super) volumes: OrdMap<VolumeId, Arc<Volume>>,
    /// Tasks by service and slot; tasks without a service have the empty ID.
    pub(super) slots: OrdSet<(ServiceId, u64, TaskId)>,
    /// Tasks by node, without those that have no node.
    pub(super) placements: OrdSet<(NodeId, TaskId)>,
    /// Unique names in lower case, with the ID of the object. Snapshots and updates of resources
    /// are not checked, so two objects can share a name. A lookup then returns the lower ID.
    pub(super) names: OrdSet<(Kind, Arc<str>, Id)>,
    /// The decoded records, by the names of their projects. A record grows with its project, and is read for each task.
    pub(super) project_records: OrdMap<String, Arc<ProjectRecord>>,
}

macro_rules! tables {
    ($($kind:ident by $id:ident in $table:ident,)*) => {
        impl Tables {
            pub(super) fn get(&self, kind: Kind, id: &Id) -> Option<Object> {
                match kind {
                    $(Kind::$kind => {
                        self.$table.get(&$id::from(id.clone())).cloned().map(Object::$kind)
                    })*
                }
            }

            /// Inserts an object and returns the one that it replaces.
            fn insert(&mut self, object: &Object) -> Option<Object> {
                match object {
                    $(Object::$kind(object) => {
                        let before = self.$table.insert(object.id.clone(), object.clone());
                        before.map(Object::$kind)
                    })*
                }
            }

            fn take(&mut self, kind: Kind, id: &Id) -> Option<Object> {
                match kind {
                    $(Kind::$kind => {
                        self.$table.remove(&$id::from(id.clone())).map(Object::$kind)
                    })*
                }
            }

            /// The number of objects of a kind.
            pub(super) fn count(&self, kind: Kind) -> usize {
                match kind {
                    $(Kind::$kind => self.$table.len(),)*
                }
            }

            /// The first `count` objects of a kind from the bound `from` on, by ID.
            pub(super) fn page(&self, kind: Kind, from: Bound<&Id>, count: usize) -> Vec<Object> {
                match kind {
                    $(Kind::$kind => {
                        let from = from.map(|id| $id::from(id.clone()));
                        let range = self.$table.range((from, Bound::Unbounded)).take(count);
                        range.map(|(_, object)| Object::$kind(object.clone())).collect()
                    })*
                }
            }
        }
    };
}

tables! {
    Cluster by ClusterId in clusters,
    Config by ConfigId in configs,
    Extension by ExtensionId in extensions,
    Network by NetworkId in networks,
    Node by NodeId in nodes,
    Resource by ResourceId in resources,
    Secret by SecretId in secrets,
    Service by ServiceId in services,
    Task by TaskId in tasks,
    Volume by VolumeId in volumes,
}

/// Whether names are unique within the kind, without regard to case.
fn has_unique_names(kind: Kind) -> bool {
    match kind {
        Kind::Cluster
        | Kind::Config
        | Kind::Extension
        | Kind::Network
        | Kind::Resource
        | Kind::Secret
        | Kind::Service
        | Kind::Volume => true,
        Kind::Node | Kind::Task => false,
    }
}

/// The unique name of an object in lower case; `None` for nodes, tasks and objects without a name.
fn unique_name(object: &Object) -> Option<Arc<str>> {
    let freed = matches!(object, Object::Service(service) if service.pending_delete);
    if !has_unique_names(object.kind()) || injected_bug!(NameFreedEarly) && freed {
        return None;
    }
    object.name().filter(|name| !name.is_empty()).map(|name| name.to_lowercase().into())
}

impl Tables {
    /// Adds an object with a free ID and name. A resource also needs the extension for its kind.
    pub(super) fn create(&mut self, object: &Object, changes: &mut Changes) -> Result<(), Error> {
        if self.get(object.kind(), object.id()).is_some() {
            return Err(Error::Exists);
        }
        self.check_name(object)?;
        self.check_kind(object)?;
        self.put(object, changes);
        Ok(())
    }

    /// Replaces an object.
    pub(super) fn update(&mut self, object: &Object, changes: &mut Changes) -> Result<(), Error> {
        if self.get(object.kind(), object.id()).is_none() {
            return Err(Error::NotExist);
        }
        self.replace(object, changes)
    }

    /// Replaces an object that is known to exist.
    pub(super) fn replace(&mut self, object: &Object, changes: &mut Changes) -> Result<(), Error> {
        match object {
            Object::Extension(_) => return Err(Error::Immutable),
            // The name of a resource is checked only when the resource is created.
            Object::Resource(_) => {}
            Object::Cluster(_)
            | Object::Config(_)
            | Object::Network(_)
            | Object::Node(_)
            | Object::Secret(_)
            | Object::Service(_)
            | Object::Task(_)
            | Object::Volume(_) => self.check_name(object)?,
        }
        self.check_kind(object)?;
        self.put(object, changes);
        Ok(())
    }

    /// Removes an object and returns it.
    pub(super) fn remove(
        &mut self,
        kind: Kind,
        id: &Id,
        changes: &mut Changes,
    ) -> Result<Object, Error> {
        let object = self.get(kind, id).ok_or(Error::NotExist)?;
        if let Object::Extension(extension) = &object {
            let name = extension.name().to_lowercase();
            let mut resources = self.resources.values();
            if resources.any(|resource| resource.body.kind.to_lowercase() == name) {
                return Err(Error::KindInUse);
            }
        }
        self.take(kind, id);
        if !injected_bug!(IndexLeftBehind) {
            self.unindex(&object);
        }
        changes.record(Some(object.clone()), None);
        Ok(object)
    }

    /// Inserts or replaces an object and updates the indices, without any check.
    pub(super) fn put(&mut self, object: &Object, changes: &mut Changes) {
        let before = self.insert(object);
        match (&before, object) {
            (Some(Object::Task(before)), Object::Task(after)) => self.reindex(before, after),
            (Some(before), after) => {
                self.unindex(before);
                self.index(after);
            }
            (None, object) => self.index(object),
        }
        changes.record(before, Some(object.clone()));
    }

    /// Updates only the index keys that changed. Most updates of a task change none.
    fn reindex(&mut self, before: &Task, after: &Task) {
        if (&before.service_id, before.slot) != (&after.service_id, after.slot) {
            self.slots.remove(&slot_key(before));
            self.slots.insert(slot_key(after));
        }
        if before.node_id != after.node_id {
            self.remove_placement(before);
            self.add_placement(after);
        }
    }

    fn add_placement(&mut self, task: &Task) {
        if !task.node_id.is_empty() {
            self.placements.insert(placement_key(task));
        }
    }

    /// Skips tasks without a node: the persistent tree copies the path to a removed key even if the
    /// key does not exist.
    fn remove_placement(&mut self, task: &Task) {
        if !task.node_id.is_empty() {
            self.placements.remove(&placement_key(task));
        }
    }

    /// Sets or removes objects without any check.
    pub(super) fn set(&mut self, objects: Vec<(Kind, Id, Option<Object>)>) {
        // All old names are removed first, because a name may have moved from one object to another.
        for (kind, id, _) in &objects {
            if let Some(before) = self.take(*kind, id) {
                self.unindex(&before);
            }
        }
        for object in objects.into_iter().filter_map(|(.., object)| object) {
            self.insert(&object);
            self.index(&object);
        }
    }

    /// Checks that no other object of the kind has the name, without regard to case, and that no
    /// extension has the name of a built-in kind.
    fn check_name(&self, object: &Object) -> Result<(), Error> {
        let Some(name) = unique_name(object) else { return Ok(()) };
        let built_in = Kind::ALL.iter().any(|kind| kind.name() == &*name);
        if object.kind() == Kind::Extension && built_in {
            return Err(Error::NameConflict);
        }
        let mut owners = self.ids_by_name(object.kind(), &name);
        if owners.any(|owner| owner != object.id()) { Err(Error::NameConflict) } else { Ok(()) }
    }

    fn check_kind(&self, object: &Object) -> Result<(), Error> {
        let Object::Resource(resource) = object else { return Ok(()) };
        let registered = self.ids_by_name(Kind::Extension, &resource.body.kind).next().is_some();
        if registered { Ok(()) } else { Err(Error::KindUnregistered) }
    }

    /// The IDs of the objects with a name, in order and without regard to case.
    pub(super) fn ids_by_name(&self, kind: Kind, name: &str) -> impl Iterator<Item = &Id> {
        let name = Arc::<str>::from(name.to_lowercase());
        let from = (kind, name.clone(), Id::default());
        let range = self.names.range(from..);
        range.take_while(move |(of, its, _)| *of == kind && *its == name).map(|(.., id)| id)
    }

    fn index(&mut self, object: &Object) {
        if let Some(name) = unique_name(object) {
            self.names.insert((object.kind(), name, object.id().clone()));
        }
        if let Object::Task(task) = object {
            self.slots.insert(slot_key(task));
            self.add_placement(task);
        }
        if let Some((project, encoded)) = project_record(object)
            && let Ok(record) = ProjectRecord::decode(encoded)
        {
            self.project_records.insert(project.to_owned(), Arc::new(record));
        }
    }

    fn unindex(&mut self, object: &Object) {
        if let Some(name) = unique_name(object) {
            self.names.remove(&(object.kind(), name, object.id().clone()));
        }
        if let Object::Task(task) = object {
            self.slots.remove(&slot_key(task));
            self.remove_placement(task);
        }
        if let Some((project, _)) = project_record(object) {
            self.project_records.remove(project);
        }
    }
}

/// Returns the name of a project and its encoded record, if an object is such a record.
fn project_record(object: &Object) -> Option<(&str, &[u8])> {
    let Object::Resource(resource) = object else { return None };
    let project = resource.id.as_str().strip_prefix(ProjectRecord::KIND)?.strip_prefix('/')?;

    Some((project, &resource.body.payload.as_ref()?.value))
}

fn slot_key(task: &Task) -> (ServiceId, u64, TaskId) {
    (task.service_id.clone(), task.slot, task.id.clone())
}

fn placement_key(task: &Task) -> (NodeId, TaskId) {
    (task.node_id.clone(), task.id.clone())
}
