//! An operator that creates, updates, scales, rolls back, rebalances and removes services and jobs,
//! pauses their updates, and changes the nodes that run the tasks.

mod containers;
mod specs;
mod stacks;
mod volumes;

use std::{ops::Range, sync::Arc, time::Duration};

use actors::{
    control::{
        self,
        logic::{
            node::{self as nodes, ManagerStatuses},
            plan::PlanTime,
            rebalance,
            service::{self as services, UpdateKind},
            updates,
        },
        validate::ValidService,
    },
    environment::Clock,
    store::{self, Store, Transaction},
};
use futures_util::future::join;
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::{self, Node},
    wire::{self, Annotations, ServiceSpec, node_spec::Availability, update_status::UpdateState},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep};

use self::specs::ServiceShape;
use crate::{
    cluster::Cluster,
    identity::EXPIRY,
    machine::{ENTRIES_KEPT, SNAPSHOT_INTERVAL},
    oracle::{ClientResult, Oracle},
    services::update_state,
    worker::WORKER,
    workload::ask,
};

pub use self::specs::{resources, spec};

/// The maximum number of services.
const SERVICES_MAX: usize = 6;

/// The zones of nodes, a label that constraints refer to.
const ZONES: [&str; 2] = ["a", "b"];

/// The drain deadlines in seconds. A drain usually takes about one second.
const DRAIN_SECONDS: Range<i64> = 0..5;

/// The history limits of tasks, by seed. `None` leaves the default.
const HISTORY_LIMITS: [Option<i64>; 7] = [None, None, Some(2), None, Some(1), None, Some(0)];

/// An operator with the services that it has created.
struct ServiceOperator {
    cluster: Cluster,
    oracle: Oracle,
    random: StdRng,
    services: Vec<(String, ServiceShape)>,
    created: usize,
    /// The number of changes, which distinguishes the specs of a service.
    revision: u64,
    /// Whether replicated services mount cluster volumes.
    has_volumes: bool,
}

/// Runs the operator of services and the operator of a stack side by side until `end`.
pub async fn operate(cluster: Cluster, oracle: Oracle, seed: u64, end: Instant) {
    let stacks = stacks::operate(cluster.clone(), oracle.clone(), seed, end);
    join(operate_services(cluster, oracle, seed, end), Box::pin(stacks)).await;
}

/// Admits the workers, and then makes random requests about services and nodes until `end`.
async fn operate_services(cluster: Cluster, oracle: Oracle, seed: u64, end: Instant) {
    let random = StdRng::seed_from_u64(seed ^ 0x0b5e);
    // `created` selects the shape of the next service. Few runs create enough services to reach
    // every shape, so each seed begins with another shape.
    let created = seed as usize % ServiceShape::ALL.len();
    let has_volumes = seed % 3 == 1 && !cluster.routers.are_described();
    let history_limit = HISTORY_LIMITS[seed as usize % HISTORY_LIMITS.len()];
    let mut operator = ServiceOperator {
        cluster,
        oracle,
        random,
        services: Vec::new(),
        created,
        revision: 0,
        has_volumes,
    };

    let mut is_admitted = false;
    while Instant::now() < end {
        let pause = operator.random.random_range(200..2_000);
        sleep(Duration::from_millis(pause)).await;
        let Some((store, _)) = operator.cluster.leader() else { continue };
        // The first leader has not created the cluster yet.
        if store.view().default_cluster().is_none() {
            continue;
        }
        if is_admitted {
            operator.act(&store).await;
        } else {
            is_admitted = admit(&operator.cluster, &operator.oracle, &store, history_limit).await;
        }
    }
}

/// Continues every paused update, so that the tasks of the cluster can converge.
pub async fn resume_updates(cluster: &Cluster, oracle: &Oracle) {
    let Some((store, _)) = cluster.leader().filter(|_| cluster.worker().is_some()) else { return };
    let paused = [UpdateState::Paused, UpdateState::RollbackPaused];
    let view = store.view();
    for service in view.services().filter(|service| paused.contains(&update_state(service))) {
        let name = service.id.to_string();
        let (what, now) = (format!("resume {name}"), now(cluster));
        attempt(cluster, oracle, &store, &what, move |tx: &mut Transaction| {
            updates::resume(tx, &name, now)
        })
        .await;
    }
}

impl ServiceOperator {
    async fn act(&mut self, store: &Store) {
        self.revision += 1;
        let drawn = self.random.random_range(0..23);
        let is_new = drawn < 6 && self.services.len() < SERVICES_MAX;
        if is_new || self.services.is_empty() {
            return self.create(store).await;
        }
        let position = self.random.random_range(0..self.services.len());
        let (name, shape) = self.services[position].clone();
        match drawn {
            0..=8 => {
                let spec = self.draw(shape, &name);
                self.update(store, &name, "update", move |stored| *stored = spec).await;
            }
            9 => {
                let force = |stored: &mut ServiceSpec| {
                    stored.task.get_or_insert_default().force_update += 1;
                };
                self.update(store, &name, "force update of", force).await;
            }
            10..=11 => {
                let to = self.random.random_range(0..=specs::REPLICAS_MAX);
                let scale = move |stored: &mut ServiceSpec| specs::scale(stored, to);
                if self.update(store, &name, "scale", scale).await {
                    self.cluster.counts.count("seen: service scaled");
                }
            }
            12 => self.roll_back(store, &name).await,
            13 => {
                let (id, now) = (name.clone(), now(&self.cluster));
                let pause = move |tx: &mut Transaction| updates::pause(tx, &id, now);
                attempt(&self.cluster, &self.oracle, store, &format!("pause {name}"), pause).await;
            }
            14 => {
                let (id, now) = (name.clone(), now(&self.cluster));
                let resume = move |tx: &mut Transaction| updates::resume(tx, &id, now);
                let what = format!("resume {name}");
                attempt(&self.cluster, &self.oracle, store, &what, resume).await;
            }
            15..=18 => self.change_node(store).await,
            19 => {
                self.services.swap_remove(position);
                self.remove(store, &name).await;
            }
            20 => self.return_to_earlier_spec(store, &name).await,
            _ => self.rebalance(store).await,
        }
    }

    fn draw(&mut self, shape: ServiceShape, name: &str) -> ServiceSpec {
        let mut spec = specs::draw(&mut self.random, shape, name, self.revision);
        if self.has_volumes && [ServiceShape::Replicated, ServiceShape::Zoned].contains(&shape) {
            volumes::mount(&mut spec, self.revision);
        }
        if self.cluster.routers.are_described() {
            containers::draw(&mut self.random, &mut spec);
        }
        spec
    }

    async fn create(&mut self, store: &Store) {
        let shape = ServiceShape::ALL[self.created % ServiceShape::ALL.len()];
        self.created += 1;
        let name = format!("s{}", self.created);
        let spec = self.draw(shape, &name);
        let (id, now) = (name.as_str().into(), now(&self.cluster));
        let create = move |tx: &mut Transaction| {
            containers::create_networks(tx, &spec)?;
            services::create(tx, id, &ValidService::try_from(Some(spec))?, now)
        };
        self.oracle.sent(&name);
        let what = format!("create {name} as {shape:?}");
        let result = write(&self.cluster, &self.oracle, store, &what, create).await;
        self.oracle.finished(&name, result);
        self.services.extend((result == ClientResult::Acknowledged).then_some((name, shape)));
    }

    /// Changes the spec of a service, and returns whether that was acknowledged.
    async fn update(
        &self,
        store: &Store,
        name: &str,
        what: &str,
        change: impl FnOnce(&mut ServiceSpec) + Send + 'static,
    ) -> bool {
        let (id, now) = (name.to_owned(), now(&self.cluster));
        let update = move |tx: &mut Transaction| {
            let stored = services::get(tx, &id)?.clone();
            let mut spec = (*stored.spec).clone();
            change(&mut spec);
            containers::create_networks(tx, &spec)?;
            let valid = ValidService::try_from(Some(spec))?;
            services::update(tx, &id, stored.meta.version, &valid, UpdateKind::Update, now)
        };
        let what = format!("{what} {name}");
        let result = write(&self.cluster, &self.oracle, store, &what, update).await;
        let is_acknowledged = result == ClientResult::Acknowledged;
        if is_acknowledged {
            self.cluster.counts.count("seen: service updated");
        }
        is_acknowledged
    }

    async fn roll_back(&self, store: &Store, name: &str) {
        let (id, now) = (name.to_owned(), now(&self.cluster));
        let roll_back = move |tx: &mut Transaction| {
            let stored = services::get(tx, &id)?.clone();
            let valid = ValidService::try_from(Some((*stored.spec).clone()))?;
            services::update(tx, &id, stored.meta.version, &valid, UpdateKind::Rollback, now)
        };
        let what = format!("roll back {name}");
        attempt(&self.cluster, &self.oracle, store, &what, roll_back).await;
    }

    /// Updates a service to any of the specs that it has had.
    async fn return_to_earlier_spec(&mut self, store: &Store, name: &str) {
        let earlier = updates::earlier_specs(&store.view(), name);
        let earlier = earlier.map_or_else(|_| Vec::new(), |history| history.specs);
        let spec = earlier.choose(&mut self.random).and_then(|earlier| earlier.spec.clone());
        let Some(spec) = spec else { return };
        if self.update(store, name, "return to earlier", move |stored| *stored = spec).await {
            self.cluster.counts.count("seen: earlier spec restored");
        }
    }

    /// Moves tasks of the first service that has too many on a node.
    async fn rebalance(&self, store: &Store) {
        let now = PlanTime { wall: now(&self.cluster), instant: Instant::now().into_std() };
        let view = store.view();
        let planned = self.services.iter().find_map(|(name, _)| {
            let moves = rebalance::plan(&view, name, now).ok()?.moves;
            (!moves.is_empty()).then_some((name, moves))
        });
        let Some((name, moves)) = planned else { return };
        let start = move |tx: &mut Transaction| rebalance::start(tx, &moves);
        let what = format!("rebalance {name}");
        let result = write(&self.cluster, &self.oracle, store, &what, start).await;
        if result == ClientResult::Acknowledged {
            self.cluster.counts.count("seen: service rebalanced");
        }
    }

    async fn remove(&self, store: &Store, name: &str) {
        self.oracle.leaves(name);
        let id = name.to_owned();
        let remove = move |tx: &mut Transaction| services::remove(tx, &id);
        let what = format!("remove {name}");
        let result = write(&self.cluster, &self.oracle, store, &what, remove).await;
        if result == ClientResult::Acknowledged {
            self.cluster.counts.count("seen: service removed");
            self.oracle.left(name);
        }
    }

    /// Drains, pauses or activates a node that runs tasks, and moves it to any zone. Every second
    /// drain has a deadline, and most are paced.
    async fn change_node(&mut self, store: &Store) {
        let mut ids = self.cluster.fleet().ids();
        ids.push(WORKER.into());
        let id = ids.choose(&mut self.random).expect("there is the worker").clone();
        let availabilities =
            [Availability::Active, Availability::Active, Availability::Pause, Availability::Drain];
        let availability = availabilities.choose(&mut self.random).copied().unwrap_or_default();
        let zone = ZONES.choose(&mut self.random).copied().unwrap_or_default();
        // The leader adds its own time.
        let seconds = self.random.random_range(DRAIN_SECONDS);
        let deadline = self.random.random_bool(0.5).then_some(Timestamp { seconds, nanos: 0 });
        let what = format!("change {id} to {availability:?} in zone {zone}");
        let change = move |tx: &mut Transaction| {
            let node = nodes::get(tx, id.as_str())?.clone();
            let mut spec = (*node.spec).clone();
            spec.set_availability(availability);
            spec.drain_deadline = deadline;
            spec.paced_drain = seconds % 4 != 0;
            spec.annotations = Some(labels(zone));
            let version = node.meta.version;
            nodes::update(tx, id.as_str(), version, spec, &ManagerStatuses::new())
        };
        let result = write(&self.cluster, &self.oracle, store, &what, change).await;
        if result == ClientResult::Acknowledged {
            self.cluster.counts.count("seen: node changed");
        }
    }
}

/// The time of the leader's clock.
pub(crate) fn now(cluster: &Cluster) -> Timestamp {
    cluster.leading().map(|leader| leader.borrow().clock().now()).unwrap_or_default()
}

/// Makes a request that the state of the service may not allow.
async fn attempt(
    cluster: &Cluster,
    oracle: &Oracle,
    store: &Store,
    what: &str,
    change: impl FnOnce(&mut Transaction) -> Result<(), control::Error> + Send + 'static,
) {
    let change = |tx: &mut Transaction| match change(tx) {
        Err(control::Error::FailedPrecondition(_)) => Ok(()),
        result => result,
    };
    write(cluster, oracle, store, what, change).await;
}

/// Makes a request as the control service does.
async fn write(
    cluster: &Cluster,
    oracle: &Oracle,
    store: &Store,
    what: &str,
    change: impl FnOnce(&mut Transaction) -> Result<(), control::Error> + Send + 'static,
) -> ClientResult {
    let outcome = store.transact(|tx: &mut Transaction| {
        // All requests are valid, so no other error occurs.
        change(tx).map_err(|error| match error {
            control::Error::Store(error) => error,
            control::Error::InvalidArgument(_)
            | control::Error::NotFound(_)
            | control::Error::AlreadyExists(_)
            | control::Error::FailedPrecondition(_)
            | control::Error::PermissionDenied(_)
            | control::Error::Unimplemented(_)
            | control::Error::Unknown(_)
            | control::Error::Internal(_) => store::Error::NotExist,
        })
    });
    ask(cluster, oracle, what, outcome).await
}

/// Creates the nodes of the worker and of the simplified agents, and the volumes. Snapshots become as
/// frequent as without control loops.
async fn admit(
    cluster: &Cluster,
    oracle: &Oracle,
    store: &Store,
    history_limit: Option<i64>,
) -> bool {
    let (has_identities, agents) = (cluster.has_identities(), cluster.fleet().ids());
    let outcome = store.transact(move |tx: &mut Transaction| {
        if tx.node(&WORKER.into()).is_some() {
            return Ok(());
        }
        let cluster = tx.default_cluster().cloned().ok_or(store::Error::NotExist)?;
        let mut spec = (*cluster.spec).clone();
        let raft = spec.raft.get_or_insert_default();
        raft.snapshot_interval = SNAPSHOT_INTERVAL;
        raft.log_entries_for_slow_followers = ENTRIES_KEPT;
        if let Some(limit) = history_limit {
            spec.orchestration.get_or_insert_default().task_history_retention_limit = limit;
        }
        if has_identities {
            let expiry = prost_types::Duration::try_from(EXPIRY).expect("minutes");
            spec.ca_config.get_or_insert_default().node_cert_expiry = Some(expiry);
        }
        tx.update(objects::Cluster { spec: Arc::new(spec), ..(*cluster).clone() })?;
        volumes::create(tx).expect("the specs are valid");
        tx.create(worker_node(WORKER.into()))?;
        agents.into_iter().try_for_each(|agent| tx.create(worker_node(agent)))
    });
    ask(cluster, oracle, "admit worker", outcome).await == ClientResult::Acknowledged
}

/// The node of an agent that was accepted. Every second one is in the same zone.
pub fn worker_node(id: NodeId) -> Node {
    let is_odd = id.as_str().bytes().next_back().is_some_and(|last| last % 2 == 1);
    Node::from(wire::Node {
        id: id.to_string(),
        spec: Some(wire::NodeSpec {
            annotations: Some(labels(ZONES[usize::from(is_odd)])),
            membership: wire::node_spec::Membership::Accepted.into(),
            ..Default::default()
        }),
        ..Default::default()
    })
}

/// The labels of a node that runs tasks.
fn labels(zone: &str) -> Annotations {
    let labels = [("agent", "yes"), ("zone", zone)];
    let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Annotations { labels: labels.into(), ..Default::default() }
}
