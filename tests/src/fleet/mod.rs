//! Simplified agents that need few resources, so that thousands can run. Each calls the dispatcher of the
//! leader as a real agent does, but its tasks are only states that advance by themselves.

mod assigned;
mod volumes;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::pending,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use actors::{
    dispatcher::{
        Dispatcher, DispatcherHandle, OpenAssignments, OpenSession, UpdateTaskStatus,
        UpdateVolumeStatus,
    },
    supervision::Address,
};
use protocol::{
    id::{NodeId, SessionId, TaskId},
    objects::TaskState,
    wire::{
        self, TaskStatus, assignment::Item, assignment_change::AssignmentAction,
        assignments_message::Type, update_volume_status_request::VolumeStatusUpdate,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::mpsc::Receiver,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout},
};

pub use self::assigned::Assigned;
use self::volumes::NodeVolumes;
use crate::{
    cluster::Cluster,
    ending::Ending,
    operator::resources,
    routers,
    storage::{DRIVER, Storage},
};

/// The number of simplified agents beside the real one, by default.
pub const AGENTS: u64 = 5;

/// How long a manager may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How many tasks that reserve resources fit on a node, so that others have to wait for room.
pub(crate) const RESERVING_TASKS_MAX: i64 = 2;

/// How long an agent waits before its next session, in milliseconds.
const RETRY_DELAY: Range<u64> = 500..3_000;

/// How long a task takes to its next state, in milliseconds.
const STEP: Range<u64> = 100..400;

/// How often an agent that is cut off checks whether it is connected again.
const SILENT_FOR: Duration = Duration::from_millis(100);

/// The percentage of heartbeats after which an agent repeats an old status report.
const LATE_PERCENT: u32 = 10;

/// The leader of a session: its machine and its term.
pub type Epoch = (u64, u64);

/// The agents. Clones share them.
#[derive(Clone, Default)]
pub struct Fleet {
    agents: Rc<RefCell<BTreeMap<NodeId, Agent>>>,
    /// Whether the faults are over. Tasks that start afterwards do not fail.
    has_healed: Rc<Cell<bool>>,
    /// The volumes that their nodes can have.
    pub(crate) storage: Storage,
    /// What each agent knows of them.
    volumes: Rc<RefCell<BTreeMap<NodeId, NodeVolumes>>>,
}

/// The state of one agent.
#[derive(Clone, Debug, Default)]
pub struct Agent {
    /// Its assignment set, as it was last received.
    pub tasks: BTreeMap<TaskId, Assigned>,
    /// When a manager last responded.
    pub last_response: Option<Instant>,
    /// Since when the agent is cut off in both directions.
    pub silent: Option<Instant>,
    /// When it was last cut off.
    pub was_silent: Option<Instant>,
    /// The leader and the start of its session.
    pub session: Option<(Epoch, Instant)>,
}

/// The node ID of an agent.
pub fn agent_id(number: u64) -> NodeId {
    format!("agent-{number:04}").as_str().into()
}

impl Fleet {
    /// Starts this number of agents. Each runs until its task is aborted.
    pub fn start(&self, cluster: &Cluster, count: u64, seed: u64) -> Vec<JoinHandle<()>> {
        let start_agent = |index: u64| {
            let agent_seed = seed ^ (index << 32);
            self.start_one(cluster, agent_id(index + 1), None, agent_seed)
        };
        (0..count).map(start_agent).collect()
    }

    /// Starts an agent that reports `description`, or by default a node with room for few tasks.
    pub(crate) fn start_one(
        &self,
        cluster: &Cluster,
        id: NodeId,
        description: Option<wire::NodeDescription>,
        seed: u64,
    ) -> JoinHandle<()> {
        self.agents.borrow_mut().insert(id.clone(), Agent::default());

        // The arbitrary constant gives the agent other random numbers than the seed's other users.
        let random = StdRng::seed_from_u64(seed ^ 0xa6e7);
        let runner =
            AgentRunner { fleet: self.clone(), cluster: cluster.clone(), id, description, random };
        spawn(runner.run())
    }

    /// Lets the running tasks of a node fail.
    pub(crate) fn kill_tasks(&self, id: &NodeId) {
        self.change(id, |agent| {
            let running = agent.tasks.values_mut().filter(|task| task.state == TaskState::RUNNING);
            running.for_each(|task| task.state = TaskState::FAILED);
        });
    }

    /// All agents, as they are now.
    pub fn agents(&self) -> std::cell::Ref<'_, BTreeMap<NodeId, Agent>> {
        self.agents.borrow()
    }

    /// Ends the failures of tasks, also of those that have started before.
    pub fn heal(&self) {
        self.has_healed.set(true);
        self.storage.heal();
        let mut agents = self.agents.borrow_mut();
        for task in agents.values_mut().flat_map(|agent| agent.tasks.values_mut()) {
            task.ending = task.ending.and_then(Ending::without_failure);
        }
    }

    /// Whether tasks that start now can fail.
    pub fn has_faults(&self) -> bool {
        !self.has_healed.get()
    }

    /// The node IDs of all agents.
    pub fn ids(&self) -> Vec<NodeId> {
        self.agents.borrow().keys().cloned().collect()
    }

    /// Cuts off these agents, and no others.
    pub fn silence(&self, silent: &BTreeSet<NodeId>) {
        let now = Instant::now();
        for (id, agent) in &mut *self.agents.borrow_mut() {
            match (silent.contains(id), agent.silent) {
                (true, None) => agent.silent = Some(now),
                (false, Some(_)) => (agent.silent, agent.was_silent) = (None, Some(now)),
                (true, Some(_)) | (false, None) => {}
            }
        }
    }

    /// Every task that runs, with its node.
    pub fn running(&self) -> Vec<(TaskId, NodeId)> {
        let agents = self.agents.borrow();
        let running = agents.iter().flat_map(|(id, agent)| {
            let tasks = agent.tasks.iter();
            let running = tasks.filter(|(_, task)| task.state == TaskState::RUNNING);
            running.map(|(task, _)| (task.clone(), id.clone()))
        });
        running.collect()
    }

    /// The volume and the node of every task that runs with one.
    pub(crate) fn mounts(&self) -> BTreeSet<(String, NodeId)> {
        let volumes = self.volumes.borrow();
        let mount = |(task, node): (TaskId, NodeId)| {
            Some((volumes.get(&node)?.of_task.get(&task)?.clone(), node))
        };
        self.running().into_iter().filter_map(mount).collect()
    }

    fn volumes<T>(&self, id: &NodeId, change: impl FnOnce(&mut NodeVolumes) -> T) -> T {
        change(self.volumes.borrow_mut().entry(id.clone()).or_default())
    }

    fn change<T>(&self, id: &NodeId, change: impl FnOnce(&mut Agent) -> T) -> T {
        change(self.agents.borrow_mut().get_mut(id).expect("it was started"))
    }

    fn is_silent(&self, id: &NodeId) -> bool {
        self.agents.borrow()[id].silent.is_some()
    }
}

/// Runs one agent.
struct AgentRunner {
    fleet: Fleet,
    cluster: Cluster,
    id: NodeId,
    /// What the agent reports instead of the default description of its node.
    description: Option<wire::NodeDescription>,
    random: StdRng,
}

/// An open session with a manager.
struct Session {
    epoch: Epoch,
    handle: DispatcherHandle,
    dispatcher: Address<Dispatcher>,
    id: SessionId,
    messages: Receiver<Box<wire::SessionMessage>>,
    assignments: Receiver<wire::AssignmentsMessage>,
}

/// The session has ended.
struct SessionEnded;

impl AgentRunner {
    async fn run(mut self) {
        loop {
            let pause = self.random.random_range(RETRY_DELAY);
            sleep(Duration::from_millis(pause)).await;
            if self.fleet.is_silent(&self.id) {
                continue;
            }
            if let Ok(session) = self.begin().await {
                let networks = self.follow_networks(&session);
                tokio::select! {
                    biased;
                    _ = self.serve(session) => {}
                    () = networks => {}
                }
            }
            self.fleet.change(&self.id, |agent| agent.session = None);
        }
    }

    /// Registers the agent, and opens the assignment stream.
    async fn begin(&mut self) -> Result<Session, SessionEnded> {
        let (epoch, handle, dispatcher) = self.leader().ok_or(SessionEnded)?;
        let description = Some(self.description.clone().unwrap_or_else(|| self.description()));
        let request = wire::SessionRequest { description, ..Default::default() };
        let open = OpenSession { node: self.id.clone(), addr: None, request };
        let mut messages = answer(dispatcher.send(open)).await?;
        let first =
            timeout(RESPONSE_TIMEOUT, messages.recv()).await.ok().flatten().ok_or(SessionEnded)?;
        let id = SessionId::from(first.session_id);

        let open = OpenAssignments { node: self.id.clone(), session: id.clone() };
        let assignments = answer(dispatcher.send(open)).await?;
        self.fleet.change(&self.id, |agent| {
            let now = Instant::now();
            agent.last_response = Some(now);
            agent.session = Some((epoch, now));
        });
        Ok(Session { epoch, handle, dispatcher, id, messages, assignments })
    }

    /// The leader, with the handle and the address of its dispatcher.
    fn leader(&self) -> Option<(Epoch, DispatcherHandle, Address<Dispatcher>)> {
        let leader = self.cluster.leading()?.borrow();
        let handle = leader.dispatcher()?;
        let dispatcher = handle.dispatcher()?;
        Some(((leader.id, leader.leads()?), handle, dispatcher))
    }

    /// The description of the agent's node.
    fn description(&self) -> wire::NodeDescription {
        wire::NodeDescription {
            hostname: self.id.to_string(),
            resources: Some(resources(RESERVING_TASKS_MAX)),
            engine: self.cluster.routers.engine(&self.id),
            csi_info: vec![wire::NodeCsiInfo {
                plugin_name: DRIVER.to_owned(),
                node_id: self.id.to_string(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Follows the networks of a node that has a data path, except while it is cut off.
    fn follow_networks(&self, session: &Session) -> impl Future<Output = ()> + use<> {
        let (cluster, id) = (self.cluster.clone(), self.id.clone());
        let (epoch, handle) = (session.epoch, session.handle.clone());
        async move {
            let until_silence = async |is_silent| {
                while cluster.fleet().is_silent(&id) != is_silent {
                    sleep(SILENT_FOR).await;
                }
            };
            while cluster.routers.are_described() {
                tokio::select! {
                    biased;
                    () = until_silence(true) => {}
                    () = routers::follow(&cluster, &id, epoch, &handle) => return,
                }
                until_silence(false).await;
            }
            pending().await
        }
    }

    async fn serve(&mut self, mut session: Session) -> Result<(), SessionEnded> {
        let mut beat_at = Instant::now();
        let mut step_at: Option<Instant> = None;
        self.report_all(&session).await?;
        loop {
            let (step, stepping) = (step_at.unwrap_or(beat_at), step_at.is_some());
            tokio::select! {
                biased;
                () = sleep_until(step), if stepping => {
                    self.listen().await?;
                    step_at = self.step(&session).await?.then(|| self.next_step());
                }
                () = sleep_until(beat_at) => {
                    self.listen().await?;
                    beat_at = Instant::now() + self.heartbeat(&session)?;
                    self.repeat_old(&session).await?;
                }
                message = session.assignments.recv() => {
                    self.listen().await?;
                    self.follow(message.ok_or(SessionEnded)?);
                    step_at = step_at.or_else(|| Some(self.next_step()));
                }
                message = session.messages.recv() => drop(message.ok_or(SessionEnded)?),
            }
        }
    }

    /// Waits while the agent is cut off. Messages to it are delayed meanwhile, and its session has ended
    /// afterwards.
    async fn listen(&self) -> Result<(), SessionEnded> {
        let mut was_silent = false;
        while self.fleet.is_silent(&self.id) {
            was_silent = true;
            sleep(SILENT_FOR).await;
        }
        if was_silent { Err(SessionEnded) } else { Ok(()) }
    }

    fn next_step(&mut self) -> Instant {
        Instant::now() + Duration::from_millis(self.random.random_range(STEP))
    }

    fn heartbeat(&self, session: &Session) -> Result<Duration, SessionEnded> {
        let period = session.handle.heartbeat(&self.id, &session.id).map_err(|_| SessionEnded)?;
        self.fleet.change(&self.id, |agent| agent.last_response = Some(Instant::now()));
        Ok(period)
    }

    /// Applies an assignment message.
    fn follow(&self, message: wire::AssignmentsMessage) {
        let (is_complete, has_faults) =
            (message.r#type() == Type::Complete, self.fleet.has_faults());
        self.fleet.volumes(&self.id, |volumes| volumes.follow(&message));
        self.fleet.change(&self.id, |agent| {
            let before =
                if is_complete { std::mem::take(&mut agent.tasks) } else { BTreeMap::new() };
            for change in message.changes {
                let action = change.action();
                let Some(Item::Task(task)) = change.assignment.and_then(|one| one.item) else {
                    continue;
                };
                let id = TaskId::from(task.id.as_str());
                if action == AssignmentAction::Remove {
                    agent.tasks.remove(&id);
                    continue;
                }
                let known = before.get(&id).or(agent.tasks.get(&id)).copied();
                agent.tasks.insert(id, Assigned::received(&task, known, has_faults));
            }
        });
    }

    /// Advances every task by one step, and reports new states. Returns whether any task can advance further.
    async fn step(&mut self, session: &Session) -> Result<bool, SessionEnded> {
        let (changed, goes_on) = self.fleet.change(&self.id, |agent| {
            let mut changed = Vec::new();
            for (id, task) in &mut agent.tasks {
                let before = *task;
                if !task.advance() {
                    continue;
                }
                let ends = before.state == TaskState::RUNNING;
                let lacks_volume = task.state == TaskState::RUNNING
                    && !self.fleet.volumes(&self.id, |volumes| volumes.can_start(id));
                if lacks_volume
                    || ends && !routers::can_end(&self.cluster, &self.id, id, task.state)
                {
                    *task = before;
                } else {
                    changed.push((id.clone(), task.state));
                }
            }
            (changed, agent.tasks.values().any(Assigned::has_next))
        });
        self.report(session, changed).await?;
        Ok(self.release_volumes(session).await? || goes_on)
    }

    /// Reports the leaving volumes that no task uses as unpublished. Returns whether others are left.
    async fn release_volumes(&self, session: &Session) -> Result<bool, SessionEnded> {
        let leaving = self.fleet.volumes(&self.id, |volumes| volumes.leaving.clone());
        let mut is_used = false;
        for id in leaving {
            if self.fleet.mounts().contains(&(id.clone(), self.id.clone())) {
                is_used = true;
                continue;
            }
            let updates = vec![VolumeStatusUpdate { id: id.clone(), unpublished: true }];
            let request =
                wire::UpdateVolumeStatusRequest { session_id: session.id.to_string(), updates };
            answer(session.dispatcher.send(UpdateVolumeStatus { node: self.id.clone(), request }))
                .await?;
            self.fleet.volumes(&self.id, |volumes| volumes.leaving.remove(&id));
        }
        Ok(is_used)
    }

    /// Sometimes repeats an old status report of a task.
    async fn repeat_old(&mut self, session: &Session) -> Result<(), SessionEnded> {
        if self.random.random_range(0..100) >= LATE_PERCENT {
            return Ok(());
        }
        let running = self.fleet.change(&self.id, |agent| {
            let mut tasks = agent.tasks.iter();
            tasks.find(|(_, task)| task.state == TaskState::RUNNING).map(|(id, _)| id.clone())
        });
        let old = running.map(|id| (id, TaskState::ACCEPTED));
        self.report(session, old.into_iter().collect()).await
    }

    /// Reports all tasks, because reports to an earlier manager may be lost.
    async fn report_all(&self, session: &Session) -> Result<(), SessionEnded> {
        let all = self.fleet.change(&self.id, |agent| {
            let tasks = agent.tasks.iter().filter(|(_, task)| task.state > TaskState::ASSIGNED);
            tasks.map(|(id, task)| (id.clone(), task.state)).collect()
        });
        self.report(session, all).await
    }

    async fn report(
        &self,
        session: &Session,
        states: Vec<(TaskId, TaskState)>,
    ) -> Result<(), SessionEnded> {
        if states.is_empty() {
            return Ok(());
        }
        // A relay tells the leader that a container has joined the ingress network.
        let relay = || wire::PortStatus { relay: self.id.to_string(), ..Default::default() };
        let status = |state: TaskState| TaskStatus {
            state: state.number(),
            port_status: self.cluster.routers.can_route(&self.id).then(relay),
            ..Default::default()
        };
        let updates = states.into_iter().map(|(id, state)| (id, status(state))).collect();
        let (node, session_id) = (self.id.clone(), session.id.clone());
        let update = UpdateTaskStatus { node, session: session_id, updates };
        answer(session.dispatcher.send(update)).await
    }
}

/// Waits for a response of the dispatcher, with the timeout of an agent.
async fn answer<T, E, C>(
    asked: impl Future<Output = Result<Result<T, E>, C>>,
) -> Result<T, SessionEnded> {
    match timeout(RESPONSE_TIMEOUT, asked).await {
        Ok(Ok(Ok(answer))) => Ok(answer),
        Ok(Ok(Err(_)) | Err(_)) | Err(_) => Err(SessionEnded),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "agents of another process, as far as the leader sees"
)]
fn spawn(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(future)
}
