//! Schedules, runs, canaries and autoscaling over production agents and simulated proxies. The
//! command of a task serves as its version, such as `v1`. A task whose version contains `bad`
//! answers requests with errors, and a task whose version contains `crash` exits.

mod application;
mod checks;
mod faults;
mod proxies;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use actors::{
    control::{
        Error,
        logic::{
            runs,
            service::{self, UpdateKind},
            updates,
        },
        validate::ValidService,
    },
    store::Transaction,
};
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Service, Task},
    swarm::{PromoteRequest, StartRunRequest},
    wire::{PortStatus, TaskSpec},
    workload::RolloutPhase,
};
use tokio::time::{Instant, sleep};

use self::checks::Observations;
pub use self::faults::run;
use crate::data::DataWorld;

/// How often processes and proxies advance, and the invariants are checked.
const TICK: Duration = Duration::from_millis(200);

/// How long the task of a job runs by default.
const JOB_TIME: Duration = Duration::from_secs(2);

/// A version with this word answers all requests with errors.
const BAD: &str = "bad";

/// A version with this word fails right after its start.
const CRASH: &str = "crash";

/// The names of all services in the store begin with this prefix of their stack.
const STACK_PREFIX: &str = "a_";

/// A cluster with simulated load. Its methods are the steps of scenarios, and name the services of
/// the stack `a` without that prefix.
pub struct AutomationWorld {
    /// The managers and workers.
    pub world: DataWorld,
    /// The concurrent requests for each service.
    pub loads: BTreeMap<&'static str, f64>,
    /// How long the task of a job runs.
    pub job_time: Duration,
    /// All tasks so far, because a process can outlive its task in the store.
    tasks: BTreeMap<TaskId, Arc<Task>>,
    /// When the process of each task was first seen.
    started: BTreeMap<TaskId, Instant>,
    seen: Observations,
}

/// Returns the version of a task, such as `v1`. Simulated tasks execute nothing, so scenarios use
/// the command to name the version.
fn version(spec: &TaskSpec) -> &str {
    spec.container().and_then(|container| container.args.first()).map_or("", String::as_str)
}

/// Removes the prefix of the stack from the name of a service: scenarios call `a_web` just `web`.
fn short_name(stored_name: &str) -> &str {
    &stored_name[STACK_PREFIX.len()..]
}

impl AutomationWorld {
    /// Starts managers and workers.
    pub async fn new(seed: u64) -> Self {
        let world = DataWorld::new(seed).await;

        // Proxies route to a process only if its node reports a relay for it. Any address will do,
        // because the simulated proxies open no connections.
        for node in world.nodes.values() {
            let ports = PortStatus { http_relay: "192.0.2.1:1".into(), ..Default::default() };
            node.machine.report_ports(ports);
        }

        Self {
            world,
            loads: BTreeMap::new(),
            job_time: JOB_TIME,
            tasks: BTreeMap::new(),
            started: BTreeMap::new(),
            seen: Observations::default(),
        }
    }

    /// Creates or updates a service whose tasks run `version`. `keys` holds further compose keys of
    /// the service, such as `deploy: {replicas: 2}`.
    pub async fn deploy(&mut self, name: &str, version: &str, keys: &str) -> Result<(), String> {
        let file = format!("services: {{{name}: {{image: host, command: [{version}], {keys}}}}}");
        self.world.apply(&file).await
    }

    /// Returns a service from the newest view. Panics if it does not exist.
    pub fn service(&self, name: &str) -> Arc<Service> {
        let stored_name = format!("{STACK_PREFIX}{name}");
        self.world.view().service_named(&stored_name).expect("it was deployed").clone()
    }

    /// Returns the sorted versions of the processes of a service, such as `v0 v0 v1`.
    pub fn running(&self, name: &str) -> String {
        self.versions(name, self.world.nodes.values().flat_map(|node| node.machine.running()))
    }

    /// Returns the sorted versions of the tasks to which the proxy of the first worker sends the
    /// requests for a service.
    pub fn serving(&self, name: &str) -> String {
        let table = self.world.nodes["w1"].proxy.table.borrow();
        let Some(table) = table.as_ref() else { return String::new() };

        let ids = table.services.values().flat_map(|service| service.tasks.keys());
        self.versions(name, ids.map(|id| id.as_str().into()))
    }

    /// Returns the sorted versions, such as `v0 v1`, of the tasks among `ids` that belong to the
    /// service `name`. Names are compared by prefix, so that `web` includes its one-off jobs, such
    /// as `web-run-00000001`.
    fn versions(&self, name: &str, ids: impl Iterator<Item = TaskId>) -> String {
        let tasks = ids
            .filter_map(|id| self.tasks.get(&id))
            .filter(|task| short_name(&task.service_annotations.name).starts_with(name));

        let mut versions = Vec::from_iter(tasks.map(|task| version(&task.spec)));
        versions.sort_unstable();
        versions.join(" ")
    }

    /// Requests a run of a job, or with a `command` a one-off run of a service. `number` becomes
    /// the ID of the request, so the leader takes a second request with that number for a retry.
    pub async fn request(
        &mut self,
        name: &str,
        number: u32,
        command: Option<&str>,
    ) -> Result<(), String> {
        let one_off_id = ServiceId::random(&mut self.world.random);
        let now = self.world.now();
        let command = Vec::from_iter(command.map(str::to_owned));

        self.change_service(name, move |tx, source| {
            let request = StartRunRequest {
                service_id: source.id.to_string(),
                service_version: source.meta.version,
                request_id: format!("{number:08}"),
                command,
                ..Default::default()
            };
            runs::start(tx, one_off_id, &request, now)
        })
        .await
    }

    /// Promotes the canaries of a service, like `service promote`. Without `force`, the leader
    /// refuses while the canaries do not run.
    pub async fn promote(&self, name: &str) -> Result<(), String> {
        let now = self.world.now();
        self.change_service(name, move |tx, stored| {
            let request = PromoteRequest {
                service_id: stored.id.to_string(),
                force: false,
                spec_version: stored.spec_version.unwrap_or_default(),
            };
            updates::promote(tx, &request, now)
        })
        .await
    }

    /// Rolls a service back if its canaries await their promotion. Otherwise does nothing, so that
    /// a simulation can take this step at any random moment.
    pub async fn roll_back(&self, name: &str) -> Result<(), String> {
        let now = self.world.now();
        self.change_service(name, move |tx, stored| {
            if !matches!(stored.rollout_phase(), RolloutPhase::Trial(_)) {
                return Ok(());
            }

            // An update needs a valid spec, even if it is a rollback and restores another one.
            let spec = ValidService::try_from(Some((*stored.spec).clone()))?;
            service::update(
                tx,
                stored.id.as_str(),
                stored.meta.version,
                &spec,
                UpdateKind::Rollback,
                now,
            )
        })
        .await
    }

    /// Runs `change` on the service `name` in one transaction, without retrying. The service is
    /// read within the transaction, so `change` never gets an outdated `meta.version`.
    async fn change_service(
        &self,
        name: &str,
        change: impl FnOnce(&mut Transaction, &Service) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), String> {
        let stored_name = format!("{STACK_PREFIX}{name}");
        let read_and_change = move |tx: &mut Transaction| {
            let service = tx.service_named(&stored_name).expect("it was deployed").clone();
            change(tx, &service)
        };
        self.world.write(read_and_change).await
    }

    /// Lets time pass, and meanwhile plays the processes and the proxies, which do nothing by
    /// themselves. Panics with the name of an invariant that does not hold.
    pub async fn watch(&mut self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            sleep(TICK).await;

            let view = self.world.view();
            self.seen.check_view(&view);
            // Tasks are remembered, because a process can outlive its task in the store.
            for task in view.tasks() {
                self.tasks.entry(task.id.clone()).or_insert_with(|| task.clone());
            }

            self.check_new_processes();
            self.end_processes();
            self.run_proxies();
        }
    }

    /// Checks that no process that has started since the last tick repeats or overlaps a run of its
    /// job. Records the start times, from which `end_processes` tells when a job is done.
    fn check_new_processes(&mut self) {
        let ids = self.world.nodes.values().flat_map(|node| node.machine.running());
        let running: Vec<&Task> =
            ids.filter_map(|id| self.tasks.get(&id)).map(Arc::as_ref).collect();

        for task in &running {
            if let Entry::Vacant(started) = self.started.entry(task.id.clone()) {
                self.seen.check_start(task, running.iter().copied());
                started.insert(Instant::now());
            }
        }
    }

    /// Ends the processes that are due to exit: a crashing version fails at once, and the process
    /// of a job succeeds after `job_time`.
    fn end_processes(&self) {
        for node in self.world.nodes.values() {
            for id in node.machine.running() {
                let Some(task) = self.tasks.get(&id) else { continue };
                let is_job = task.job_iteration.is_some();

                if version(&task.spec).contains(CRASH) {
                    node.machine.exit(&id, 1);
                } else if is_job && self.started[&id].elapsed() >= self.job_time {
                    node.machine.exit(&id, 0);
                }
            }
        }
    }
}
