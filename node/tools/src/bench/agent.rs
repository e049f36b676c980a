//! A simulated agent. Like a real one it has two connections: one for streams, one for heartbeats
//! and statuses.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use actors_agent::agent::session_delay_limit;
use node_os::error_chain::error_chain;
use node_transport::remote::{DialError, ExpectedPeer, dial};
use protocol::defaults;
use protocol::random::os_random;
use protocol::wire::{
    AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, NodeDescription, SessionMessage,
    SessionRequest, TaskStatus, UpdateTaskStatusRequest, dispatcher_client::DispatcherClient,
    update_task_status_request::TaskStatusUpdate,
};
use rand::{RngExt, seq::IndexedRandom};
use rustls::ClientConfig;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Code, Status, Streaming, transport::Channel};

use super::{
    events::{BenchRun, Events},
    logic::{self, StatusReport},
    measurements::Event,
};

/// How long opening a session and the response to a heartbeat may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a message, which can contain all tasks of a node.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// An agent.
pub(super) struct SimulatedAgent {
    pub(super) number: usize,
    pub(super) description: NodeDescription,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) managers: Vec<String>,
    pub(super) tasks: logic::AgentTasks,
    pub(super) run: BenchRun,
    pub(super) events: Events,
}

/// Why a session has ended.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("the manager cannot be reached")]
    Dial(#[from] DialError),
    #[error("{call}: {:?}: {}", .status.code(), .status.message())]
    Refused { call: &'static str, status: Status },
    #[error("{0} was not answered in time")]
    Silent(&'static str),
    #[error("the stream of {0} has ended")]
    Closed(&'static str),
}

impl SessionError {
    fn refused(call: &'static str) -> impl FnOnce(Status) -> Self {
        move |status| Self::Refused { call, status }
    }
}

type Client = DispatcherClient<Channel>;

impl SimulatedAgent {
    /// Runs one session after the other, with a back-off in between.
    pub(super) async fn run(mut self) -> Infallible {
        let mut failures = 0_u32;
        loop {
            let mut is_registered = false;
            let Err(ended) = Box::pin(self.session(&mut is_registered)).await;
            failures = if is_registered { 1 } else { failures.saturating_add(1) };
            self.events.tell(Event::Lost { agent: self.number, why: error_chain(&ended) }).await;
            sleep(session_delay_limit(failures).mul_f64(os_random().random_range(0.0..1.0))).await;
        }
    }

    /// Runs a session with a random manager until it ends.
    async fn session(&mut self, is_registered: &mut bool) -> Result<Infallible, SessionError> {
        let manager = self.managers.choose(&mut os_random()).cloned().unwrap_or_default();
        let (mut streams, quick) =
            tokio::try_join!(self.connect(&manager), self.connect(&manager))?;
        let description = Some(self.description.clone());
        let opened = async {
            let request = SessionRequest { description, ..Default::default() };
            let opened = streams.session(request).await;
            let mut messages = opened.map_err(SessionError::refused("a session"))?.into_inner();
            let first = next("the session", &mut messages).await?;
            Ok((first, messages))
        };
        let silent = |_| Err(SessionError::Silent("a session"));
        let (first, messages) = timeout(RESPONSE_TIMEOUT, opened).await.unwrap_or_else(silent)?;
        *is_registered = true;
        self.events.tell(Event::Registered { agent: self.number }).await;
        let known: Vec<_> = first.managers.into_iter().filter_map(|it| it.peer).collect();
        if !known.is_empty() {
            self.managers = known.into_iter().map(|peer| peer.addr).collect();
        }
        let session = Session { id: first.session_id, run: self.run, events: self.events.clone() };
        tokio::select! {
            biased;
            ended = session.send_heartbeats(quick.clone()) => ended,
            ended = stay(messages) => ended,
            ended = session.work(&mut self.tasks, streams, quick) => ended,
        }
    }

    async fn connect(&self, manager: &str) -> Result<Client, SessionError> {
        let connection = dial(manager, ExpectedPeer::Manager, self.tls.clone()).await?;
        let client = DispatcherClient::new(connection.channel);
        Ok(client.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}

async fn next<T>(call: &'static str, messages: &mut Streaming<T>) -> Result<T, SessionError> {
    let message = messages.message().await.map_err(SessionError::refused(call))?;
    message.ok_or(SessionError::Closed(call))
}

/// Receives the messages of a session and ignores them.
async fn stay(mut messages: Streaming<SessionMessage>) -> Result<Infallible, SessionError> {
    loop {
        next("the session", &mut messages).await?;
    }
}

/// An open session.
struct Session {
    id: String,
    run: BenchRun,
    events: Events,
}

impl Session {
    /// Sends heartbeats in the period that the manager sets.
    async fn send_heartbeats(&self, mut quick: Client) -> Result<Infallible, SessionError> {
        let mut due = Instant::now();
        loop {
            sleep_until(due).await;
            let request = HeartbeatRequest { session_id: self.id.clone() };
            let answer = timeout(RESPONSE_TIMEOUT, quick.heartbeat(request)).await;
            let answer = answer.map_err(|_| SessionError::Silent("a heartbeat"))?;
            let period = answer.map_err(SessionError::refused("a heartbeat"))?.into_inner().period;
            let now = Instant::now();
            self.events.tell(Event::Heartbeat { after: now - due }).await;
            let period = period.and_then(|period| Duration::try_from(period).ok());
            due = now + period.unwrap_or(defaults::HEARTBEAT_PERIOD);
        }
    }

    /// Receives assignments and reports the states of their tasks.
    async fn work(
        &self,
        tasks: &mut logic::AgentTasks,
        mut streams: Client,
        mut quick: Client,
    ) -> Result<Infallible, SessionError> {
        self.send_reports(&mut quick, tasks.everything()).await?;
        loop {
            let request = AssignmentsRequest { session_id: self.id.clone() };
            let opened = streams.assignments(request).await;
            let mut messages = opened.map_err(SessionError::refused("assignments"))?.into_inner();
            let mut has_gap = false;
            while !has_gap {
                tokio::select! {
                    biased;
                    message = next("assignments", &mut messages) => {
                        has_gap = self.take(tasks, message?, &mut quick).await?;
                    }
                    () = self.until(tasks.due()) => {
                        self.send_reports(&mut quick, tasks.advance_time(self.run.elapsed())).await?;
                    }
                }
            }
        }
    }

    /// Applies a message. Returns whether earlier changes were missed.
    async fn take(
        &self,
        tasks: &mut logic::AgentTasks,
        message: AssignmentsMessage,
        quick: &mut Client,
    ) -> Result<bool, SessionError> {
        let at = self.run.elapsed();
        let step = tasks.take(message, at);
        for assigned in step.assigned {
            if let Some(service) = self.run.service(&assigned.service) {
                self.events.tell(Event::Assigned { task: assigned.task, service, at }).await;
            }
        }
        self.send_reports(quick, step.reports).await?;
        Ok(step.has_gap)
    }

    async fn until(&self, due: Option<Duration>) {
        match due {
            Some(due) => sleep_until(self.run.at(due)).await,
            None => pending().await,
        }
    }

    async fn send_reports(
        &self,
        quick: &mut Client,
        reports: Vec<StatusReport>,
    ) -> Result<(), SessionError> {
        if reports.is_empty() {
            return Ok(());
        }
        let update = |StatusReport { task, state, since }| {
            let timestamp = Some(self.run.timestamp(since));
            let message = "simulated".to_owned();
            let status =
                TaskStatus { timestamp, state: state.into(), message, ..TaskStatus::default() };
            TaskStatusUpdate { task_id: task, status: Some(status) }
        };
        let updates = reports.into_iter().map(update).collect();
        let request = UpdateTaskStatusRequest { session_id: self.id.clone(), updates };
        match quick.update_task_status(request).await {
            // The manager does not know what the statuses are about, so they need not be repeated.
            Err(status) if status.code() != Code::NotFound => {
                Err(SessionError::refused("a status")(status))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
