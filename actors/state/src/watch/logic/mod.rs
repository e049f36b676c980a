//! Which changes a watch selects, and the message for a transaction.

mod conditions;

use protocol::{
    objects::Kind,
    wire::{
        self, StoreAction, StoreActionKind, WatchActionKind, WatchMessage, WatchRequest,
        object::Object, select_by::By, store_action::Target, watch_message::Event,
        watch_request::WatchEntry,
    },
};

use self::conditions::{WatchedObject, condition_kind, matches};
use super::Error;
use crate::{
    redaction,
    store::{AppliedTransaction, Changes},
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

impl WatchSelector {
    /// Parses a request.
    pub(super) fn of(request: &WatchRequest) -> Result<Self, Error> {
        let entries = request.entries.iter().map(SelectorEntry::of).collect::<Result<_, _>>()?;
        Ok(Self { entries, with_old: request.include_old_object })
    }

    /// The message with the selected changes of a transaction; none if it has no such changes.
    pub(super) fn message(&self, applied: &AppliedTransaction) -> Option<WatchMessage> {
        let (changes, actions) = (applied.changes(), applied.actions().iter());
        // An action that could not be applied has no effect.
        let effective = actions.filter(|action| match (&action.target, changes) {
            (Some(target), Some(changes)) => WatchedObject::of(target).is_in(changes),
            (Some(_), None) => true,
            (None, _) => false,
        });
        let asked_for = effective.filter_map(|action| {
            let (kind, target) = (change_of(action)?, action.target.as_ref()?);
            self.entries.iter().any(|entry| entry.matches(kind, target)).then_some((kind, target))
        });
        let old = |target| before(changes.filter(|_| self.with_old)?, target);
        let events: Vec<_> = asked_for
            .map(|(kind, target)| Event {
                action: kind.into(),
                object: Some(object(target.clone())),
                old_object: match kind {
                    WatchActionKind::WatchActionUpdate => old(target),
                    WatchActionKind::WatchActionUnknown
                    | WatchActionKind::WatchActionCreate
                    | WatchActionKind::WatchActionRemove => None,
                },
            })
            .collect();
        let version = Some(wire::Version { index: applied.index() });
        (!events.is_empty()).then_some(WatchMessage { events, version })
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

    fn matches(&self, action: WatchActionKind, target: &Target) -> bool {
        let subject = WatchedObject::of(target);
        includes(self.actions, action)
            && match &self.of {
                SelectorTarget::Kind(kind) => *kind == subject.kind,
                SelectorTarget::Extension(name) => {
                    matches!(target, Target::Resource(resource) if resource.kind == *name)
                }
            }
            && self.conditions.iter().all(|condition| matches(condition, &subject, target))
    }
}

fn includes(actions: i32, action: WatchActionKind) -> bool {
    actions & i32::from(action) != 0
}

fn change_of(action: &StoreAction) -> Option<WatchActionKind> {
    match action.action() {
        StoreActionKind::Unknown => None,
        StoreActionKind::StoreActionCreate => Some(WatchActionKind::WatchActionCreate),
        StoreActionKind::StoreActionUpdate => Some(WatchActionKind::WatchActionUpdate),
        StoreActionKind::StoreActionRemove => Some(WatchActionKind::WatchActionRemove),
    }
}

/// The written object, in the form of a watch message. As in other responses, the keys of a cluster
/// and the data of a secret are left out.
fn object(target: Target) -> wire::Object {
    let object = match target {
        Target::Cluster(cluster) => Object::Cluster(redaction::cluster(&cluster.into())),
        Target::Config(config) => Object::Config(config),
        Target::Extension(extension) => Object::Extension(extension),
        Target::Network(network) => Object::Network(network),
        Target::Node(node) => Object::Node(node),
        Target::Resource(resource) => Object::Resource(resource),
        Target::Secret(secret) => Object::Secret(redaction::secret(&secret.into())),
        // The history is only for the store: it would repeat up to ten specs in every message.
        Target::Service(service) => {
            Object::Service(wire::Service { history: None, stable: None, ..service })
        }
        Target::Task(task) => Object::Task(task),
        Target::Volume(volume) => Object::Volume(volume),
    };
    wire::Object { object: Some(object) }
}

/// The object as it was before the transaction.
fn before(changes: &Changes, target: &Target) -> Option<wire::Object> {
    let subject = WatchedObject::of(target);
    let before = changes.before(subject.kind, subject.id)?;
    let action = before.to_action(StoreActionKind::StoreActionUpdate);
    action.target.map(object)
}
