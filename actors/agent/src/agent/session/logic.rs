//! The state machine of a node's sessions, of which one exists at a time
//! (`docs/internals/design/agent.md#sessions`).

use std::time::Duration;

use protocol::{
    condition::NodeCondition,
    wire::{self, assignments_message::Type},
};

use crate::agent::backoff::session_delay_limit;

/// An event of a session.
#[derive(Clone, Debug)]
pub(super) enum SessionEvent {
    /// A new session can start.
    Begin,
    /// The node description, or `None` if the executor cannot provide it.
    Described(Option<Box<wire::NodeDescription>>),
    /// The manager knows this node by a certificate that has been replaced. Contains the current
    /// node description.
    CertificateReplaced(Option<Box<wire::NodeDescription>>),
    /// The manager sent a session message, which contains the session ID. The first one confirms
    /// the registration.
    Received(String),
    /// The manager sent assignments.
    Assigned(wire::AssignmentsMessage),
    /// Any part of the session failed or ended.
    Failed,
    /// The cluster has removed this node.
    Removed,
    /// The node leaves its cluster.
    Left,
    /// The leader reports that another machine uses the identity of this node.
    Duplicate(String),
}

/// A command for the session actor. Commands run in order.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Command {
    /// Requests the node description. `SessionEvent::Described` follows.
    Describe,
    /// Requests the node description after the polling interval, or as soon as the node has another
    /// certificate or other conditions.
    DescribeLater,
    /// Selects a manager and registers the node there.
    Open(Box<wire::SessionRequest>),
    /// Tells the agent and the reporter that the node is registered with this session ID.
    Register(String),
    /// Sends heartbeats with this session ID until one fails.
    SendHeartbeats(String),
    /// Opens the assignment stream, and drops the previous one.
    OpenAssignments(String),
    /// Publishes the logs that the manager asks for, until the session ends.
    FollowLogs,
    /// Accepts the commands that the manager asks for, until the session ends.
    FollowExecs,
    /// Receives the routes of published ports, until the session ends.
    FollowRoutes,
    /// Receives the overlay networks, until the session ends.
    FollowNetworks,
    /// Passes assignments to the agent, then continues to read.
    Apply(wire::AssignmentsMessage),
    /// Drops everything that belongs to the session.
    Close,
    /// Like `Close`, but does not lower the weight of the manager, and lets running commands finish.
    Release,
    /// Starts the next session after a random delay below this limit.
    BeginAfter(Duration),
    /// Stops and removes all tasks of this node.
    RemoveTasks,
    /// Tells the daemon that another machine uses the identity of this node.
    ReportDuplicate(String),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum SessionPhase {
    /// No session is open.
    Disconnected,
    /// The session actor is requesting the node description.
    Describing,
    /// A manager has received the registration and has not answered yet.
    Opening,
    Registered,
    /// The cluster has removed the node. No session follows.
    Removed,
    /// Another machine uses the identity of the node. No session follows.
    Duplicate,
}

/// The current session of this node, and what the next one needs.
#[derive(Debug)]
pub(super) struct SessionMachine {
    phase: SessionPhase,
    /// The ID of the last session. A manager that still knows it resumes that session.
    id: String,
    description: Option<Box<wire::NodeDescription>>,
    /// `results_in` of the last assignment message; empty at the start of a stream.
    results_in: String,
    /// The sessions that have failed since the last registration.
    failures: u32,
}

impl SessionMachine {
    /// The state before the first session.
    pub(super) fn new() -> Self {
        Self {
            phase: SessionPhase::Disconnected,
            id: String::new(),
            description: None,
            results_in: String::new(),
            failures: 0,
        }
    }

    /// Handles an event and returns the resulting commands.
    pub(super) fn step(&mut self, input: SessionEvent) -> Vec<Command> {
        match (input, self.phase) {
            (SessionEvent::Begin, SessionPhase::Disconnected) => {
                self.phase = SessionPhase::Describing;
                vec![Command::Describe]
            }
            (SessionEvent::Described(description), SessionPhase::Describing) => {
                self.open(description)
            }
            (SessionEvent::Described(description), SessionPhase::Registered) => {
                self.described(description)
            }
            (SessionEvent::CertificateReplaced(description), SessionPhase::Registered) => {
                self.reopen(description)
            }
            (SessionEvent::Received(id), SessionPhase::Opening) => self.registered(id),
            (SessionEvent::Assigned(message), SessionPhase::Registered) => self.assigned(message),
            (SessionEvent::Failed, SessionPhase::Opening | SessionPhase::Registered) => {
                self.phase = SessionPhase::Disconnected;
                self.failures = self.failures.saturating_add(1);
                vec![Command::Close, Command::BeginAfter(session_delay_limit(self.failures))]
            }
            (SessionEvent::Removed, SessionPhase::Opening) | (SessionEvent::Left, _) => {
                self.phase = SessionPhase::Removed;
                vec![Command::Close, Command::RemoveTasks]
            }
            // The agent has restarted and does not know of the removal yet.
            (SessionEvent::Failed, SessionPhase::Removed) => vec![Command::RemoveTasks],
            (SessionEvent::Duplicate(text), SessionPhase::Opening) => {
                self.phase = SessionPhase::Duplicate;
                vec![Command::Close, Command::ReportDuplicate(text)]
            }
            // Later session messages contain only updates (`updates.rs`). All other events belong
            // to a session that has ended.
            (
                SessionEvent::Begin
                | SessionEvent::Described(_)
                | SessionEvent::CertificateReplaced(_)
                | SessionEvent::Received(_)
                | SessionEvent::Assigned(_)
                | SessionEvent::Failed
                | SessionEvent::Removed
                | SessionEvent::Duplicate(_),
                _,
            ) => Vec::new(),
        }
    }

    pub(super) fn is_registered(&self) -> bool {
        self.phase == SessionPhase::Registered
    }

    /// Returns the conditions that the node has last reported.
    pub(super) fn conditions(&self) -> Vec<NodeCondition> {
        self.description.as_deref().map(wire::NodeDescription::conditions).unwrap_or_default()
    }

    fn open(&mut self, description: Option<Box<wire::NodeDescription>>) -> Vec<Command> {
        self.phase = SessionPhase::Opening;
        self.description.clone_from(&description);
        let description = description.map(|described| *described);
        let session_id = self.id.clone();
        let request = wire::SessionRequest { description, session_id, ..Default::default() };
        vec![Command::Open(Box::new(request))]
    }

    fn registered(&mut self, id: String) -> Vec<Command> {
        self.phase = SessionPhase::Registered;
        self.failures = 0;
        self.id.clone_from(&id);
        self.results_in.clear();
        vec![
            Command::Register(id.clone()),
            Command::SendHeartbeats(id.clone()),
            Command::OpenAssignments(id),
            Command::DescribeLater,
            Command::FollowLogs,
            Command::FollowExecs,
            Command::FollowRoutes,
            Command::FollowNetworks,
        ]
    }

    /// If the executor cannot provide a description, it counts as unchanged.
    fn described(&mut self, description: Option<Box<wire::NodeDescription>>) -> Vec<Command> {
        if description.is_none() || description == self.description {
            return vec![Command::DescribeLater];
        }
        self.reopen(description)
    }

    fn reopen(&mut self, description: Option<Box<wire::NodeDescription>>) -> Vec<Command> {
        let description = description.or_else(|| self.description.clone());
        let mut commands = vec![Command::Release];
        commands.extend(self.open(description));
        commands
    }

    /// A gap means that changes were missed. The received changes are still valid, and a new stream
    /// starts with the complete assignment set.
    fn assigned(&mut self, message: wire::AssignmentsMessage) -> Vec<Command> {
        let follows = message.r#type() == Type::Complete || message.applies_to == self.results_in;
        self.results_in.clone_from(&message.results_in);
        let mut commands = vec![Command::Apply(message)];
        if !follows {
            self.results_in.clear();
            commands.push(Command::OpenAssignments(self.id.clone()));
        }
        commands
    }
}
