//! Overlay networks, names and published ports of containers on `swarmd` nodes.

pub(crate) mod clients;
mod faults;
mod features;
pub(crate) mod https;
mod one_machine;
mod passages;
mod project;
mod wildcards;
mod without_manager;

use std::{path::PathBuf, sync::Arc};

use self::clients::{Load, get};
use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::Engine,
    network::{Network, within},
    swarm::{Swarm, persist},
};

const STACK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/routers/app.yml");

/// The number of the machine outside the cluster.
pub(crate) const CLIENT: usize = 3;

/// Three hosts, each with an engine and a node, and a client. The first node is the manager.
pub(crate) struct Hosts {
    pub(crate) nodes: Vec<Daemon>,
    pub(crate) engines: Vec<Engine>,
    pub(crate) network: Arc<Network>,
}

impl Hosts {
    pub(crate) fn start() -> Self {
        Self::without_nodes(Engine::on).with_nodes()
    }

    /// Starts a manager and two workers on the machines.
    pub(crate) fn with_nodes(self) -> Self {
        let swarm = Swarm::on(vec![self.place(0)]);
        let workers = [1, 2].map(|host| swarm.worker(self.place(host)));
        Self { nodes: swarm.managers.into_iter().chain(workers).collect(), ..self }
    }

    /// Starts only the machines and their engines.
    pub(crate) fn without_nodes(start_engine: fn(&Arc<Network>, usize) -> Engine) -> Self {
        let network = Arc::new(Network::of(CLIENT + 1));
        let engines = Vec::from_iter((0..CLIENT).map(|host| start_engine(&network, host)));
        for host in 0..CLIENT {
            network.run(host, "sysctl -w net.ipv4.conf.all.rp_filter=1");
            network.run(host, "iptables -P FORWARD DROP");
            network.run(host, "iptables -A FORWARD -j REJECT");
        }
        Self { nodes: Vec::new(), engines, network }
    }

    /// The settings of the daemon on a host. The manager listens on the address that workers join.
    pub(crate) fn place(&self, host: usize) -> Place {
        let ip = if host == 0 { self.network.host(host) } else { "0.0.0.0".to_owned() };
        Place {
            address: format!("{ip}:4242"),
            network: Some(self.network.file(host)),
            engine: self.engines[host].host(),
            metrics: true,
            ..Place::here(&format!("h{host}"))
        }
    }

    pub(crate) fn manager(&self) -> &Daemon {
        &self.nodes[0]
    }

    /// Requests a page of `web` through a host, from outside.
    fn get(&self, host: usize) -> Result<String, String> {
        within(&self.network.file(CLIENT), || {
            get(&format!("{}:8080", self.network.host(host)), "/")
        })
    }

    /// Waits until a request through each host reaches `db`.
    #[track_caller]
    fn await_answers(&self) {
        for host in 0..CLIENT {
            eventually("an answer of db", || match self.get(host) {
                Ok(answer) if answer.ends_with(" data") => Ok(()),
                other => Err(format!(
                    "{other:?}\n{}",
                    self.manager().swarmctl("stack ps --no-trunc app")
                )),
            });
        }
    }

    /// The running containers of a service: the number of the host, and the name.
    fn containers(&self, service: &str) -> Vec<(usize, String)> {
        let on_host = |(host, engine): (usize, &Engine)| {
            engine.running(service).expect("it answers").into_iter().map(move |name| (host, name))
        };
        self.engines.iter().enumerate().flat_map(on_host).collect()
    }

    /// The network namespace of a container.
    fn namespace(&self, (host, name): &(usize, String)) -> PathBuf {
        format!("/proc/{}/ns/net", self.engines[*host].inspect(name)["State"]["Pid"]).into()
    }

    /// The address of a container in a network.
    fn address(&self, (host, name): &(usize, String), network: &str) -> String {
        let container = self.engines[*host].inspect(name);
        let address = &container["NetworkSettings"]["Networks"][network]["IPAddress"];
        address.as_str().expect("it has joined").to_owned()
    }

    /// The address by which the machines know a container in the ingress network.
    fn ingress_address(&self, (host, name): &(usize, String)) -> String {
        let container = self.engines[*host].inspect(name);
        let address = &container["Config"]["Labels"]["swarm.ingress.addr"];
        address.as_str().expect("it has a port").to_owned()
    }
}

/// Waits until a machine and its engine have no namespace, link, rule, process or network of a node.
#[track_caller]
fn await_clean(network: &Network, host: usize, engine: &Engine) {
    eventually("a machine without leftovers", || {
        let lists = ["ip link", "nft list ruleset", "iptables -S"];
        let lists = lists.map(|line| network.run(host, line)).concat();
        let traces = [": sw4", "swarm0", "swarm_gateway", "ip swarm"];
        let networks = engine.docker("network ls --format {{.Name}}");
        let is_clean = !traces.iter().any(|trace| lists.contains(trace))
            && networks.lines().count() == 3
            && network.routers(host).is_empty()
            && network.resolvers(host).is_empty();
        if is_clean { Ok(()) } else { Err(lists + &networks) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn stack_runs_on_three_hosts_and_survives_faults() {
    let mut hosts = Hosts::start();
    hosts.manager().swarmctl("node update h0 --label-add web=no");
    hosts.manager().swarmctl(&format!("stack deploy -c {STACK} app"));
    hosts.manager().await_replicas("app_web", "2/2");
    hosts.await_answers();
    features::check_all(&hosts);
    no_request_fails(&mut hosts);
    faults::check_all(&mut hosts);

    // A node that leaves removes its part while the stack still runs.
    persist(hosts.manager(), "node rm --force h2");
    hosts.nodes[2].wait();
    await_clean(&hosts.network, 2, &hosts.engines[2]);
    hosts.manager().swarmctl("stack rm app");
    for host in [0, 1] {
        await_clean(&hosts.network, host, &hosts.engines[host]);
    }
}

/// Sends requests to all hosts during a drain, an update, and the death of all daemons.
fn no_request_fails(hosts: &mut Hosts) {
    let targets = (0..CLIENT).map(|host| format!("{}:8080", hosts.network.host(host)));
    let load = Load::start(hosts.network.file(CLIENT), targets.collect());
    let manager = hosts.manager();
    // The host has neither api nor db.
    assert_eq!(hosts.engines[2].running("app_web").map(|names| names.len()), Ok(1));
    manager.swarmctl("node drain h2");
    eventually("a drained node", || match &hosts.engines[2].running("app_web")?[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
    manager.swarmctl("node activate h2");
    let before = hosts.containers("app_web");
    manager.swarmctl("service update app_web --force --update-order start-first --wait");
    eventually("the end of the old containers", || match hosts.containers("app_web") {
        now if now.iter().any(|container| before.contains(container)) => Err(format!("{now:?}")),
        _ => Ok(()),
    });
    let before = hosts.containers("app_web");
    hosts.nodes.iter_mut().for_each(Daemon::kill);
    load.await_more();
    hosts.nodes[0].launch();
    hosts.nodes[1..].iter_mut().for_each(Daemon::spawn);
    // Every node has adopted its routers when it has taken part in a check.
    eventually("three nodes", || {
        match hosts.manager().try_swarmctl("network check app_front")? {
            page if page.starts_with("OK: 3 machines") => Ok(()),
            page => Err(page),
        }
    });
    load.await_more();
    assert_eq!(load.end(), [""; 0]);
    assert_eq!(hosts.containers("app_web"), before);
}
