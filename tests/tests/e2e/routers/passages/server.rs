//! One server with the project of `shop.yml`, and a client outside the cluster.

use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    path::PathBuf,
    process::Command,
    sync::Arc,
    time::Duration,
};

use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::Engine,
    network::{Network, within},
    released::Version,
    routers::clients::{ANSWER_TIMEOUT, connect, get, is_reachable},
};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/routers/passages/shop.yml");

/// The numbers of the machines.
pub(super) const SERVER: usize = 0;
pub(super) const CLIENT: usize = 1;

/// Long enough for a connection on a busy machine, because a lost one is a result too.
const REACH_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Server {
    pub(super) manager: Daemon,
    pub(super) engine: Engine,
    pub(super) network: Arc<Network>,
    pub(super) version: Version,
}

impl Server {
    /// Starts a server, and deploys the project.
    pub(super) fn start(version: Version) -> Self {
        let server = Self::start_empty(version);
        server.compose("up -d --wait --resolve-image never");
        server
    }

    /// Starts a server whose firewall forwards nothing.
    pub(super) fn start_empty(version: Version) -> Self {
        let network = Arc::new(Network::of(2));
        let engine = Engine::on(&network, SERVER);
        network.run(SERVER, "sysctl -w net.ipv4.conf.all.rp_filter=1");
        network.run(SERVER, "iptables -P FORWARD DROP");

        let place = Place {
            address: format!("{}:4242", network.host(SERVER)),
            network: Some(engine.network()),
            engine: engine.host(),
            ..Place::here("h0")
        };
        let mut manager = Daemon::at(place);
        manager.install(&version.program("swarmd"));
        manager.launch();

        Self { manager, engine, network, version }
    }

    /// Runs a command of the project, and returns its standard output.
    #[track_caller]
    pub(super) fn compose(&self, line: &str) -> String {
        let mut command = Command::new(self.version.program("swarmctl"));
        command.args(line.split(' '));
        command.env("COMPOSE_FILE", FILE).env("SWARM_SOCKET", self.manager.socket());
        let output = within(&self.engine.network(), || command.output()).expect("it starts");

        assert!(output.status.success(), "{line}: {output:?}\n{}", self.manager.log());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns the ID of the running container of a service.
    #[track_caller]
    pub(super) fn container(&self, service: &str) -> String {
        let line = format!("ps -q --filter label=com.docker.swarm.service.name=shop_{service}");
        eventually("a container", || {
            self.engine.try_docker(&line)?.lines().next().map(str::to_owned).ok_or_else(String::new)
        })
    }

    #[track_caller]
    pub(super) fn shell(&self, service: &str, script: &str) -> String {
        self.engine.shell(&self.container(service), script)
    }

    pub(super) fn namespace(&self, service: &str) -> PathBuf {
        let container = self.engine.inspect(&self.container(service));
        format!("/proc/{}/ns/net", container["State"]["Pid"]).into()
    }

    /// Returns the address of a service's container in its overlay network.
    pub(super) fn address(&self, service: &str) -> String {
        self.shell(service, "busybox hostname -i")
    }

    /// Returns the IPv4 addresses that a program in a container finds, in order, except that of loopback.
    pub(super) fn listed_addresses(&self, service: &str) -> Vec<String> {
        let listed = self.shell(service, "busybox ip -o -4 address");
        let addresses =
            listed.lines().filter_map(|line| line.split_whitespace().nth(3)?.split_once('/'));
        addresses
            .map(|(address, _)| address.to_owned())
            .filter(|address| address != "127.0.0.1")
            .collect()
    }

    /// Returns the source address of the default route of a container.
    pub(super) fn routed_address(&self, service: &str) -> String {
        within(&self.namespace(service), || {
            let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
            socket.connect("198.51.100.1:9").expect("a default route");
            socket.local_addr().expect("it is bound").ip().to_string()
        })
    }

    /// Waits until a published port tells the client its own address.
    #[track_caller]
    pub(super) fn await_port(&self, port: u16) {
        let address = format!("{}:{port}", self.network.host(SERVER));
        let answer = eventually("an answer", || {
            within(&self.network.file(CLIENT), || {
                if is_reachable(&address) { get(&address, "/") } else { Err(self.manager.log()) }
            })
        });
        assert!(answer.contains(&self.network.host(CLIENT)), "port {port} has seen {answer}");
    }

    /// Opens a port on a machine, and connects to it at `host` from a container. Returns the address that the machine sees.
    pub(super) fn source_seen(
        &self,
        service: &str,
        machine: usize,
        host: &str,
    ) -> Option<Ipv4Addr> {
        let listener = within(&self.network.file(machine), || TcpListener::bind("0.0.0.0:0"));
        let listener = listener.expect("a free port");
        let address = format!("{host}:{}", listener.local_addr().expect("it is bound").port());

        let reaches = within(&self.namespace(service), || connect(&address, REACH_TIMEOUT).is_ok());
        reaches.then(|| {
            let (_, client) = listener.accept().expect("it has connected");
            client.ip().to_string().parse().expect("an IPv4 address")
        })
    }

    pub(super) fn reaches_outside(&self, service: &str) -> bool {
        self.source_seen(service, CLIENT, &self.network.host(CLIENT)).is_some()
    }

    /// Sends a datagram from the client to a published port, and back from port 5000 of a container.
    #[track_caller]
    pub(super) fn exchange_datagrams(&self, service: &str, port: u16) {
        let bind = |namespace: PathBuf, address| {
            let socket = within(&namespace, || UdpSocket::bind(address)).expect("a free port");
            socket.set_read_timeout(Some(ANSWER_TIMEOUT)).expect("a timeout");
            socket
        };
        let task = bind(self.namespace(service), "0.0.0.0:5000");
        let client = bind(self.network.file(CLIENT), "0.0.0.0:0");

        client.connect((self.network.host(SERVER), port)).expect("a route");
        client.send(b"?").expect("it is sent");
        let (_, sender) = task.recv_from(&mut [0]).expect("the request");
        assert_eq!(sender.ip().to_string(), self.network.host(CLIENT));

        task.send_to(b"!", sender).expect("a route");
        client.recv(&mut [0]).expect("the reply");
    }
}
