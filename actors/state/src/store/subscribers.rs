//! The subscribers to committed changes. A slow subscriber gets its pending changes as one event,
//! or a resync if there are too many.

use std::{collections::BTreeMap, sync::Arc};

use actix::Message;
use actors_runtime::supervision::Recipient;

use protocol::objects::Kind;

use super::{Changes, View};

/// How many changed objects may be pending for one subscriber. With more, it gets a resync. A resync
/// reads every task, so the limit rises to half their number: otherwise each resync would cause the next one.
const OBJECTS_MAX: usize = 10_000;

/// An event for a subscriber.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub enum StoreEvent {
    /// Objects have changed since the last event.
    Committed {
        /// The committed view after the changes.
        view: View,
        /// The changes, one for each object.
        changes: Arc<Changes>,
    },
    /// Any object may have changed: the subscriber must process the complete view.
    Resync {
        /// The committed view.
        view: View,
    },
}

impl StoreEvent {
    /// The committed view.
    pub fn view(&self) -> &View {
        match self {
            Self::Committed { view, .. } | Self::Resync { view } => view,
        }
    }
}

#[derive(Default)]
pub(super) struct Subscribers {
    by_name: BTreeMap<&'static str, Subscriber>,
    subscriptions: u64,
}

struct Subscriber {
    recipient: Recipient<StoreEvent>,
    subscription: u64,
    busy: bool,
    pending: PendingChanges,
}

#[derive(Clone, Default)]
enum PendingChanges {
    #[default]
    Nothing,
    Changes(Arc<Changes>),
    NeedsResync,
}

/// An event to send. The caller reports the reply to [`Subscribers::delivered`].
pub(super) struct Notification {
    pub(super) name: &'static str,
    pub(super) subscription: u64,
    pub(super) recipient: Recipient<StoreEvent>,
    pub(super) change: StoreEvent,
}

impl Subscribers {
    pub(super) fn add(&mut self, name: &'static str, recipient: Recipient<StoreEvent>) {
        self.subscriptions += 1;
        let subscription = self.subscriptions;
        let pending = PendingChanges::NeedsResync;
        self.by_name.insert(name, Subscriber { recipient, subscription, busy: false, pending });
    }

    /// Adds committed changes for all subscribers. Those that are equally far behind share their pending
    /// changes, which are merged once.
    pub(super) fn record(&mut self, changes: &Arc<Changes>, view: &View) {
        if changes.is_empty() {
            return;
        }
        let mut groups: Vec<(PendingChanges, Vec<&mut Subscriber>)> = Vec::new();
        for subscriber in self.by_name.values_mut() {
            let pending = std::mem::take(&mut subscriber.pending);
            match groups.iter_mut().find(|(shared, _)| shared.is_same(&pending)) {
                Some((_, group)) => group.push(subscriber),
                None => groups.push((pending, vec![subscriber])),
            }
        }
        for (mut pending, group) in groups {
            pending.add(changes, OBJECTS_MAX.max(view.count(Kind::Task) / 2));
            group.into_iter().for_each(|subscriber| subscriber.pending = pending.clone());
        }
    }

    /// Replaces the pending changes of all subscribers with a resync.
    pub(super) fn resync(&mut self) {
        self.by_name
            .values_mut()
            .for_each(|subscriber| subscriber.pending = PendingChanges::NeedsResync);
    }

    /// Returns the events that can be sent now. Each subscriber has at most one in flight.
    pub(super) fn next_notifications(&mut self, view: &View) -> Vec<Notification> {
        self.by_name
            .iter_mut()
            .filter_map(|(name, subscriber)| subscriber.next_notifications(name, view))
            .collect()
    }

    /// Records that a subscriber has handled its event, or removes the subscriber if it is not `alive`.
    pub(super) fn delivered(&mut self, name: &'static str, subscription: u64, alive: bool) {
        match self.by_name.get_mut(name) {
            Some(subscriber) if subscriber.subscription == subscription => {
                subscriber.busy = false;
                if !alive {
                    self.by_name.remove(name);
                }
            }
            Some(_) | None => {}
        }
    }

    /// Prepares for a new incarnation of the store, which gets no replies to events of the last one.
    pub(super) fn reset_in_flight(&mut self) {
        self.resync();
        for subscriber in self.by_name.values_mut() {
            subscriber.busy = false;
        }
    }
}

impl Subscriber {
    fn next_notifications(&mut self, name: &'static str, view: &View) -> Option<Notification> {
        if self.busy {
            return None;
        }
        let view = view.clone();
        let change = match std::mem::take(&mut self.pending) {
            PendingChanges::Nothing => return None,
            PendingChanges::Changes(changes) => StoreEvent::Committed { view, changes },
            PendingChanges::NeedsResync => StoreEvent::Resync { view },
        };
        self.busy = true;
        let (subscription, recipient) = (self.subscription, self.recipient.clone());
        Some(Notification { name, subscription, recipient, change })
    }
}

impl PendingChanges {
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Changes(one), Self::Changes(other)) => Arc::ptr_eq(one, other),
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    fn add(&mut self, changes: &Arc<Changes>, objects_max: usize) {
        match self {
            Self::Nothing => *self = Self::Changes(changes.clone()),
            Self::Changes(pending) => {
                Arc::make_mut(pending).then(changes);
                if pending.len() > objects_max {
                    *self = Self::NeedsResync;
                }
            }
            Self::NeedsResync => {}
        }
    }
}
