//! DISP-3 and DISP-11: every agent that can reach the leader has its current assignment set. No node is
//! marked DOWN within its grace period, or when most nodes miss their heartbeats at once. The tasks of a node
//! that is DOWN are replaced. Of each slot, one task runs on the agents that respond; with START_FIRST, the
//! new task of an update or a move runs beside the old one.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actors::store::View;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Task, TaskState},
    wire::node_status::State,
};
use tokio::time::Instant;

use crate::{
    cluster::Cluster,
    fleet::{Agent, Epoch},
    replay::Transition,
    services::{Instance, instance, is_started, is_wanted, others},
    worker::WORKER,
};

/// The shortest silence after which a node may be DOWN: three of the shortest heartbeat periods, minus the
/// rounding of the simulated clock.
const GRACE: Duration = Duration::from_millis(13_400);

/// An agent that was heard at most this long before an outage expires only when all others are late: three of
/// the shortest heartbeat periods, minus one and a half of the longest and the time for a response.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

/// The longest silence after which a node must be DOWN: three of the longest heartbeat periods, a check, and
/// a write.
const LOSS_TIMEOUT: Duration = Duration::from_secs(18);

/// How long it may take under one leader until an agent has its assignment set, and until a task of a node
/// that is DOWN is replaced: a session, and some writes to slow disks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(25);

/// How long the tasks of a node that is DOWN may run beside their replacements: until the node responds again
/// and has stopped them.
const BESIDE_MAX: Duration = Duration::from_secs(65);

/// How often agents are checked: there can be thousands.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What this checker remembers between two checks.
#[derive(Default)]
pub struct Agents {
    looked: Option<Instant>,
    leader: Option<Epoch>,
    /// The nodes that were DOWN, and when this was last seen.
    lost: BTreeMap<NodeId, Instant>,
    /// Since when an agent does not have its assignment set, or its tasks are not replaced.
    unsettled: BTreeMap<NodeId, Instant>,
    /// For each task that an update or a move has created, the tasks that were to go on running beside it.
    /// Those that were created while no transactions could be replayed are missing.
    beside: BTreeMap<TaskId, Vec<TaskId>>,
}

impl Agents {
    /// Records the tasks that an update or a move has created. Whether it may create them beside others is
    /// up to `slots`.
    pub fn follow(&mut self, Transition { after, changes, .. }: &Transition) {
        for (id, change) in &changes.tasks {
            let Some(task) = &change.after else {
                self.beside.remove(id);
                continue;
            };
            if change.before.is_none() && task.update_iteration != 0 {
                let beside = others(after, task).into_iter().filter(|other| is_wanted(other));
                self.beside.insert(id.clone(), beside.map(|other| other.id.clone()).collect());
            }
        }
    }

    /// Checks all agents.
    pub fn check(&mut self, cluster: &Cluster) {
        let (now, fleet) = (Instant::now(), cluster.fleet());
        let Some((store, _)) = cluster.leader() else { return };
        let Some(view) = cluster.newest_view() else { return };
        self.look_for_lost(cluster, &view, now);
        if self.looked.is_some_and(|at| now - at < POLL_INTERVAL) {
            return;
        }
        self.looked = Some(now);
        let leader = cluster.leading().map(|leader| (leader.borrow().id, leader.borrow().leads()));
        let leader = leader.and_then(|(id, term)| Some((id, term?)));
        if leader != self.leader {
            (self.leader, self.unsettled) = (leader, BTreeMap::new());
        }
        let led = store.view();
        for (id, agent) in &*fleet.agents() {
            let is_unsettled = match led.node(id).map(|node| node.status.state()) {
                Some(State::Down) => has_live_tasks(&led, id),
                Some(_) if agent.silent.is_none() => !knows(&led, id, agent),
                Some(_) | None => false,
            };
            self.compare(id, is_unsettled, now);
            cluster.counts.count("check: agents know their tasks");
        }
        self.look_at_slots(cluster, &view, now);
    }

    /// Checks that a node that is DOWN was silent for long enough, and not at the same time as most others.
    fn look_for_lost(&mut self, cluster: &Cluster, view: &View, now: Instant) {
        let (agents, leader) = (cluster.fleet(), cluster.leading());
        let epoch = leader.and_then(|leader| Some((leader.borrow().id, leader.borrow().leads()?)));
        let mass = epoch.and_then(|epoch| MassOutage::of(&agents.agents(), epoch));
        if mass.as_ref().is_some_and(|mass| now - mass.since > LOSS_TIMEOUT) {
            cluster.counts.count("check: mass silence is doubted");
        }
        let mut lost = BTreeMap::new();
        for node in view.nodes().filter(|node| node.status.state() == State::Down) {
            lost.insert(node.id.clone(), now);
            let Some(agent) = agents.agents().get(&node.id).cloned() else { continue };
            let is_new = self.lost.get(&node.id).is_none_or(|at| now - *at > POLL_INTERVAL);
            if !is_new {
                continue;
            }
            grace_is_over(&node.id, agent.last_response.map(|at| now - at));
            let is_held = mass.as_ref().is_some_and(|mass| mass.has_hit(&agent));
            assert!(!is_held, "agents: {} is given up, and most fell silent with it", node.id);
            cluster.counts.count("check: nodes have their grace");
        }
        self.lost.append(&mut lost);
    }

    fn compare(&mut self, node: &NodeId, is_unsettled: bool, now: Instant) {
        if !is_unsettled {
            self.unsettled.remove(node);
            return;
        }
        let since = *self.unsettled.entry(node.clone()).or_insert(now);
        assert!(
            now - since < SETTLE_TIMEOUT,
            "agents: {node} does not know its tasks, or is lost and keeps them"
        );
    }

    /// Checks the tasks that run on nodes which respond.
    fn look_at_slots(&self, cluster: &Cluster, view: &View, now: Instant) {
        let recent = |at: Option<Instant>| at.is_some_and(|at| now - at < BESIDE_MAX);
        let fleet = cluster.fleet();
        let is_spared = |node: &NodeId| {
            let agents = fleet.agents();
            let agent = agents.get(node);
            let is_silent =
                agent.is_some_and(|agent| agent.silent.is_some() || recent(agent.was_silent));
            is_silent || recent(self.lost.get(node).copied())
        };
        let mut slots: BTreeMap<Instance, Vec<&Arc<Task>>> = BTreeMap::new();
        for (task, node) in running(cluster) {
            let Some(task) = view.task(&task).filter(|_| !is_spared(&node)) else { continue };
            if view.service(&task.service_id).is_none() {
                continue;
            }
            // A slot that was removed by scaling down can be used again at once: scaling up does not wait
            // until the old task is removed. Nor does anything wait for a task that was rejected because its
            // node may no longer run it.
            if task.desired_state >= TaskState::REMOVE || task.status.state > TaskState::RUNNING {
                continue;
            }
            slots.entry(instance(view, task)).or_default().push(task);
        }
        for (slot, tasks) in &slots {
            self.check_slot(slot, tasks);
            cluster.counts.count("check: one process per slot");
        }
    }

    /// Checks that of a slot, one task runs, or two if the newest was created beside the other one.
    fn check_slot(&self, (service, slot, node): &Instance, tasks: &[&Arc<Task>]) {
        let newest = tasks.iter().max_by_key(|task| task.created_index);
        let is_beside = newest.filter(|task| task.update_iteration != 0).is_some_and(|newest| {
            let beside = self.beside.get(&newest.id);
            beside.is_none_or(|beside| tasks.iter().any(|task| beside.contains(&task.id)))
        });
        let ids: Vec<_> = tasks.iter().map(|task| &task.id).collect();
        assert!(
            ids.len() <= 1 + usize::from(is_beside),
            "agents: {ids:?} run at once in slot {slot} of {service} {node}"
        );
    }
}

/// All running tasks, with their nodes.
pub fn running(cluster: &Cluster) -> Vec<(TaskId, NodeId)> {
    let worker = cluster.worker().map(|worker| worker.running()).unwrap_or_default();
    let mut running = cluster.fleet().running();
    running.extend(worker.into_iter().map(|task| (task, WORKER.into())));
    running
}

fn grace_is_over(node: &NodeId, silent: Option<Duration>) {
    let is_over = silent.is_none_or(|silent| silent >= GRACE);
    assert!(is_over, "agents: {node} is given up {silent:?} after it was heard");
}

/// Whether a node has tasks that should run. One that waits for its start is replaced after that.
fn has_live_tasks(view: &View, node: &NodeId) -> bool {
    let mut tasks = view.tasks_on_node(node);
    tasks.any(|task| is_started(task) && task.status.state <= TaskState::RUNNING)
}

/// Whether an agent has a session and exactly its assignment set.
fn knows(view: &View, id: &NodeId, agent: &Agent) -> bool {
    let assigned = view.tasks_on_node(id).filter(|task| task.status.state >= TaskState::ASSIGNED);
    let wanted: BTreeMap<_, _> = assigned
        .filter(|task| !is_withdrawn(view, task))
        .map(|task| (task.id.clone(), task.desired_state))
        .collect();
    let known = agent.tasks.iter().map(|(id, task)| (id.clone(), task.desired));
    agent.session.is_some() && known.eq(wanted)
}

/// Whether a task has ended with its service, and only waits for the reaper.
fn is_withdrawn(view: &View, task: &Task) -> bool {
    task.status.state > TaskState::RUNNING
        && task.desired_state == TaskState::REMOVE
        && view.service(&task.service_id).is_none()
}

/// An outage of agents that is large enough for the leader to suspect a partition.
struct MassOutage {
    since: Instant,
}

impl MassOutage {
    /// The current outage of these agents under a leader, if it is that large.
    fn of(agents: &BTreeMap<NodeId, Agent>, epoch: Epoch) -> Option<Self> {
        let since = agents.values().filter_map(|agent| agent.silent).min()?;
        let outage = Self { since };
        // An agent that still responds in an older session shows that the dispatcher has not restarted.
        let before = |agent: &&Agent| {
            agent.session.is_some_and(|(of, began)| of == epoch && began + POLL_INTERVAL < since)
                && outage.was_heard(agent)
        };
        let is_silent = |agent: &&Agent| agent.silent == Some(since);
        // The leader counts these as silent or has forgotten them, so they do not make the outage smaller.
        let unheard = agents.values().filter(is_silent).filter(|agent| !outage.was_heard(agent));
        let all = agents.len() - unheard.count();
        let spoke = agents.values().filter(before);
        let (hit, spoke) = (spoke.clone().filter(is_silent).count(), spoke.count());
        // The real agent is not among these.
        let is_mass = hit >= 3 && 2 * hit > all + 1 && spoke > hit;
        is_mass.then_some(outage)
    }

    fn has_hit(&self, agent: &Agent) -> bool {
        agent.silent == Some(self.since) && self.was_heard(agent)
    }

    /// Whether the leader heard an agent until the outage. An agent whose earlier silence has just ended may
    /// have sent nothing since; for the leader, that silence goes on.
    fn was_heard(&self, agent: &Agent) -> bool {
        agent.last_response.is_some_and(|at| at + HEARD_WITHIN >= self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fleet::agent_id,
        replay::testing::{task, view, write},
    };

    /// Runs the new task of an update and the old one at once. The desired state of the old task is the one
    /// that it got when the new one was created.
    fn run_both(old: TaskState) {
        let running = TaskState::RUNNING;
        let store = view([task("a", 1, running, running)]);
        let new = Task { update_iteration: 1, ..task("b", 1, TaskState::READY, TaskState::NEW) };
        let created = write(&store, [task("a", 1, old, running), new]);
        let mut agents = Agents::default();
        agents.follow(&created);
        let tasks: Vec<_> = created.after.tasks().collect();
        agents.check_slot(&instance(&created.after, tasks[0]), &tasks);
    }

    #[test]
    fn new_task_may_run_beside_one_that_goes_on() {
        run_both(TaskState::RUNNING);
    }

    #[test]
    #[should_panic(expected = "run at once in slot 1 of s")]
    fn new_task_beside_one_that_had_to_stop_first_is_found() {
        run_both(TaskState::SHUTDOWN);
    }

    #[test]
    #[should_panic(expected = "agents: n is given up Some(5s) after it was heard")]
    fn node_down_within_its_grace_period_is_found() {
        grace_is_over(&"n".into(), None);
        grace_is_over(&"n".into(), Some(GRACE));
        grace_is_over(&"n".into(), Some(Duration::from_secs(5)));
    }

    #[test]
    #[should_panic(expected = "agents: n does not know its tasks")]
    fn agent_without_its_assignment_set_is_found() {
        let (mut agents, now) = (Agents::default(), Instant::now());
        agents.compare(&"n".into(), true, now);
        agents.compare(&"n".into(), true, now + SETTLE_TIMEOUT / 2);
        agents.compare(&"n".into(), true, now + SETTLE_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn four_silent_agents_of_five_are_a_mass_outage() {
        let began = Instant::now();
        let since = began + Duration::from_secs(9);
        let agents = |silent: u64| -> BTreeMap<_, _> {
            let agent = |number| Agent {
                silent: (number <= silent).then_some(since),
                session: Some(((1, 2), began)),
                last_response: Some(since - Duration::from_secs(5)),
                ..Agent::default()
            };
            (1..=5).map(|number| (agent_id(number), agent(number))).collect()
        };
        assert!(MassOutage::of(&agents(3), (1, 2)).is_none());
        assert!(MassOutage::of(&agents(4), (1, 2)).is_some());
        assert!(MassOutage::of(&agents(4), (1, 3)).is_none(), "it is another leader");
        assert!(MassOutage::of(&agents(5), (1, 2)).is_none(), "nobody shows that it is the same");

        let mut agents = agents(4);
        let earlier = Some(since - Duration::from_millis(5_900));
        agents.get_mut(&agent_id(1)).expect("it exists").last_response = earlier;
        let outage = MassOutage::of(&agents, (1, 2)).expect("three of the other four are silent");
        assert!(!outage.has_hit(&agents[&agent_id(1)]), "it may expire before the others are late");
        assert!(outage.has_hit(&agents[&agent_id(2)]));
        agents.get_mut(&agent_id(2)).expect("it exists").last_response = earlier;
        assert!(MassOutage::of(&agents, (1, 2)).is_none(), "only two fell silent together");
    }
}
