//! Which nodes have the selected lines, how far each of them is, and which lines a client has
//! already.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};

use actors_state::store::View;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Task, TaskState, unix_nanos},
    wire::{self, node_status::State},
};

use super::Error;

/// The largest encoded request of a client: 2,000 IDs. Every selected node receives a copy.
pub(super) const REQUEST_BYTES_MAX: usize = 64 << 10;

/// How long a node may have no connection before it counts as lost. The agent of a running
/// node needs no longer to find a new leader.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Longer than a task's next line needs to arrive, and more than the clocks of nodes differ.
const LINE_DELAY_MAX: Duration = Duration::from_secs(60);

/// How many streams of tasks a client may have read before those of removed tasks are forgotten.
const STREAMS_MIN: usize = 1024;

/// How many warnings of agents the error at the end of a subscription contains, and how long each
/// is. The error must fit into the trailers of the call.
const WARNINGS_MAX: usize = 5;
const WARNING_BYTES_MAX: usize = 400;

/// What stands for the other warnings.
const MORE_WARNINGS: &str = "further logs cannot be read";

/// The logs that a client selects.
pub(super) struct Selection {
    selector: wire::LogSelector,
    options: wire::LogSubscriptionOptions,
}

/// The nodes that have selected logs, and the selected tasks that have no node.
pub(super) type SelectedNodes = (BTreeSet<NodeId>, BTreeSet<TaskId>);

impl Selection {
    /// Checks the request of a client.
    pub(super) fn new(request: wire::SubscribeLogsRequest) -> Result<Self, Error> {
        let bytes = request.encoded_len();
        let selector = request.selector.ok_or(Error::NoSelector)?;
        let wire::LogSelector { service_ids, node_ids, task_ids, kept } = &selector;
        if service_ids.is_empty() && node_ids.is_empty() && task_ids.is_empty() && kept.is_none() {
            return Err(Error::EmptySelector);
        }
        if bytes > REQUEST_BYTES_MAX {
            return Err(Error::RequestTooLarge { bytes });
        }
        Ok(Self { selector, options: request.options.unwrap_or_default() })
    }

    /// Whether the client also wants the lines that are still to be written.
    pub(super) fn follows(&self) -> bool {
        self.options.follow
    }

    /// Whether a task is selected, by its ID or by its service.
    pub(super) fn contains(&self, task: &Task) -> bool {
        let wire::LogSelector { service_ids, task_ids, .. } = &self.selector;
        task_ids.iter().any(|id| id == task.id.as_str())
            || service_ids.iter().any(|id| id == task.service_id.as_str())
    }

    /// Finds the selected nodes, and those of the selected tasks.
    pub(super) fn nodes(&self, view: &View) -> SelectedNodes {
        let wire::LogSelector { service_ids, node_ids, task_ids, kept } = &self.selector;
        let by_id = task_ids.iter().filter_map(|id| view.task(&id.as_str().into()));
        let of_services =
            service_ids.iter().flat_map(|id| view.tasks_of_service(&id.as_str().into()));
        // A task that has not started has no lines yet.
        let of_services =
            of_services.filter(|task| self.follows() || task.status.state >= TaskState::STARTING);
        let mut nodes: BTreeSet<_> = node_ids.iter().map(|id| NodeId::from(id.as_str())).collect();
        // Only the nodes know which of them have had a removed task.
        if kept.is_some() {
            nodes.extend(view.nodes().filter(|node| node.keeps_logs()).map(|node| node.id.clone()));
        }

        let mut unscheduled = BTreeSet::new();
        for task in by_id.chain(of_services) {
            if task.node_id.is_empty() {
                unscheduled.insert(task.id.clone());
            } else {
                nodes.insert(task.node_id.clone());
            }
        }
        (nodes, unscheduled)
    }

    /// Records that the connected nodes were asked at this time. The last lines are others later,
    /// so a client that follows then wants all lines since this time.
    pub(super) fn begin(&mut self, now: Timestamp) {
        if self.options.follow && self.options.tail < 0 {
            continue_from(&mut self.options, now);
        }
    }

    /// Returns the message that asks a node for its lines, from a time on in seconds since 1970.
    pub(super) fn request(&self, id: String, since: i64) -> wire::SubscriptionMessage {
        let mut options = self.options.clone();
        // A positive `tail` counts from the first line.
        if since > 0 && options.tail <= 0 {
            continue_from(&mut options, Timestamp { seconds: since, nanos: 0 });
        }
        let (selector, options) = (Some(self.selector.clone()), Some(options));
        wire::SubscriptionMessage { id, selector, options, close: false }
    }
}

/// Selects all lines from a time on, instead of the last ones.
fn continue_from(options: &mut wire::LogSubscriptionOptions, time: Timestamp) {
    options.tail = 0;
    options.since = options.since.into_iter().chain([time]).max_by_key(unix_nanos);
}

/// From when on a node has to send its lines again if its call is interrupted.
///
/// Lines of one task may arrive later than those of others, so the last line does not say where to
/// continue. Instead, every minute of waiting for lines moves this time on, to one before which all
/// lines have arrived. All times are in seconds since 1970.
pub(super) struct ResumeTime {
    /// 0 for all lines. The progress of the node shares it.
    since: Arc<AtomicI64>,
    /// How long lines were waited for since it was last moved.
    waited: Duration,
    /// No line that arrives after this wait is older.
    oldest: i64,
}

impl ResumeTime {
    fn new(since: Arc<AtomicI64>, now: i64) -> Self {
        Self { since, waited: Duration::ZERO, oldest: now - LINE_DELAY_MAX.as_secs() as i64 }
    }

    /// Records lines for the client: the time of the oldest one, and how long they were waited for.
    pub(super) fn record(&mut self, oldest: i64, waited: Duration, now: i64) {
        self.oldest = self.oldest.min(oldest);
        self.waited += waited;
        if self.waited >= LINE_DELAY_MAX {
            self.since.fetch_max(self.oldest, Ordering::Relaxed);
            *self = Self::new(self.since.clone(), now);
        }
    }
}

/// How far a node is with the lines of one subscription.
pub(super) struct NodeProgress {
    /// The connection over which the node was last asked.
    pub(super) connection: Option<u64>,
    /// The `ResumeTime` when the node was last asked.
    since: i64,
    /// The present one, shared with the call that sends the lines; none before that call.
    publisher: Option<Arc<AtomicI64>>,
    state: ProgressState,
}

enum ProgressState {
    /// The node was asked and has not finished.
    Asked,
    /// The node has no connection, or has lost the one over which it sent its lines.
    Absent { since: Instant },
    /// The node has sent all its lines.
    Finished,
}

impl NodeProgress {
    /// The progress of a node that was not asked yet.
    pub(super) fn new(now: Instant) -> Self {
        let state = ProgressState::Absent { since: now };
        Self { connection: None, since: 0, publisher: None, state }
    }

    /// From when on the node has to send its lines, in seconds since 1970; 0 for all lines.
    pub(super) fn since(&self) -> i64 {
        self.publisher.as_ref().map_or(self.since, |since| since.load(Ordering::Relaxed))
    }

    /// The node is asked over a connection.
    pub(super) fn ask(&mut self, connection: u64) {
        let (connection, since) = (Some(connection), self.since());
        *self = Self { connection, since, publisher: None, state: ProgressState::Asked };
    }

    /// The node begins to send its lines, at this time in seconds since 1970.
    pub(super) fn publish(&mut self, now: i64) -> ResumeTime {
        let since = Arc::new(AtomicI64::new(self.since()));
        self.publisher = Some(since.clone());
        ResumeTime::new(since, now)
    }

    /// The node has sent all its lines.
    pub(super) fn finish(&mut self) {
        self.state = ProgressState::Finished;
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.state, ProgressState::Finished)
    }

    /// Compares the progress with the open connection of the node.
    pub(super) fn check(&mut self, open: Option<u64>, now: Instant) {
        let is_interrupted =
            self.publisher.as_ref().is_some_and(|publisher| Arc::strong_count(publisher) == 1);
        let is_lost = open != self.connection || is_interrupted;
        if matches!(self.state, ProgressState::Asked) && is_lost {
            self.state = ProgressState::Absent { since: now };
        }
    }

    /// Whether no more lines are expected: the node has finished, is down, or stays away.
    pub(super) fn is_over(&self, id: &NodeId, view: &View, now: Instant) -> bool {
        match self.state {
            ProgressState::Asked => false,
            ProgressState::Finished => true,
            ProgressState::Absent { since } => {
                !is_up(view, id) || now.saturating_duration_since(since) >= RECONNECT_TIMEOUT
            }
        }
    }

    /// Returns why lines of the node are missing, if any are.
    fn warning(&self, id: &NodeId) -> Option<String> {
        (!self.is_finished()).then(|| match self.connection {
            None => format!("node {id} is not available"),
            Some(_) => format!("node {id} disconnected unexpectedly"),
        })
    }
}

/// The nodes whose lines a client that follows does not get at present.
#[derive(Default)]
pub(super) struct AbsentNodes {
    /// Since when each is away; none once the client has been warned.
    since: BTreeMap<NodeId, Option<Instant>>,
}

impl AbsentNodes {
    /// Warns once each time that a node is lost. `warn` returns whether the client will get the warning.
    pub(super) fn check(
        &mut self,
        id: &NodeId,
        is_connected: bool,
        view: &View,
        now: Instant,
        warn: impl FnOnce(String) -> bool,
    ) {
        let is_up = is_up(view, id);
        // A removed node does not return, but its tasks stay in the history.
        if is_connected && is_up || view.node(id).is_none() {
            self.forget(id);
            return;
        }
        let absence = self.since.entry(id.clone()).or_insert(Some(now));
        let is_lost = |since| !is_up || now.saturating_duration_since(since) >= RECONNECT_TIMEOUT;
        if absence.is_some_and(is_lost)
            && warn(format!("node {id} is not available: its lines follow when it returns"))
        {
            *absence = None;
        }
    }

    pub(super) fn forget(&mut self, id: &NodeId) {
        self.since.remove(id);
    }
}

fn is_up(view: &View, node: &NodeId) -> bool {
    view.node(node).is_some_and(|node| node.status.state() != State::Down)
}

/// Returns how a subscription ends, with one reason for each node and task whose lines are missing.
pub(super) fn outcome(
    nodes: &BTreeMap<NodeId, NodeProgress>,
    unscheduled: &BTreeSet<TaskId>,
) -> Result<(), Error> {
    let lost = nodes.iter().filter_map(|(id, progress)| progress.warning(id));
    let unscheduled = unscheduled.iter().map(|id| format!("task {id} has not been scheduled"));
    let reasons: Vec<_> = lost.chain(unscheduled).collect();
    if reasons.is_empty() { Ok(()) } else { Err(Error::Incomplete(reasons.join(", "))) }
}

/// Returns the warnings in one message of an agent as its client gets them.
pub(super) fn node_warnings(node: &NodeId, texts: &[String]) -> Vec<String> {
    let more = (texts.len() > WARNINGS_MAX).then_some(MORE_WARNINGS);
    let texts = texts.iter().take(WARNINGS_MAX).map(String::as_str).chain(more);
    let warning = |text: &str| {
        let kept = text.char_indices().take_while(|(offset, _)| *offset < WARNING_BYTES_MAX);
        format!("node {node}: {}", kept.map(|(_, character)| character).collect::<String>())
    };
    texts.map(warning).collect()
}

/// The warnings of agents for a client that does not follow. It gets them at the end.
#[derive(Default)]
pub(super) struct AgentWarnings {
    first: BTreeSet<String>,
    has_more: bool,
}

impl AgentWarnings {
    pub(super) fn add(&mut self, warning: String) {
        if self.first.len() < WARNINGS_MAX {
            self.first.insert(warning);
        } else {
            self.has_more |= !self.first.contains(&warning);
        }
    }

    /// Adds the warnings to the reasons why lines are missing. Other errors stay as they are.
    pub(super) fn add_to(&self, outcome: Result<(), Error>) -> Result<(), Error> {
        let earlier = match &outcome {
            Ok(()) if !self.first.is_empty() => None,
            Err(Error::Incomplete(reasons)) => Some(reasons.as_str()),
            Ok(()) | Err(_) => return outcome,
        };
        let more = self.has_more.then_some(MORE_WARNINGS);
        let warnings = self.first.iter().map(String::as_str);
        let reasons: Vec<_> = earlier.into_iter().chain(warnings).chain(more).collect();
        Err(Error::Incomplete(reasons.join(", ")))
    }
}

/// The lines that a client has received. A node that has lost its connection sends its lines again,
/// and the client receives only those that it does not have.
#[derive(Default)]
pub(super) struct ReceivedLines {
    /// The last line of each stream of each task.
    last: BTreeMap<(TaskId, i32), LastLine>,
    /// With more streams, those of removed tasks are forgotten.
    streams_max: usize,
}

struct LastLine {
    /// The call of an agent that sent it.
    call: u64,
    /// Its time, in nanoseconds since 1970.
    time: i64,
    /// How many lines with this time were received: all that a task writes at once may have the
    /// same.
    count: u64,
    /// How many of these the call has repeated; none once it is past them.
    repeated: Option<u64>,
}

impl ReceivedLines {
    /// Records a line, and returns whether it is new. The lines of one stream arrive in their
    /// order.
    pub(super) fn add(&mut self, call: u64, line: &wire::LogMessage) -> bool {
        let time = line.timestamp.as_ref().map_or(0, unix_nanos);
        let task = line.context.as_ref().map_or("", |context| &context.task_id);
        let first = LastLine { call, time, count: 0, repeated: None };
        let last = self.last.entry((task.into(), line.stream)).or_insert(first);
        if last.call != call {
            (last.call, last.repeated) = (call, Some(0));
        }
        if let Some(repeated) = last.repeated {
            if (time, repeated) < (last.time, last.count) {
                last.repeated = Some(repeated + u64::from(time == last.time));
                return false;
            }
            last.repeated = None;
        }
        if time != last.time {
            (last.time, last.count) = (time, 0);
        }
        last.count += 1;
        true
    }

    /// Forgets removed tasks once there are many.
    pub(super) fn prune(&mut self, exists: impl Fn(&TaskId) -> bool) {
        if self.last.len() > self.streams_max {
            self.last.retain(|(task, _), _| exists(task));
            self.streams_max = STREAMS_MIN.max(2 * self.last.len());
        }
    }
}
