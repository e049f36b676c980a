//! What the agent needs from outside: managers, an executor for its tasks, and a small database.
//!
//! Tasks cross these traits as protobuf messages, which managers send and the database stores.

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    future::{LocalBoxFuture, ready},
    stream::{self, BoxStream, LocalBoxStream},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    swarm::{
        ExecInput, ExecOffer, ExecOutput, ExecStart, HttpTable, NetworkReport, NetworkUpdate,
        NodeVitals, ProxyStatus, RouteUpdate, TerminalSize, container_exit::Cause,
    },
    wire,
};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use crate::published_ports::{callers::RelayCallers, table::RouteTable};

pub use super::{
    database::{DatabaseChange, DatabaseError, StoredTask, TaskDatabase},
    log_archive::{FinalOutput, KeptOutput, LogArchive, LogLine, LogOptions},
    networks::{NetworkChannels, WantedNetworks},
    payloads::Payloads,
    usage::{MeteredTask, UsageReading},
    volumes::traits::{NodeStorage, StorageError, StorageFuture, TransferOutput, TransferResponse},
};

/// The response of a manager to one request. Dropping it cancels the request.
pub type ManagerFuture<T> = LocalBoxFuture<'static, Result<T, ManagerError>>;

/// A stream of messages from a manager. At most one message is in transit: the next one is fetched
/// when the stream is polled. The stream ends when the manager ends it. Dropping it cancels the
/// call.
pub type ManagerStream<T> = LocalBoxStream<'static, Result<T, ManagerError>>;

/// The counters of tasks.
pub type UsageFuture = LocalBoxFuture<'static, Vec<(MeteredTask, UsageReading)>>;

/// Why a request to a manager failed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ManagerError {
    /// The manager refuses a task status in the request. The session continues.
    #[error("{0}")]
    Refused(String),
    /// The cluster has removed this node. Only a response that says so explicitly, from a manager
    /// whose certificate is signed by the cluster's root, leads to this error.
    #[error("{0}")]
    Removed(String),
    /// Another machine uses the identity of this node.
    #[error("{0}")]
    Duplicate(String),
    /// Any other error: no manager is reachable, none is the leader, or the session is not valid.
    #[error("{0}")]
    Failed(String),
}

/// Selects the manager that the agent connects to.
pub trait ManagerSelector: 'static {
    /// Selects a manager and connects to it. The connection is dropped when its session ends.
    fn select(&self) -> ManagerFuture<Arc<dyn Manager>>;

    /// Receives an update about the cluster or about this node.
    fn apply_update(&self, update: SessionUpdate);

    /// Runs the heartbeats of a session where nothing else on this node can delay them. By default,
    /// that is the current thread.
    fn run_heartbeats(&self, heartbeats: HeartbeatJob) -> LocalBoxFuture<'static, ManagerError> {
        heartbeats()
    }
}

/// Sends heartbeats until one fails, and returns the error. Can start on any thread.
pub type HeartbeatJob = Box<dyn FnOnce() -> LocalBoxFuture<'static, ManagerError> + Send>;

/// What a session reports beside the tasks of the node.
#[derive(Clone, Debug, PartialEq)]
pub enum SessionUpdate {
    /// The current managers, changed or not.
    Managers(Vec<wire::WeightedPeer>),
    /// The node object has changed: its role, availability or certificate. Does not contain `meta`
    /// and `status`, which change constantly.
    Node(Box<wire::Node>),
    /// The trusted root certificates, in PEM.
    Root(Bytes),
    /// The network keys of the cluster.
    Keys(Vec<wire::EncryptionKey>),
    /// The cluster has removed this node, and all its tasks are gone.
    Removed,
    /// Another machine uses the identity of this node, so the leader no longer serves this one.
    /// Contains the leader's description of both machines.
    Duplicate(String),
}

/// A connection to one manager, authenticated with this node's certificate.
/// `docs/internals/design/dispatcher.md` describes the calls.
pub trait Manager: Send + Sync + 'static {
    /// Whether the connection uses a certificate that the node has replaced since. The manager
    /// would close it when that certificate expires.
    fn has_old_certificate(&self) -> bool {
        false
    }

    /// Announces that the agent ends the session, so that the weight of the manager is not lowered.
    fn release(&self) {}

    /// Registers the node. The first message confirms the registration and contains the session ID.
    fn session(&self, request: wire::SessionRequest) -> ManagerStream<wire::SessionMessage>;

    /// Sends a heartbeat. The response contains the time until the next one.
    fn heartbeat(&self, request: wire::HeartbeatRequest) -> ManagerFuture<wire::HeartbeatResponse>;

    /// Streams the assignment set of the node: complete at first, then as changes.
    fn assignments(
        &self,
        request: wire::AssignmentsRequest,
    ) -> ManagerStream<wire::AssignmentsMessage>;

    /// Reports task statuses. If the manager refuses one of them, it stores none.
    fn update_task_status(
        &self,
        request: wire::UpdateTaskStatusRequest,
    ) -> ManagerFuture<wire::UpdateTaskStatusResponse>;

    /// Reports cluster volumes that this node has unpublished.
    fn update_volume_status(&self, _: wire::UpdateVolumeStatusRequest) -> ManagerFuture<()> {
        Box::pin(ready(Err(ManagerError::Failed("no cluster volumes".to_owned()))))
    }

    /// Streams the log subscriptions that concern this node: the current ones at first, then new
    /// ones, and each that has ended once more with `close`. Only the stream of a manager without
    /// log subscriptions ends without an error.
    fn listen_subscriptions(&self) -> ManagerStream<wire::SubscriptionMessage> {
        Box::pin(stream::empty())
    }

    /// Publishes the messages of one subscription, at the pace of the manager. Returns when the
    /// manager has received the last one, or no longer wants any.
    fn publish_logs(&self, _: mpsc::Receiver<wire::PublishLogsMessage>) -> ManagerFuture<()> {
        Box::pin(ready(Err(ManagerError::Failed("no log subscriptions".to_owned()))))
    }

    /// Streams the routes of published ports: complete at first, then as changes. Only the stream of
    /// a manager without routes ends without an error.
    fn listen_routes(&self) -> ManagerStream<RouteUpdate> {
        Box::pin(stream::empty())
    }

    /// Asks the leader to give one task to each of these services that is scaled to zero, because an HTTP
    /// request waits for it. The default does nothing, for managers without HTTP routes.
    fn wake(&self, _service_ids: Vec<String>) -> ManagerFuture<()> {
        Box::pin(async { Ok(()) })
    }

    /// Sends the reports of this node, and streams its overlay networks in the same way.
    fn listen_networks(
        &self,
        _: BoxStream<'static, NetworkReport>,
    ) -> ManagerStream<NetworkUpdate> {
        Box::pin(stream::empty())
    }

    /// Streams the exec sessions that wait for this node. Only the stream of a manager without exec
    /// ends without an error.
    fn listen_execs(&self) -> ManagerStream<ExecOffer> {
        Box::pin(stream::empty())
    }

    /// Sends the messages of one exec session, at the pace of its client, and streams those of the
    /// client. The stream ends with the session.
    fn attach_exec(&self, _: mpsc::Receiver<ExecOutput>) -> ManagerStream<ExecInput> {
        Box::pin(stream::empty())
    }

    /// The same for a session that carries a volume, and must not delay other calls.
    fn attach_transfer(&self, outputs: mpsc::Receiver<ExecOutput>) -> ManagerStream<ExecInput> {
        self.attach_exec(outputs)
    }
}

/// Runs tasks on this machine. Used only on the agent's thread.
pub trait Executor: 'static {
    /// Returns the node description, without the parts that the agent adds (certificate, FIPS).
    fn describe(&self) -> LocalBoxFuture<'static, Result<wire::NodeDescription, ExecutorError>>;

    /// Waits until the last description may be outdated, so that the leader learns of a condition at once.
    fn description_changed(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Removes what a node that has left its cluster keeps on the machine, after all its tasks.
    fn leave(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    /// Returns the controller of one task. Fails if the task can never run on this machine.
    ///
    /// The controller adopts a process that a previous daemon has started for the same task ID, and
    /// never starts it again. It can keep a clone of `payloads`, which always contains the latest
    /// ones.
    fn controller(
        &self,
        task: &wire::Task,
        payloads: &Payloads,
    ) -> Result<Rc<dyn Controller>, ExecutorError>;

    /// Stops and removes what a previous daemon has left of tasks that are not in `known`. Only
    /// affects what exists at the time of the call, not tasks that are assigned later.
    fn retain(&self, known: BTreeSet<TaskId>)
    -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// Reads the counters of running tasks, and omits those that have none. `None` if it never can.
    fn measure(&self, _: Vec<MeteredTask>) -> Option<UsageFuture> {
        None
    }
}

/// Connects the agent with the proxy of its node.
#[derive(Clone, Debug, Default)]
pub struct ProxyChannels {
    /// The routes that the agent receives for the proxy; `None` until a leader has sent them.
    pub table: watch::Sender<Option<HttpTable>>,
    /// The latest status of the proxy, which the agent passes on to the leader.
    pub status: watch::Sender<ProxyStatus>,
}

/// What a node has beside its executor.
#[derive(Clone, Default)]
pub struct NodeFacilities {
    /// Where the agent writes the routes of published ports and the addresses that may call the
    /// relay.
    pub ingress: Option<(watch::Sender<RouteTable>, watch::Sender<RelayCallers>)>,
    /// The channels for HTTP routes.
    pub proxy: ProxyChannels,
    /// The channels for overlay networks.
    pub networks: Option<NetworkChannels>,
    /// The volumes that its tasks can mount.
    pub storage: Option<Rc<dyn NodeStorage>>,
    /// What it knows about its own health.
    pub vitals: Option<Rc<dyn VitalSigns>>,
    /// Where it keeps the output of removed tasks.
    pub logs: Option<Rc<dyn LogArchive>>,
}

/// Measures what a node knows about its own health, apart from its proxy.
pub trait VitalSigns {
    fn read(&self) -> LocalBoxFuture<'_, NodeVitals>;
}

/// Runs one task. Every method can be called again after it succeeded, failed or was cancelled. The
/// agent calls one at a time.
pub trait Controller: 'static {
    /// Applies a changed task, which contains neither status nor `meta`. Called between operations.
    fn update(&self, task: &wire::Task) -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// Gets the image of the task, if it has one, while the task that it replaces still runs.
    fn pull(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        Box::pin(ready(Ok(())))
    }

    /// Prepares everything that the task needs before it starts.
    fn prepare(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// When the pull of the task's image last advanced, so that a slow pull does not count as stalled.
    fn advanced_at(&self) -> Option<Instant> {
        None
    }

    /// Whether a container may have been created for the task. The answer does not need the engine.
    fn may_have_container(&self) -> bool {
        false
    }

    /// Starts the task. Returns when it runs and, where that can be determined, is healthy.
    fn start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// Waits for the end of the task. Returns `Ok` for success and `ExecutorError::Exit` for a
    /// non-zero exit code.
    fn wait(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// After `start` or `wait` has reported an end: its cause, if the container could run again. The controller then
    /// keeps what the container needs until `shutdown`.
    fn exit_cause(&self) -> Option<Cause> {
        None
    }

    /// For how long the container has been down already. This time counts for the delay of its restart.
    fn time_since_exit(&self) -> Duration {
        Duration::ZERO
    }

    /// Keeps a container that waits for its restart stopped and out of the traffic, also if an earlier daemon saw its end.
    fn hold(&self) {}

    /// Keeps a container that an operator has stopped out of the traffic. Returns when it runs again, or when its
    /// restart policy starts it after a reboot. `restart` follows. Fails if the container is removed.
    fn await_outside_start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        Box::pin(ready(Ok(())))
    }

    /// Waits until no process of the container's last run is left.
    fn await_last_process(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    /// Starts a container that has ended. `start` follows, and waits until it is ready.
    fn restart(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        Box::pin(ready(Err(ExecutorError::Failed("this task cannot be restarted".to_owned()))))
    }

    /// Asks the task to stop, and kills it after its grace period. Succeeds if nothing runs.
    fn shutdown(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// Kills the task without a grace period. `wait` reports the end. Succeeds if nothing runs.
    fn kill(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        self.shutdown()
    }

    /// Stops the task if it runs, and removes everything that belongs to it.
    fn remove(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>>;

    /// The process ID and the exit code of the task, as far as they are known.
    fn container_status(&self) -> Option<wire::ContainerStatus>;

    /// What keeps a task from serving although `start` has succeeded. Its first RUNNING status carries this error.
    fn obstacle(&self) -> Option<String> {
        None
    }

    /// The ports of the task on this host.
    fn port_status(&self) -> Option<wire::PortStatus>;

    /// Streams the kept output of the task, in the order of its lines. Reads it only while the
    /// stream is polled. Unlike other methods, it can be called during any operation. A followed log
    /// ends with `InProgress` if the container runs again.
    fn logs(&self, _: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        Box::pin(stream::empty())
    }

    /// Returns the time up to which the log may have lost lines, as by its rotation. Like `logs`, it can be called during any
    /// operation.
    fn log_loss(&self) -> LocalBoxFuture<'static, Option<Timestamp>> {
        Box::pin(ready(None))
    }

    /// Stops the task as `remove` would, and returns the output that `remove` deletes. `None` if it deletes none, or if that
    /// output must not be kept.
    fn final_output(&self) -> LocalBoxFuture<'static, Option<FinalOutput>> {
        Box::pin(ready(None))
    }

    /// Runs a command in the running task. Returns its exit code after all its output. Dropping the
    /// future kills the command. Like `logs`, it can be called during any operation.
    fn exec(
        &self,
        _: ExecStart,
        _: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<i32, ExecutorError>> {
        Box::pin(ready(Err(ExecutorError::Failed("this node cannot run commands".to_owned()))))
    }

    /// Connects the standard streams of the task's own program, between `prepare` and `start`. The log still gets
    /// the output. With a size, the program has a terminal. Signals and the end of the controls have no effect.
    /// Fails with `AlreadyStarted` if output may have been missed.
    fn attach(
        &self,
        _: Option<TerminalSize>,
        _: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<StreamCopy, ExecutorError>> {
        Box::pin(ready(Err(ExecutorError::Failed("this node cannot attach to tasks".to_owned()))))
    }
}

/// Copies the standard streams of a task until its output ends. Succeeds only if the output is complete. Dropping it
/// kills a task whose piped input has not ended, because the task would take that input for complete. Any other runs on.
pub type StreamCopy = LocalBoxFuture<'static, Result<(), ExecutorError>>;

/// Connects a command in a task with its client.
pub struct ExecStreams {
    /// The standard input. It ends only if the client has sent all of it.
    pub stdin: LocalBoxStream<'static, Bytes>,
    /// Signals and sizes. When they end, the client is gone: the controller kills the command and
    /// returns.
    pub controls: mpsc::Receiver<ExecControl>,
    /// Takes the output, at the pace of the client.
    pub output: mpsc::Sender<ExecOutput>,
}

/// What a client sends to a command beside its input.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ExecControl {
    /// The new size of the terminal.
    Resize(TerminalSize),
    /// The number of a signal.
    Signal(i32),
}

/// Why an operation on a task failed. The text becomes the `err` of the task's status.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ExecutorError {
    /// `prepare` or `start` is not finished. The text describes the progress and becomes the
    /// `message` of the task's status. The agent calls the method again at once, so the method
    /// returns this only after a delay.
    #[error("{0}")]
    InProgress(String),
    /// The operation may succeed later. The agent reports the error and retries.
    #[error("{0}")]
    Temporary(String),
    /// The operation timed out, which says nothing about the task. The agent retries without a
    /// report.
    #[error("{0}")]
    TimedOut(String),
    /// The task ended with a non-zero exit code.
    #[error("{}", protocol::reason::describe_exit(*.code, .reason.as_deref()))]
    Exit {
        /// The exit code as a shell shows it: 128 plus the signal number if a signal ended the
        /// process.
        code: i32,
        /// Further information from the engine.
        reason: Option<String>,
    },
    /// The operation can never succeed.
    #[error("{0}")]
    Failed(String),
    /// An earlier call has prepared the task, which counts as success.
    #[error("task already prepared")]
    AlreadyPrepared,
    /// An earlier call has started the task, which counts as success.
    #[error("task already started")]
    AlreadyStarted,
}

impl ExecutorError {
    /// The error of a command for a task that does not run on this node.
    pub fn not_running() -> Self {
        Self::Failed("the task is no longer running: select a running task".to_owned())
    }
}
