//! The updater on a paused clock, beside the restart supervisor. The tests write what nodes would
//! report.

mod changes;
mod drains;
mod failures;
mod instances;
mod moves;
mod pulls;
mod settings;
mod size;
mod stable;
mod steps;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_placement::{allocator::Allocator, scheduler::Scheduler};
use actors_runtime::{
    environment::{Environment, testing::environment},
    supervision::{Address, Tree},
};
use actors_state::reconciler::ControlLoop;
use actors_state::store::{Store, Transaction, View, testing};
use prost_types::{Duration as Stored, Timestamp};
use protocol::{
    objects::{Service, Task, TaskState, TaskStatus, unix_nanos},
    wire::{TaskSpec, UpdateConfig, restart_policy::RestartCondition},
};
use tokio::time::sleep;

use super::Updater;
use crate::orchestrator::{
    restart::RestartSupervisor,
    task::is_wanted,
    testing::{at, commit, served, service, spec, state},
};

/// The state that a task reaches when its node starts it.
type Fate = fn(&Task) -> &'static str;

const RUNS: Fate = |_| "running";

/// Only tasks with a node can start; for tests with a scheduler.
const RUNS_IF_PLACED: Fate = |task| if task.node_id.is_empty() { "new" } else { "running" };

/// The first settings of most tests: one task after the other.
fn one_by_one() -> UpdateConfig {
    UpdateConfig { parallelism: 1, ..UpdateConfig::default() }
}

fn seconds(seconds: i64) -> Stored {
    Stored { seconds, nanos: 0 }
}

/// The service `s` after an update, with the same settings for a rollback. Its previous spec is
/// that of the outdated tasks.
fn updated(config: UpdateConfig, task: &TaskSpec) -> Service {
    let mut service = service(9, task);
    let mut wish = service.spec.as_ref().clone();
    (wish.update, wish.rollback) = (Some(config), Some(config));
    let mut previous = wish.clone();
    previous.task.as_mut().expect("a task").force_update = 1;
    service.previous_spec = Some(previous.into());
    service.previous_spec_version = Some(6);
    service.spec = wish.into();
    service.update_iteration = 3;
    service
}

/// A cluster with the service `s`, whose tasks are older than the test.
struct Cluster {
    store: Store,
    environment: Environment,
}

impl Cluster {
    /// Starts everything but the updater.
    async fn start(tree: &Tree, service: &Service, tasks: &str) -> Self {
        Self::start_slow(tree, service, tasks, Duration::ZERO).await
    }

    /// The same with commits that take `commits_after`.
    async fn start_slow(
        tree: &Tree,
        service: &Service,
        tasks: &str,
        commits_after: Duration,
    ) -> Self {
        let view = commit(&served(service, tasks), 0, |tx| {
            let tasks: Vec<_> = tx.tasks().cloned().collect();
            for (number, task) in (0..).zip(tasks) {
                let mut task = Task::clone(&task);
                task.meta.created_at = Some(at(number - 10_000));
                tx.update(task).unwrap();
            }
        });
        let environment = environment();
        let store = testing::start_in(environment.clone(), tree, view, commits_after);
        testing::wait_for_leader(&store).await;
        ControlLoop::start(tree, &store, &environment, RestartSupervisor::new);
        Self { store, environment }
    }

    /// Starts an updater.
    fn lead(&self, tree: &Tree, environment: Environment) -> Address<ControlLoop<Updater>> {
        ControlLoop::start(tree, &self.store, &environment, Updater::new)
    }

    /// Starts the allocator and the scheduler, which assign new tasks to nodes.
    fn schedule(&self, tree: &Tree) {
        let parts = (self.store.clone(), self.environment.clone());
        tree.child_with_address("allocator", move |incarnation, own| {
            Allocator::new(parts.0.clone(), parts.1.clone(), incarnation, own)
        });
        let parts = (self.store.clone(), self.environment.clone());
        tree.child_with_address("scheduler", move |incarnation, own| {
            Scheduler::new(parts.0.clone(), parts.1.clone(), incarnation, own)
        });
    }

    async fn write(&self, write: impl FnOnce(&mut Transaction) + Send + 'static) {
        let written = self.store.transact(|tx| {
            write(tx);
            Ok::<_, ()>(())
        });
        written.await.unwrap();
    }

    /// Changes the service.
    async fn change(&self, change: impl FnOnce(&mut Service) + Send + 'static) {
        self.write(|tx| {
            let mut service = Service::clone(tx.service(&"s".into()).unwrap());
            change(&mut service);
            tx.update(service).unwrap();
        })
        .await;
    }

    /// Changes the task that the updater has created in a slot, and reports its state.
    async fn report(
        &self,
        slot: u64,
        reached: TaskState,
        change: impl FnOnce(&mut Task) + Send + 'static,
    ) {
        let now = self.environment.clock.now();
        self.write(move |tx| {
            let new = tx.tasks().find(|task| task.update_iteration != 0 && task.slot == slot);
            let mut task = Task::clone(new.unwrap());
            change(&mut task);
            report(tx, &task, now, reached);
        })
        .await;
    }

    /// Lets the nodes act every tenth of a second. Returns the lowest number of running tasks.
    async fn act(&self, seconds: u64, fate: Fate) -> usize {
        let mut lowest = usize::MAX;
        for _ in 0..seconds * 10 {
            let now = self.environment.clock.now();
            self.write(move |tx| act(tx, now, fate)).await;
            lowest = lowest.min(running(&self.store.view()));
            sleep(Duration::from_millis(100)).await;
        }
        lowest
    }

    /// The seconds in which the updater has created tasks, each with the slots or nodes.
    fn timeline(&self) -> String {
        let mut created = BTreeMap::<_, BTreeSet<_>>::new();
        for task in self.store.view().tasks().filter(|task| task.update_iteration != 0) {
            let second = task.meta.created_at.unwrap().seconds - at(0).seconds;
            let place = match task.slot {
                0 => task.node_id.to_string(),
                slot => slot.to_string(),
            };
            created.entry(second).or_default().insert(place);
        }
        let seconds = created.into_iter().map(|(second, places)| {
            let places: Vec<_> = places.into_iter().collect();
            format!("{second}: {}", places.join(" "))
        });
        seconds.collect::<Vec<_>>().join(", ")
    }

    /// The state and the message of the update, with slots instead of task IDs.
    fn status(&self) -> String {
        let view = self.store.view();
        let Some(status) = &view.service(&"s".into()).unwrap().update_status else {
            return "none".to_owned();
        };
        let words = status.message.split(' ').map(|word| match view.task(&word.into()) {
            Some(task) => task.slot.to_string(),
            None => word.to_owned(),
        });
        format!("{:?}: {}", status.state(), words.collect::<Vec<_>>().join(" "))
    }
}

/// Stops the tasks that should stop, and starts those that should run.
fn act(tx: &mut Transaction, now: Timestamp, fate: Fate) {
    let tasks: Vec<_> = tx.tasks().cloned().collect();
    for task in tasks.iter().filter(|task| task.status.state <= TaskState::RUNNING) {
        let reached = if !is_wanted(task) {
            TaskState::SHUTDOWN
        } else if task.desired_state == TaskState::RUNNING {
            state(fate(task))
        } else {
            continue;
        };
        if reached > task.status.state {
            report(tx, task, now, reached);
        }
    }
}

/// Writes a status as the dispatcher does. A task without a node gets `n1`.
fn report(tx: &mut Transaction, task: &Task, now: Timestamp, reached: TaskState) {
    let mut task = task.clone();
    if task.node_id.is_empty() {
        task.node_id = "n1".into();
    }
    if reached == TaskState::RUNNING {
        task.running_since = unix_nanos(&now);
    }
    task.status = TaskStatus { state: reached, applied_at: Some(now), ..task.status };
    tx.update(task).unwrap();
}

fn running(view: &View) -> usize {
    view.tasks().filter(|task| task.status.state == TaskState::RUNNING).count()
}

/// A task spec whose tasks are always replaced when they end.
fn restarted() -> TaskSpec {
    spec(RestartCondition::Any, 0)
}
