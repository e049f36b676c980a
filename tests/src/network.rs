//! The simulated network between members. It loses, delays, repeats and reorders messages, and can be partitioned.
//! A scenario can also hold back the messages of a connection, and release them later.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
    ops::Range,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use actors::{
    raft::{
        DeliveryReport, DeliveryStatus, MemberRemoved, MessageAction, ProcessMessage, RaftNode,
        Transport,
    },
    supervision::Address,
};
use protocol::raftpb::{Message, MessageType};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{sync::mpsc, time::sleep};

use crate::{
    checkers::messages,
    cluster::{Machines, member},
    counts::Counts,
    fault_plan::NetworkQuality,
    identity::{Identity, calls},
    trace::Trace,
};

/// How long a transport waits before it dials a member again that refused the connection.
const REDIAL_DELAY: Range<Duration> = Duration::from_millis(60)..Duration::from_millis(90);

/// How many messages of a member are kept, to arrive again with this delay after its removal.
const REMEMBERED: usize = 8;
const REPEAT_DELAY: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(8);

/// The delays and failures of the network.
#[derive(Clone, Debug)]
pub struct NetworkConditions {
    /// The range of delays. Each message has its own random delay, so that messages overtake each other.
    pub delay: Range<Duration>,
    /// The probability that a message is lost.
    pub loss: f64,
    /// The probability that a message arrives twice.
    pub repeat: f64,
}

impl NetworkConditions {
    /// Short delays without failures.
    pub fn reliable() -> Self {
        let millis = Duration::from_millis;
        Self { delay: millis(1)..millis(3), loss: 0.0, repeat: 0.0 }
    }
}

impl From<NetworkQuality> for NetworkConditions {
    fn from(quality: NetworkQuality) -> Self {
        let NetworkQuality { delay_millis_max, lost_percent, repeated_percent } = quality;
        Self {
            delay: Duration::from_millis(1)..Duration::from_millis(delay_millis_max),
            loss: f64::from(lost_percent) / 100.0,
            repeat: f64::from(repeated_percent) / 100.0,
        }
    }
}

/// The network. Clones share it.
#[derive(Clone)]
pub struct Network(Rc<RefCell<NetworkState>>);

struct NetworkState {
    random: StdRng,
    conditions: NetworkConditions,
    /// The raft actor of each raft ID that can be reached.
    peers: BTreeMap<u64, Address<RaftNode>>,
    /// The machine of each raft ID, including former members.
    names: BTreeMap<u64, u64>,
    /// The connections on which no message arrives, as pairs of sender and receiver.
    cut: BTreeSet<(u64, u64)>,
    /// The messages that are held back, by the sender and the receiver of their connection.
    held: BTreeMap<(u64, u64), Vec<Message>>,
    /// The number of messages sent, and the newest that arrived on each connection: they show which messages
    /// overtake others.
    sent: u64,
    arrived: BTreeMap<(u64, u64), u64>,
    /// The last messages of each raft ID.
    recent: BTreeMap<u64, VecDeque<Message>>,
    /// The machines, if they have certificates. The reference is weak because the machines hold the network.
    machines: Option<Weak<Machines>>,
    /// The certificate that was presented on each connection, by sending and receiving machine.
    connections: BTreeMap<(u64, u64), Identity>,
    /// The first message that no member may send, described by the checker.
    broken: Option<String>,
    counts: Counts,
    trace: Trace,
}

struct SimulatedTransport(mpsc::UnboundedSender<Message>);

impl Transport for SimulatedTransport {
    fn send(&self, message: Message) {
        self.0.send(message).ok();
    }
}

impl Network {
    /// A network without members or failures.
    pub fn new(seed: u64, counts: Counts, trace: Trace) -> Self {
        Self(Rc::new(RefCell::new(NetworkState {
            random: StdRng::seed_from_u64(seed),
            conditions: NetworkConditions::reliable(),
            peers: BTreeMap::new(),
            names: BTreeMap::new(),
            cut: BTreeSet::new(),
            held: BTreeMap::new(),
            sent: 0,
            arrived: BTreeMap::new(),
            recent: BTreeMap::new(),
            machines: None,
            connections: BTreeMap::new(),
            broken: None,
            counts,
            trace,
        })))
    }

    /// The transport for one process of a member. It ends with that process.
    pub fn transport(&self, from: u64) -> Arc<dyn Transport> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let network = self.clone();
        spawn(async move {
            while let Some(message) = receiver.recv().await {
                network.carry(from, message);
            }
        });
        Arc::new(SimulatedTransport(sender))
    }

    /// Assigns a raft ID to a machine.
    pub fn name(&self, raft_id: u64, machine: u64) {
        self.0.borrow_mut().names.insert(raft_id, machine);
    }

    /// Makes a member reachable.
    pub fn attach(&self, raft_id: u64, peer: Address<RaftNode>) {
        self.0.borrow_mut().peers.insert(raft_id, peer);
    }

    /// Makes a member unreachable and closes its connections.
    pub fn detach(&self, raft_id: u64) {
        let state = &mut *self.0.borrow_mut();
        state.peers.remove(&raft_id);
        let machine = state.names.get(&raft_id).copied().unwrap_or_default();
        state.connections.retain(|(from, to), _| *from != machine && *to != machine);
    }

    /// From now on, members accept only messages that the sender's certificate allows.
    pub fn check_certificates_of(&self, machines: &Rc<Machines>) {
        self.0.borrow_mut().machines = Some(Rc::downgrade(machines));
    }

    /// Delivers the last messages of a removed member again, some time after its removal, as if they had been
    /// queued.
    pub fn repeat_old(&self, raft_id: u64) {
        let recent = self.0.borrow().recent.get(&raft_id).cloned().unwrap_or_default();
        for message in recent {
            let delay = self.0.borrow_mut().random.random_range(REPEAT_DELAY);
            self.0.borrow().counts.count("fault: old message comes late");
            drop(spawn(self.clone().deliver(message, delay, 0)));
        }
    }

    /// A random delay for one direction of a call.
    pub fn draw_delay(&self) -> Duration {
        let state = &mut *self.0.borrow_mut();
        state.random.random_range(state.conditions.delay.clone())
    }

    /// Whether two machines cannot call each other.
    pub fn is_cut_between(&self, one: u64, other: u64) -> bool {
        let cut = &self.0.borrow().cut;
        cut.contains(&(one, other)) || cut.contains(&(other, one))
    }

    /// Whether no connection is cut off or holds its messages back.
    pub fn is_whole(&self) -> bool {
        let state = self.0.borrow();
        state.cut.is_empty() && state.held.is_empty()
    }

    /// Simulates that the process of a member has ended while its machine runs. Connected members notice
    /// this, dial again, and are refused until a process listens again.
    pub fn close(&self, raft_id: u64) {
        let others: Vec<_> = self.0.borrow().peers.keys().copied().collect();
        for other in others.into_iter().filter(|other| *other != raft_id) {
            drop(spawn(self.clone().dial(other, raft_id)));
        }
    }

    /// Changes the delays and failures of the network.
    pub fn set_conditions(&self, conditions: NetworkConditions) {
        self.0.borrow_mut().conditions = conditions;
    }

    /// Cuts off exactly these connections, which are pairs of sender and receiver.
    pub fn set_cut(&self, ways: BTreeSet<(u64, u64)>) {
        self.0.borrow_mut().cut = ways;
    }

    /// The first message that no member may send, described by the checker.
    pub fn broken(&self) -> Option<String> {
        self.0.borrow().broken.clone()
    }

    /// Keeps the messages from one machine to another until [`Self::release`].
    pub fn hold(&self, from: u64, to: u64) {
        self.0.borrow_mut().held.entry((from, to)).or_default();
    }

    /// Sends all held messages, and stops holding messages back. Returns how many were held.
    pub fn release(&self) -> usize {
        let held = std::mem::take(&mut self.0.borrow_mut().held);
        let count = held.values().map(Vec::len).sum();

        for ((from, _), messages) in held {
            for message in messages {
                self.carry(from, message);
            }
        }
        count
    }

    /// Ends all failures.
    pub fn heal(&self) {
        let mut state = self.0.borrow_mut();
        state.cut.clear();
        state.conditions = NetworkConditions::reliable();
    }

    /// Takes a raft message from a machine, and holds, loses or delivers it as the state of the
    /// network demands.
    fn carry(&self, from: u64, message: Message) {
        let state = &mut *self.0.borrow_mut();
        let to_id = message.to.expect("raft addresses its messages");
        // A learner that was never started has no machine yet.
        let to = state.names.get(&to_id).copied().unwrap_or_default();
        if let Some(held) = state.held.get_mut(&(from, to)) {
            held.push(message);
            return;
        }

        if let Err(text) = messages::check(&message) {
            state.broken.get_or_insert(text);
        }
        let text = format!(
            "{:?} to m{to} term {} index {} entries {}",
            message.r#type(),
            message.term(),
            message.index(),
            message.entries.len()
        );
        let recent = state.recent.entry(message.from()).or_default();
        recent.push_back(message.clone());
        if recent.len() > REMEMBERED {
            recent.pop_front();
        }
        let lost = state.random.random_bool(state.conditions.loss);
        if lost {
            state.counts.count("fault: message lost");
        }
        let cut = state.cut.contains(&(from, to));
        if lost || cut {
            let effect = if cut { "cut off" } else { "lost" };
            state.trace.note(format_args!("m{from}"), text, effect);
            drop(spawn(self.clone().lose(message.from(), to_id, message.r#type())));
            return;
        }
        let copies = if state.random.random_bool(state.conditions.repeat) { 2 } else { 1 };
        if copies == 2 {
            state.counts.count("fault: message repeated");
        }
        for message in iter::repeat_n(message, copies) {
            let delay = state.random.random_range(state.conditions.delay.clone());
            if delay > NetworkConditions::reliable().delay.end {
                state.counts.count("fault: message delayed");
            }
            state.trace.note(format_args!("m{from}"), &text, format_args!("arrives in {delay:?}"));
            state.sent += 1;
            let number = state.sent;
            drop(spawn(self.clone().deliver(message, delay, number)));
        }
    }

    async fn deliver(self, message: Message, delay: Duration, number: u64) {
        sleep(delay).await;
        let (from, to, kind) = (message.from(), message.to(), message.r#type());
        let peer = {
            let state = &mut *self.0.borrow_mut();
            let newest = state.arrived.entry((from, to)).or_default();
            if number < *newest {
                state.counts.count("fault: message overtaken");
            }
            *newest = number.max(*newest);
            state.peers.get(&to).cloned()
        };
        if peer.is_some() && !self.is_accepted(&message) {
            return self.lose(from, to, kind).await;
        }
        let answer = match peer {
            Some(peer) => peer.send(ProcessMessage(message)).await.ok(),
            None => None,
        };
        match answer {
            Some(Ok(())) if kind == MessageType::MsgSnap => {
                self.0.borrow().counts.count("seen: snapshot sent");
                self.report(from, to, DeliveryStatus::SnapshotDelivered);
            }
            Some(Ok(())) => {}
            Some(Err(MemberRemoved)) => self.refuse(from, to).await,
            None => self.lose(from, to, kind).await,
        }
    }

    /// Whether the receiver accepts a message, given the certificate that was presented when the connection
    /// was made. A sender that is refused connects again.
    fn is_accepted(&self, message: &Message) -> bool {
        let (machines, from, to) = {
            let state = self.0.borrow();
            let name = |raft_id: u64| state.names.get(&raft_id).copied().unwrap_or_default();
            let Some(machines) = &state.machines else { return true };
            (machines.upgrade(), name(message.from()), name(message.to()))
        };
        let Some(machines) = machines else { return false };
        let machine = member(&machines, to).borrow();
        let Some(group) = machine.raft_group() else { return false };
        // The connection is closed if the message is refused.
        let shown = self.0.borrow_mut().connections.remove(&(from, to));
        let Some(shown) = shown.or_else(|| member(&machines, from).borrow().identity()) else {
            return false;
        };
        let decision = calls::accepts(&machine, Some(&shown)).map(|()| {
            group.status().classify_message(message, Some(shown.subject.node_id.as_str()))
        });
        let state = &mut *self.0.borrow_mut();
        if matches!(decision, Ok(MessageAction::Process | MessageAction::Ignore)) {
            state.connections.insert((from, to), shown);
        } else {
            state.counts.count("seen: message refused by certificate");
            state.trace.note(format_args!("m{to}"), "refuses", format_args!("{decision:?}"));
        }
        decision == Ok(MessageAction::Process)
    }

    /// Tells the sender that it was removed. The response also takes time and can be cut off.
    async fn refuse(self, from: u64, to: u64) {
        sleep(NetworkConditions::reliable().delay.start).await;
        if !self.is_cut(to, from) {
            self.0.borrow().counts.count("seen: removed member told so");
            self.report(from, to, DeliveryStatus::MemberRemoved);
        }
    }

    /// Tells the sender after a delay that a message did not arrive.
    async fn lose(self, from: u64, to: u64, kind: MessageType) {
        sleep(Duration::from_millis(50)).await;
        let snapshot = kind == MessageType::MsgSnap;
        let delivery =
            if snapshot { DeliveryStatus::SnapshotFailed } else { DeliveryStatus::Unreachable };
        self.report(from, to, delivery);
    }

    /// Dials a member whose process has ended, until it runs again or the caller has ended.
    async fn dial(self, from: u64, to: u64) {
        let mut pause = NetworkConditions::reliable().delay;
        loop {
            let waits = self.0.borrow_mut().random.random_range(pause);
            sleep(waits).await;
            if self.0.borrow().peers.contains_key(&to) || !self.0.borrow().peers.contains_key(&from)
            {
                return;
            }
            if !self.is_cut(from, to) && !self.is_cut(to, from) {
                self.0.borrow().counts.count("seen: dial refused");
                self.report(from, to, DeliveryStatus::ConnectionRefused);
            }
            pause = REDIAL_DELAY;
        }
    }

    /// Whether messages from one raft ID to another are cut off.
    fn is_cut(&self, from: u64, to: u64) -> bool {
        let state = self.0.borrow();
        let [from, to] = [from, to].map(|id| state.names.get(&id).copied().unwrap_or_default());
        state.cut.contains(&(from, to))
    }

    fn report(&self, from: u64, to: u64, delivery: DeliveryStatus) {
        if let Some(sender) = self.0.borrow().peers.get(&from) {
            sender.try_send(DeliveryReport { to, delivery }).ok();
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the network is no actor and has no supervisor")]
fn spawn(future: impl Future<Output = ()> + 'static) -> tokio::task::JoinHandle<()> {
    tokio::task::spawn_local(future)
}
