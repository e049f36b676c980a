//! Which changes a watch selects, and the message for a transaction.

mod conditions;
pub(super) mod encoded;

use protocol::{
    objects::{self, Kind},
    state::is_reserved,
    wire::{
        self, StoreActionKind, WatchActionKind, WatchMessage, WatchRequest, object::Object,
        select_by::By, watch_message::Event, watch_request::WatchEntry,
    },
};

use self::conditions::{condition_kind, matches};
use super::Error;
use crate::{
    redaction,
    store::{AppliedTransaction, ObjectWrite},
};

/// The changes that a watch selects.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct WatchSelector {
    entries: Vec<SelectorEntry>,
    with_old: bool,
}

/// Selects one kind of objects. All conditions must match.
#[derive(Clone, Debug, PartialEq)]
struct SelectorEntry {
    of: SelectorTarget,
    actions: i32,
    conditions: Vec<By>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum SelectorTarget {
    Kind(Kind),
    /// The resources of the extension with this name.
    Extension(String),
}

/// What an event shows.
struct SelectedChange<'a> {
    action: WatchActionKind,
    object: &'a objects::Object,
    old: Option<objects::Object>,
}

impl WatchSelector {
    /// Parses a request.
    pub(super) fn of(request: &WatchRequest) -> Result<Self, Error> {
        let entries = request.entries.iter().map(SelectorEntry::of).collect::<Result<_, _>>()?;
        Ok(Self { entries, with_old: request.include_old_object })
    }

    /// The message with the selected changes of a transaction; none if it has no such changes.
    pub(super) fn message(&self, applied: &AppliedTransaction) -> Option<WatchMessage> {
        let events = self.select(applied).into_iter().map(|change| Event {
            action: change.action.into(),
            object: Some(shown(change.object)),
            old_object: change.old.as_ref().map(shown),
        });
        let (events, version) =
            (Vec::from_iter(events), Some(wire::Version { index: applied.index() }));
        (!events.is_empty()).then_some(WatchMessage { events, version })
    }

    fn select<'a>(&self, applied: &'a AppliedTransaction) -> Vec<SelectedChange<'a>> {
        let changes = applied.changes();
        let selected = applied.writes().iter().filter_map(|ObjectWrite { kind, object }| {
            let action = change_of(*kind)?;
            let is_selected = self.entries.iter().any(|entry| entry.matches(action, object))
                // An object that was created and removed again has never existed.
                && changes.is_none_or(|it| it.contains(object.kind(), object.id().as_str()));
            is_selected.then_some((action, object))
        });
        let selected = selected.map(|(action, object)| {
            let has_old = self.with_old && action == WatchActionKind::WatchActionUpdate;
            let old = changes.filter(|_| has_old);
            let old = old.and_then(|it| it.before(object.kind(), object.id().as_str()));
            SelectedChange { action, object, old }
        });
        selected.collect()
    }
}

impl SelectorEntry {
    fn of(entry: &WatchEntry) -> Result<Self, Error> {
        let all = [
            WatchActionKind::WatchActionCreate,
            WatchActionKind::WatchActionUpdate,
            WatchActionKind::WatchActionRemove,
        ];
        if entry.kind.is_empty() {
            return Err(Error::NoKind);
        }
        if !all.iter().any(|action| includes(entry.action, *action)) {
            return Err(Error::UnknownAction);
        }
        let conditions: Vec<_> =
            entry.filters.iter().filter_map(|filter| filter.by.clone()).collect();
        for (position, condition) in conditions.iter().enumerate() {
            if conditions[..position]
                .iter()
                .any(|other| condition_kind(other) == condition_kind(condition))
            {
                return Err(Error::ConflictingFilters);
            }
        }
        let built_in = Kind::ALL.into_iter().find(|kind| kind.name() == entry.kind);
        let of = built_in
            .map_or_else(|| SelectorTarget::Extension(entry.kind.clone()), SelectorTarget::Kind);
        Ok(Self { of, actions: entry.action, conditions })
    }

    fn matches(&self, action: WatchActionKind, object: &objects::Object) -> bool {
        // No watch may see the reserved kinds of resources: they hold the cluster's own state, including
        // private keys.
        if let objects::Object::Resource(resource) = object
            && is_reserved(&resource.body.kind)
        {
            return false;
        }

        let is_target = match (&self.of, object) {
            (SelectorTarget::Kind(kind), _) => *kind == object.kind(),
            (SelectorTarget::Extension(name), objects::Object::Resource(resource)) => {
                resource.body.kind == *name
            }
            (SelectorTarget::Extension(_), _) => false,
        };
        is_target
            && includes(self.actions, action)
            && self.conditions.iter().all(|condition| matches(condition, object))
    }
}

fn includes(actions: i32, action: WatchActionKind) -> bool {
    actions & i32::from(action) != 0
}

fn change_of(action: StoreActionKind) -> Option<WatchActionKind> {
    match action {
        StoreActionKind::Unknown => None,
        StoreActionKind::StoreActionCreate => Some(WatchActionKind::WatchActionCreate),
        StoreActionKind::StoreActionUpdate => Some(WatchActionKind::WatchActionUpdate),
        StoreActionKind::StoreActionRemove => Some(WatchActionKind::WatchActionRemove),
    }
}

/// The written object, in the form of a watch message. As in other responses, the keys of a cluster
/// and the data of a secret are left out.
fn shown(object: &objects::Object) -> wire::Object {
    use objects::Object as Stored;
    let object = match object {
        Stored::Cluster(cluster) => Object::Cluster(redaction::cluster(cluster)),
        Stored::Config(config) => Object::Config(config.as_ref().into()),
        Stored::Extension(extension) => Object::Extension(extension.as_ref().into()),
        Stored::Network(network) => Object::Network(network.as_ref().into()),
        Stored::Node(node) => Object::Node(node.as_ref().into()),
        Stored::Resource(resource) => Object::Resource(resource.as_ref().into()),
        Stored::Secret(secret) => Object::Secret(redaction::secret(secret)),
        // The history is only for the store: it would repeat up to ten specs in every message.
        Stored::Service(service) => Object::Service(service.to_wire_without_history()),
        Stored::Task(task) => Object::Task(task.as_ref().into()),
        Stored::Volume(volume) => Object::Volume(volume.as_ref().into()),
    };
    wire::Object { object: Some(object) }
}
