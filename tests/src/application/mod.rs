//! The steps of scenarios about applications: nodes, compose files, scaling and drains. They are
//! methods of [`World`], and panic if the cluster refuses a request.
//!
//! This scenario changes a stack, and takes nodes away from it:
//!
//! ```
//! use std::time::Duration;
//!
//! use protocol::swarm::RolloutOptions;
//! use tests::{application::{NodeProfile, running}, run::simulate, world::World};
//!
//! const SHOP: &str = "services: {web: {image: 'shop:1'}}";
//!
//! simulate(async || {
//!     let mut world = World::with_nodes(&NodeProfile::numbered(5), 1).await;
//!     world.deploy("shop", SHOP).await;
//!     world.rolled_out("shop").await.unwrap();
//!
//!     let options = RolloutOptions { rollback_on_failure: true, ..Default::default() };
//!     world.deploy_with("shop", &SHOP.replace("shop:1", "shop:2"), options).await;
//!     world.rolled_out("shop").await.unwrap();
//!     world.roll_back("shop").await;
//!     world.rolled_out("shop").await.unwrap();
//!
//!     world.update("shop_web", |spec| spec.task.get_or_insert_default().force_update += 1).await;
//!     world.scale("shop_web", 3).await;
//!     world.until_running("shop_web", 3).await;
//!
//!     world.isolate_nodes(&["node-4"]);
//!     world.watch(Duration::from_secs(5)).await;
//!     world.lose_nodes(&["node-5"]);
//!     world.watch(Duration::from_secs(60)).await;
//!     world.restore_nodes().await;
//!     world.until_running("shop_web", 3).await;
//!     assert_eq!(running(&world.view(), "shop_web"), 3);
//!     world.end().await;
//! });
//! ```
//!
#![doc = include_str!("../../../docs/guides/simulator.md")]

mod empty_disks;
mod node_list;
mod nodes;

use std::{collections::BTreeSet, time::Duration};

use actors::{
    control::{
        Error,
        logic::{
            node,
            service::{self, UpdateKind},
        },
        validate::ValidService,
    },
    store::{TransactError, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::{Node, TaskState},
    swarm::{RolloutOptions, Stack, StackRevision, stack_revision::State},
    wire::{NodeDescription, ServiceSpec, node_spec::Availability, node_status},
};
use rollout::object::{mode::scale_spec, node::set_availability};
use tokio::time::Instant;

pub use self::nodes::NodeProfile;
pub(crate) use self::nodes::{listed_nodes, node_ids};
use crate::{
    cluster::Cluster,
    machine::node_id,
    operator::now,
    stacks::{self, Deployment},
    world::{Crash, WAIT_TIMEOUT, World},
};

/// How long a rollout may take.
pub(crate) const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How much virtual time passes between two attempts, or two looks at the cluster.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How many tasks of a service run on nodes that are not down, as far as the managers know.
pub fn running(view: &View, service: &str) -> usize {
    let Some(service) = view.service_named(service) else { return 0 };
    let is_up =
        |id| view.node(id).is_some_and(|node| node.status.state() != node_status::State::Down);

    view.tasks_of_service(&service.id)
        .filter(|task| task.status.state == TaskState::RUNNING && is_up(&task.node_id))
        .count()
}

impl World {
    /// Starts a cluster of these nodes. The managers among them are the members 1, 2 and so on. No
    /// task fails by itself.
    pub async fn with_nodes(nodes: &[NodeProfile], seed: u64) -> Self {
        let managers = nodes.iter().filter(|node| node.is_manager).count();
        let mut world = Self::led_with_loops(managers as u64, seed).await;
        // Simulated agents let some tasks fail at random until the fleet is healed.
        world.cluster.fleet().heal();
        world
            .until_view("the cluster is not created", |view| view.default_cluster().is_some())
            .await;

        for ((profile, id), number) in nodes.iter().zip(node_ids(nodes)).zip(1..) {
            // Each agent gets random numbers of its own.
            let agent_seed = seed ^ (u64::from(number) << 32);
            world.start_agent(&id, profile.description(number), agent_seed);
            world.admit(profile.node(&id)).await;
        }

        let are_all_ready =
            |view: &View| view.nodes().all(|node| node.status.state() == node_status::State::Ready);
        world.until_view("not all nodes are ready", are_all_ready).await;
        world
    }

    /// Starts a simulated agent, and beside it a loop that tells the leader that the node has no
    /// volumes. Tasks with `sticky: require` are not placed without that answer.
    fn start_agent(&self, id: &NodeId, description: NodeDescription, seed: u64) {
        let cluster = &self.cluster;
        let disk = empty_disks::start(cluster.clone(), id.clone());
        let agent = cluster.fleet().start_one(cluster, id.clone(), Some(description), seed);
        cluster.add_background([disk, agent]);
    }

    /// Stores a node, because the dispatcher refuses the agent of an unknown node. A node that is
    /// already stored, as a manager may be, only gets the spec with the scenario's labels and
    /// availability.
    async fn admit(&mut self, node: Node) {
        let admit = move |tx: &mut Transaction| match tx.node(&node.id) {
            Some(stored) => tx.update(Node { spec: node.spec.clone(), ..Node::clone(stored) }),
            None => tx.create(node.clone()),
        };
        self.transact(admit).await;
    }

    /// Lets time pass until the newest view meets a condition. Panics with `failure` if that takes
    /// too long.
    async fn until_view(&mut self, failure: &str, condition: impl Fn(&View) -> bool) {
        let is_met = |cluster: &Cluster| cluster.newest_view().is_some_and(|view| condition(&view));
        self.watch_until(failure, is_met).await;
    }

    /// Repeats a request of the control API until a leader accepts or refuses it.
    pub(crate) async fn request(
        &mut self,
        change: impl FnOnce(&mut Transaction, Timestamp) -> Result<(), Error> + Clone + Send + 'static,
    ) -> Result<(), String> {
        let end = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < end {
            let leader = self.leader().await;
            let change = change.clone();
            let now = now(&self.cluster);

            match self.store(leader).transact(move |tx| change(tx, now)).await {
                // These errors come from raft, as during a change of leader, and are no refusal.
                Err(TransactError::NotWritten(_) | TransactError::OutcomeUnknown) => {
                    self.watch(POLL_INTERVAL).await
                }
                outcome => {
                    self.acknowledged_index = self.view().index();
                    return outcome.map_err(|error| error.to_string());
                }
            }
        }

        Err("no member accepts a write".to_owned())
    }

    /// Deploys the text of a compose file, like `stack deploy --prune`. Returns when the revision
    /// is stored.
    pub async fn deploy(&mut self, stack: &str, compose: &str) {
        self.deploy_with(stack, compose, RolloutOptions::default()).await;
    }

    /// Deploys the text of a compose file with options such as `rollback_on_failure`, and prunes the services that
    /// the file lacks. Returns when the revision is stored, without waiting for its rollout.
    pub async fn deploy_with(&mut self, stack: &str, compose: &str, options: RolloutOptions) {
        let stack = stacks::parse(stack, compose).unwrap_or_else(|error| panic!("{error}"));
        let deployment = Deployment::new(&stack, options);
        self.request(|tx, now| deployment.submit(tx, now))
            .await
            .expect("the deployment is accepted");
    }

    /// Rolls a stack back, like `stack rollback`. Returns when the revision is stored.
    pub async fn roll_back(&mut self, stack: &str) {
        let name = stack.to_owned();
        self.request(|tx, now| stacks::roll_back(tx, name, now))
            .await
            .expect("the rollback is accepted");
    }

    /// Returns the revisions of a stack, newest first, like `stack history`.
    pub fn revisions(&self, stack: &str) -> Vec<StackRevision> {
        self.view().state::<Stack>(stack).unwrap_or_default().revisions
    }

    /// Waits until the newest revision of a stack has completed. The error says why the revision
    /// has not completed.
    pub async fn rolled_out(&mut self, stack: &str) -> Result<(), String> {
        let end = Instant::now() + ROLLOUT_TIMEOUT;
        while Instant::now() < end {
            // After a crash of the leader, the other members may not have applied the newest revision yet.
            if self.view().index() < self.acknowledged_index {
                self.watch(POLL_INTERVAL).await;
                continue;
            }

            let newest =
                self.revisions(stack).into_iter().next().ok_or("the stack has no revision")?;
            match newest.state() {
                State::RollingOut => self.watch(POLL_INTERVAL).await,
                // An adopted revision records what another client has deployed, and has no rollout.
                State::Completed | State::Adopted => return Ok(()),
                State::Failed | State::Superseded => return Err(newest.message),
            }
        }

        Err("the rollout does not end".to_owned())
    }

    /// Changes the spec of a service, like `service update`, without waiting for its tasks.
    pub async fn update(
        &mut self,
        service: &str,
        change: impl FnOnce(&mut ServiceSpec) + Clone + Send + 'static,
    ) {
        let name = service.to_owned();
        let update = move |tx: &mut Transaction, now| {
            let stored =
                tx.service_named(&name).ok_or_else(|| Error::not_found("service", &name))?.clone();

            let mut spec = ServiceSpec::clone(&stored.spec);
            change(&mut spec);
            let valid = ValidService::try_from(Some(spec))?;

            service::update(
                tx,
                stored.id.as_str(),
                stored.meta.version,
                &valid,
                UpdateKind::Update,
                now,
            )
        };

        self.request(update).await.expect("the update is accepted");
    }

    /// Sets the replicas of a service, like `service scale`, without waiting for its tasks.
    pub async fn scale(&mut self, service: &str, replicas: u64) {
        self.update(service, move |spec| scale_spec(spec, replicas).expect("it has replicas"))
            .await;
    }

    /// Waits until exactly this number of tasks of a service run.
    pub async fn until_running(&mut self, service: &str, count: usize) {
        let failure = format!("{service} does not get {count} running tasks");
        self.until_view(&failure, |view| running(view, service) == count).await;
    }

    /// The ID of the node with a hostname.
    pub fn node(&self, hostname: &str) -> NodeId {
        let view = self.view();
        let found = view.nodes().find(|node| {
            node.description.as_ref().is_some_and(|description| description.hostname == hostname)
        });
        found.unwrap_or_else(|| panic!("there is no node {hostname}")).id.clone()
    }

    /// Drains a node, like `node drain`, without waiting for its tasks.
    pub async fn drain(&mut self, hostname: &str) {
        self.set_availability(hostname, Availability::Drain).await;
    }

    /// Activates, pauses or drains a node, without waiting for its tasks.
    pub async fn set_availability(&mut self, hostname: &str, availability: Availability) {
        let id = self.node(hostname);
        let update = move |tx: &mut Transaction, _| {
            let stored = node::get(tx, id.as_str())?;
            let version = stored.meta.version;
            let mut spec = (*stored.spec).clone();
            set_availability(&mut spec, availability);
            let no_manager_statuses = Default::default();
            node::update(tx, id.as_str(), version, spec, &no_manager_statuses)
        };

        self.request(update).await.expect("the node exists");
    }

    /// Cuts each of these nodes off from all other nodes, and ends every earlier partition. The
    /// nodes' tasks keep running. Returns the member numbers of the isolated managers.
    pub fn isolate_nodes(&self, hostnames: &[&str]) -> BTreeSet<u64> {
        let ids = BTreeSet::from_iter(hostnames.iter().map(|name| self.node(name)));
        self.cluster.fleet().silence(&ids);

        let members = self.members();
        let mut isolated = members.clone();
        isolated.retain(|member| ids.contains(&node_id(*member).into()));

        let mut cut = BTreeSet::new();
        for &member in &isolated {
            for &other in &members {
                cut.extend([(member, other), (other, member)]);
            }
        }
        self.cluster.network.set_cut(cut);

        isolated
    }

    /// Cuts the power of these nodes: their tasks fail, their agents fall silent, and their
    /// managers crash.
    pub fn lose_nodes(&self, hostnames: &[&str]) {
        for hostname in hostnames {
            self.cluster.fleet().kill_tasks(&self.node(hostname));
        }

        let managers = self.isolate_nodes(hostnames);
        self.crash(managers, Crash::Power);
    }

    /// Brings back all nodes that are lost or cut off.
    pub async fn restore_nodes(&self) {
        // Isolating no node ends the earlier partition.
        self.isolate_nodes(&[]);
        self.start(self.members()).await;
    }
}
