//! The order and the pace in which nodes get their assignments.
//!
//! A message costs the manager far more than a task in it. With a limit on the rate of messages, nothing waits
//! in a quiet cluster, and under load the changes of a node accumulate until its turn.

use std::{
    collections::{BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use protocol::id::NodeId;

/// The time that a message counts for, and each task that is compared with what its node has.
const MESSAGE_COST: Duration = Duration::from_micros(500);
const TASK_COST: Duration = Duration::from_micros(5);
/// For each this many waiting nodes, a message with several tasks counts once more. The manager is then flooded
/// with tasks, and finishes sooner with fewer messages.
const LONG_QUEUE: usize = 2_000;
/// How far deliveries may be ahead of their pace.
const BURST: Duration = Duration::from_millis(20);

/// The work that the turn of a node has caused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeliveryWork {
    pub(crate) messages: u32,
    pub(crate) tasks: usize,
}

/// The nodes whose assignments may have changed, in the order of their first change.
#[derive(Debug)]
pub(crate) struct DeliveryQueue {
    order: VecDeque<NodeId>,
    queued: BTreeSet<NodeId>,
    /// When the cost of all turns so far has elapsed.
    busy_until: Instant,
}

impl DeliveryQueue {
    pub(crate) fn new(now: Instant) -> Self {
        Self { order: VecDeque::new(), queued: BTreeSet::new(), busy_until: now }
    }

    /// Adds a node. One that is waiting keeps its place.
    pub(crate) fn push(&mut self, node: NodeId) {
        if self.queued.insert(node.clone()) {
            self.order.push_back(node);
        }
    }

    /// Takes the next node, if the pace allows it.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<NodeId> {
        let node = self.order.pop_front_if(|_| self.busy_until < now + BURST)?;
        self.queued.remove(&node);
        Some(node)
    }

    pub(crate) fn record(&mut self, DeliveryWork { messages, tasks }: DeliveryWork, now: Instant) {
        let weight = tasks.clamp(1, 1 + self.order.len() / LONG_QUEUE);
        let [weight, tasks] = [weight, tasks].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        self.busy_until =
            self.busy_until.max(now) + MESSAGE_COST * messages * weight + TASK_COST * tasks;
    }

    /// When the next burst is due; `None` while no node waits.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.order.front().map(|_| self.busy_until)
    }
}
