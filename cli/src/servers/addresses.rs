//! Chooses the address at which the other nodes reach each new server, by testing the ports between them.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use protocol::random::os_random;
use protocol::{id::Id, public_address::is_public};
use swarm_client::{
    Error,
    error::reason,
    ssh::{RunningScript, describe_failure},
};
use tokio::{io::AsyncBufReadExt, process::Child, time::timeout};

use super::{
    on_server::{LISTENING, Port},
    server::{Server, on_all},
};

/// The TCP port of managers.
pub(super) const MANAGER_PORT: u16 = 4242;

/// The beginnings of the names of interfaces that lead only to containers or virtual machines.
const LOCAL_INTERFACES: [&str; 6] = ["docker", "br-", "veth", "swarm", "virbr", "lxdbr"];

/// How many addresses of one server are tried.
const CANDIDATES_MAX: usize = 8;

const LISTENER_TIMEOUT: Duration = Duration::from_secs(120);

/// The UDP ports that nodes need.
#[derive(Clone, Copy)]
pub(super) struct TunnelPorts {
    pub(super) data_path: u16,
    pub(super) encryption: Encryption,
}

/// Whether overlay networks are encrypted, and so use the port after the data path port.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    On,
    Off,
    /// Off in an existing cluster whose admins have not decided.
    Unset,
    OnPublicAddresses,
}

impl Encryption {
    pub(super) fn applies_to(self, addresses: &[Ipv4Addr]) -> bool {
        match self {
            Self::On => true,
            Self::Off | Self::Unset => false,
            Self::OnPublicAddresses => addresses.iter().any(|address| is_public(*address)),
        }
    }

    /// Returns the setting `encrypt-networks` of a new cluster with these addresses. It is off only on request, because
    /// such a cluster admits public nodes.
    pub(super) fn setting_for(self, addresses: &[Ipv4Addr]) -> Option<bool> {
        match self {
            Self::On => Some(true),
            Self::Off => Some(false),
            Self::Unset => None,
            Self::OnPublicAddresses => self.applies_to(addresses).then_some(true),
        }
    }
}

/// A server during the test.
struct Participant<'s> {
    server: &'s Server,
    /// With this name it answers, so that a machine with the same private address in another network is not taken for it.
    name: String,
    /// The preferred one comes first.
    candidates: Vec<Ipv4Addr>,
    /// The name that it has got from each port.
    answers: BTreeMap<String, String>,
}

/// Returns an address for each server. `managers` are those of the cluster, if it exists. Fails if a port is closed.
pub(super) async fn choose(
    servers: &[&Server],
    managers: &[SocketAddr],
    tunnels: TunnelPorts,
) -> Result<Vec<Ipv4Addr>, Error> {
    let is_alone = servers.len() == 1;
    let mut participants =
        on_all(servers.iter().map(|server| Participant::new(server, managers, is_alone))).await?;

    let listeners = on_all(participants.iter().map(|one| one.listen(tunnels))).await?;
    let mut ports = Vec::from_iter(managers.iter().map(|address| Port::Tcp(*address)));
    for address in participants.iter().flat_map(|one| &one.candidates) {
        ports.extend(tunnels.at(*address, true));
    }
    on_all(participants.iter_mut().map(|one| one.call(&ports))).await?;

    // The daemons need these ports next.
    for listener in listeners {
        timeout(LISTENER_TIMEOUT, listener.wait_with_output()).await.ok();
    }
    judge(&participants, managers, tunnels)
}

impl TunnelPorts {
    /// Returns the ports that must be open at an address.
    fn at(self, address: Ipv4Addr, is_encrypted: bool) -> Vec<Port> {
        let mut ports = vec![
            Port::Tcp((address, MANAGER_PORT).into()),
            Port::Udp((address, self.data_path).into()),
        ];

        if is_encrypted {
            ports.push(Port::Udp((address, self.data_path.saturating_add(1)).into()));
        }
        ports
    }
}

impl<'s> Participant<'s> {
    async fn new(
        server: &'s Server,
        managers: &[SocketAddr],
        is_alone: bool,
    ) -> Result<Self, Error> {
        let mut candidates = match managers.first() {
            Some(manager) => {
                let route = server.run(&["show_route", &manager.ip().to_string()]).await?;
                Vec::from_iter(address_after("src", &route))
            }
            None => own_addresses(&server.run(&["list_addresses"]).await?),
        };
        if candidates.is_empty() {
            return Err(server.error("it has no IPv4 address, which overlay networks need"));
        }

        // Private addresses come first if other servers can confirm them. One may lead only to the provider's own services.
        if !is_alone {
            candidates.sort_by_key(|address| is_public(*address));
        }

        let name = Id::random(&mut os_random()).to_string();
        Ok(Self { server, name, candidates, answers: BTreeMap::new() })
    }

    /// Starts the listener, which ends with its standard input.
    async fn listen(&self, tunnels: TunnelPorts) -> Result<Child, Error> {
        self.server.report("testing the ports");

        let ports = self.candidates.iter().flat_map(|address| tunnels.at(*address, true));
        let mut words = vec!["on_server".to_owned(), "listen".to_owned(), self.name.clone()];
        words.extend(ports.map(|port| port.to_string()));

        let command = self.server.command(&Vec::from_iter(words.iter().map(String::as_str)));
        let start = async {
            let RunningScript { child, output } = RunningScript::start(command).await?;
            if output.lines().next_line().await.is_ok_and(|line| line.as_deref() == Some(LISTENING))
            {
                return Ok(child);
            }

            let ended = child.wait_with_output().await.map_err(|error| reason(&error))?;
            Err(describe_failure(&ended.stderr))
        };

        match timeout(LISTENER_TIMEOUT, start).await {
            Ok(started) => started.map_err(|cause: String| self.server.error(cause)),
            Err(_) => Err(self.server.error("it does not answer")),
        }
    }

    async fn call(&mut self, ports: &[Port]) -> Result<(), Error> {
        let ports = Vec::from_iter(ports.iter().map(ToString::to_string));
        let mut words = vec!["on_server", "call"];
        words.extend(ports.iter().map(String::as_str));

        let printed = self.server.run(&words).await?;
        self.answers = serde_json::from_str(&printed).map_err(|error| self.server.error(error))?;
        Ok(())
    }

    fn reaches(&self, target: &Participant<'_>, port: Port) -> bool {
        self.answers.get(&port.to_string()) == Some(&target.name)
    }
}

/// Whether the networks will be encrypted whichever addresses are chosen, because the setting or one server leaves no choice.
pub(super) async fn is_surely_encrypted(servers: &[&Server], encryption: Encryption) -> bool {
    if encryption != Encryption::OnPublicAddresses {
        return encryption == Encryption::On;
    }

    for server in servers {
        // A blank server may lack the program `ip`.
        let own = own_addresses(&server.run(&["list_addresses"]).await.unwrap_or_default());
        if !own.is_empty() && own.iter().all(|address| is_public(*address)) {
            return true;
        }
    }
    false
}

/// Returns the addresses in the output of `ip -o -4 address`, apart from those of local interfaces.
fn own_addresses(listing: &str) -> Vec<Ipv4Addr> {
    let is_local = |line: &str| {
        let interface = line.split_whitespace().nth(1).unwrap_or_default();
        LOCAL_INTERFACES.iter().any(|start| interface.starts_with(start))
    };

    let lines = listing.lines().filter(|line| !is_local(line));
    lines.filter_map(|line| address_after("inet", line)).take(CANDIDATES_MAX).collect()
}

/// Returns the address that follows a keyword in the output of `ip`.
fn address_after(keyword: &str, line: &str) -> Option<Ipv4Addr> {
    let word = line.split_whitespace().skip_while(|word| *word != keyword).nth(1)?;

    word.split('/').next()?.parse().ok()
}

/// A port that one server cannot reach.
struct ClosedPort<'p> {
    caller: &'p Server,
    port: Port,
}

/// Chooses the address with the fewest closed ports for each participant, and fails if any of these has one.
fn judge(
    participants: &[Participant<'_>],
    managers: &[SocketAddr],
    tunnels: TunnelPorts,
) -> Result<Vec<Ipv4Addr>, Error> {
    let best_address = |target: &Participant<'_>| {
        let closed_count = |address: &Ipv4Addr| {
            closed_ports(participants, target, &tunnels.at(*address, false)).len()
        };
        target.candidates.iter().copied().min_by_key(closed_count).expect("it has an address")
    };
    let addresses = Vec::from_iter(participants.iter().map(best_address));
    let is_encrypted = tunnels.encryption.applies_to(&addresses);

    let mut closed = Vec::new();
    for (participant, address) in participants.iter().zip(&addresses) {
        closed.extend(closed_ports(participants, participant, &tunnels.at(*address, is_encrypted)));

        for port in managers.iter().map(|address| Port::Tcp(*address)) {
            if !participant.answers.contains_key(&port.to_string()) {
                closed.push(ClosedPort { caller: participant.server, port });
            }
        }
    }

    if closed.is_empty() { Ok(addresses) } else { Err(describe_closed(&closed)) }
}

fn closed_ports<'p>(
    participants: &'p [Participant<'_>],
    target: &Participant<'_>,
    ports: &[Port],
) -> Vec<ClosedPort<'p>> {
    let mut closed = Vec::new();

    for caller in participants.iter().filter(|caller| caller.name != target.name) {
        let unreached = ports.iter().filter(|port| !caller.reaches(target, **port));
        closed.extend(unreached.map(|port| ClosedPort { caller: caller.server, port: *port }));
    }
    closed
}

fn describe_closed(closed: &[ClosedPort<'_>]) -> Error {
    let mut callers_by_port = BTreeMap::<String, Vec<String>>::new();
    let mut rules = Vec::new();

    for ClosedPort { caller, port } in closed {
        let (transport, address) = match port {
            Port::Tcp(address) => ("tcp", address),
            Port::Udp(address) => ("udp", address),
        };
        let name =
            format!("{} port {} of {}", transport.to_uppercase(), address.port(), address.ip());
        callers_by_port.entry(name).or_default().push(caller.destination.to_string());

        let rule =
            format!("`ufw allow from ADDRESS to any port {} proto {transport}`", address.port());
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }

    let problems = callers_by_port
        .into_iter()
        .map(|(port, callers)| format!("{port} is closed for {}", callers.join(", ")));
    Error::Failed(format!(
        "{}. No server has joined. Allow the addresses of the other servers in each firewall, \
         including your provider's, for example with {}, and repeat this command",
        Vec::from_iter(problems).join("; "),
        rules.join(" and ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridges_of_docker_and_unreadable_lines_give_no_address() {
        let listing = "2: eth0    inet 203.0.113.5/32 metric 100 scope global dynamic eth0\n\
                       3: docker0    inet 172.17.0.1/16 brd 172.17.255.255 scope global docker0\n\
                       4: enp7s0    inet 10.0.0.2/32 brd 10.0.0.2 scope global enp7s0\n\
                       5: odd inet\n\ninet x";

        assert_eq!(own_addresses(listing), [[203, 0, 113, 5], [10, 0, 0, 2]].map(Ipv4Addr::from));
    }

    #[test]
    fn one_public_address_encrypts_the_networks() {
        let encrypts = |addresses: &[[u8; 4]]| {
            let addresses = Vec::from_iter(addresses.iter().copied().map(Ipv4Addr::from));
            Encryption::OnPublicAddresses.applies_to(&addresses)
        };

        assert!(encrypts(&[[10, 0, 0, 1], [11, 0, 0, 5]]));
        assert!(!encrypts(&[[10, 0, 0, 1], [100, 100, 0, 1]]));
    }

    #[test]
    fn encryption_is_turned_off_only_on_request() {
        let private = [Ipv4Addr::new(10, 0, 0, 1)];

        assert_eq!(Encryption::OnPublicAddresses.setting_for(&private), None);
        assert_eq!(Encryption::Unset.setting_for(&private), None);
        assert_eq!(Encryption::Off.setting_for(&private), Some(false));
    }
}
