//! A simulation in which the containers of a Compose project crash, and their machines reboot, with and without
//! managers. It checks LAST-1 to LAST-4.

use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};

use actors::{
    agent::traits::{NetworkChannels, WantedNetworks},
    control::{logic::network, validate::ValidNetwork},
    store::View,
};
use protocol::{
    facts::labels::COMPOSE_LABEL,
    objects::TaskState,
    overlay::DataPath,
    wire::{Annotations, NetworkSpec},
};
use rand::{RngExt, seq::IndexedRandom};
use tokio::sync::watch;

use super::{DataWorld, NODES, description};
use crate::run::simulate;

const STEPS: u32 = 30;

/// The pauses after a step. The longest lets a silent node go down.
const PAUSE_SECONDS: [u64; 5] = [0, 1, 2, 8, 40];

/// How long a child outlives the main process of its container.
const SURVIVOR_TIME: Duration = Duration::from_secs(2);

/// The ID and name of the stack's network.
const NETWORK: &str = "a_default";

/// Returns a project in which `db` and `peer` have lasting addresses. Unlike `db`, `peer` can leave a lost node.
fn project(version: u32) -> String {
    let common = format!(
        "image: app, command: [v{version}], deploy: {{labels: {{{COMPOSE_LABEL}: 'true'}}}}"
    );
    format!(
        "volumes: {{data: }}\nservices:
  db: {{{common}, volumes: ['data:/d'], x-swarm: {{sticky: require}}}}
  peer: {{{common}, x-swarm: {{group: peers}}}}
  one: {{{common}, x-swarm: {{singleton: true}}}}"
    )
}

/// Takes the random steps of a seed. Panics if an invariant does not hold, or a service does not return.
pub(crate) fn run(seed: u64) {
    simulate(async || {
        let mut world = DataWorld::new(seed).await;
        world.add_network().await;
        world.expect_one_writer("a_data");
        world.track_rows("a_data");
        world.apply(&project(0)).await.expect("no fault has begun");
        world.watch(10).await;

        for step in 1..STEPS {
            world.disturb_containers(&project(step)).await;
            let seconds = *PAUSE_SECONDS.choose(&mut world.random).expect("there are pauses");
            world.watch(seconds).await;
        }

        world.heal().await;
        world.watch(120).await;
        for slot in ["a_db.1", "a_peer.1", "a_one.1"] {
            let hosts = world.hosts(slot);
            assert!(NODES.contains(&hosts.as_str()), "convergence: {slot} runs on {hosts:?}");
        }
    });
}

impl DataWorld {
    /// Creates the default network of the stack, and lets all workers carry it.
    pub async fn add_network(&mut self) {
        for (id, number) in NODES.into_iter().zip(1..) {
            let path =
                DataPath { address: Ipv4Addr::new(192, 0, 2, number), mtu: 1500, obstacle: None };
            let mut described = description(id);
            described.engine.get_or_insert_default().labels.extend(path.labels());

            let node = self.nodes.get_mut(id).expect("a worker");
            node.machine.describe_as(described);
            node.networks = Some(NetworkChannels {
                wanted: watch::Sender::default(),
                report: self.network_reports.subscribe(),
                has_leader: watch::Sender::default(),
            });
            self.kill(id);
            self.start(id);
        }

        let annotations = Some(Annotations { name: NETWORK.to_owned(), ..Default::default() });
        let spec = NetworkSpec { annotations, ..Default::default() };
        let created = self
            .write(|tx| network::create(tx, &NETWORK.into(), ValidNetwork::try_from(Some(spec))?));
        created.await.expect("no fault has begun");
        self.watch(5).await;
    }

    /// Cuts the power of all managers.
    pub fn stop_managers(&self) {
        for manager in self.cluster.numbers() {
            self.cut_power(manager);
        }
    }

    async fn disturb_containers(&mut self, next_project: &str) {
        let node = *NODES.choose(&mut self.random).expect("there are workers");
        match self.random.random_range(0..10) {
            0..=1 => self.crash_with_survivors(node),
            2..=3 => {
                self.crash_with_survivors(node);
                _ = self.apply(next_project).await;
            }
            4 => self.kill(node),
            5 => self.stop_managers(),
            6 => self.reboot_without_managers(node).await,
            _ => self.heal().await,
        }
    }

    fn crash_with_survivors(&self, node: &str) {
        let machine = &self.nodes[node].machine;
        for task in machine.running() {
            machine.crash_with_survivor(&task, SURVIVOR_TIME);
        }
    }

    /// Keeps a machine off until its tasks are replaced. It returns while no manager can tell it so.
    async fn reboot_without_managers(&mut self, node: &str) {
        self.kill(node);
        self.crash_tasks(node);
        self.watch(40).await;

        self.stop_managers();
        self.start(node);
        self.watch(5).await;
    }

    pub(super) fn check_restarts(&mut self, view: &View) {
        for restart in self.nodes.values().flat_map(|node| node.machine.take_restarts()) {
            let task = &restart.task;
            let was_replaced = restart.follows_reboot && self.replaced_while_off.contains(task);

            assert!(!restart.was_told_to_stop, "LAST-1: {task} starts after the order to stop");
            assert!(
                !restart.had_survivor,
                "LAST-2: {task} starts beside a process of its last run"
            );
            assert!(!was_replaced, "LAST-4: {task} returns beside its successor");
        }

        for (id, _) in self.nodes.iter().filter(|(_, node)| node.agent.is_none()) {
            let replaced = view
                .tasks_on_node(&(*id).into())
                .filter(|task| task.desired_state > TaskState::RUNNING);
            self.replaced_while_off.extend(replaced.map(|task| task.id.clone()));
        }
    }

    pub(super) fn check_addresses(&self) {
        for channels in self.nodes.values().flat_map(|node| &node.networks) {
            let WantedNetworks::Known(received) = &*channels.wanted.borrow() else { continue };

            let mut addresses = BTreeSet::new();
            for (task, endpoint) in
                received.networks.values().flat_map(|network| &network.endpoints)
            {
                assert!(
                    addresses.insert(endpoint.address),
                    "LAST-3: {task} has the address of another task"
                );
            }
        }
    }
}
