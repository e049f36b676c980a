//! The flags of `swarmd` and their defaults: `docs/reference/swarmd-flags.md`.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Range,
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

use actors_state::raft;
use clap::{Parser, ValueEnum};
use ipnet::Ipv4Net;
use node_containers::EngineAddress;
use node_csi::CsiPlugin;
use node_executor::ExecutorKind;
use node_transport::join::arguments::{DEFAULT_PORT, JoinTokenParser, manager_address, trimmed};
use protocol::{
    address::{Address, InvalidAddress},
    duration::nanoseconds,
    generic::GenericResources,
    token::JoinToken,
};
use tracing::level_filters::LevelFilter;

/// Run a cluster node
#[derive(Clone, Debug, Parser)]
// A repeated flag has its last value, as in SwarmKit.
#[command(name = "swarmd", disable_version_flag = true, args_override_self = true)]
pub struct Configuration {
    /// State directory
    #[arg(short = 'd', long, default_value = "/var/lib/swarmd")]
    pub state_dir: PathBuf,
    /// Log level: error, warn, info, debug or trace
    #[arg(short, long, default_value = "info", value_parser = level)]
    pub log_level: LevelFilter,
    /// Log format
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormat,
    /// Print version information and quit
    #[arg(short, long)]
    pub version: bool,
    /// Override reported agent hostname
    #[arg(long)]
    pub hostname: Option<String>,
    /// Listen address of the remote API; port 0 selects a free port
    #[arg(long, default_value = "0.0.0.0:4242", value_parser = remote_api)]
    pub listen_remote_api: SocketAddr,
    /// Advertised address of the remote API, if it differs from the listen address; an IP address
    /// without a port gets the listen port
    #[arg(long, value_parser = advertised)]
    pub advertise_remote_api: Option<String>,
    /// Path of the control API socket
    #[arg(long, default_value = "/var/run/swarmd.sock")]
    pub listen_control_api: PathBuf,
    /// Path of a socket with Docker's API, for DOCKER_HOST; disabled if not set
    #[arg(long, value_name = "PATH", value_parser = socket_path)]
    pub listen_docker_api: Option<PathBuf>,
    /// Group that may use the socket of the Docker API; its members control the cluster and this machine
    #[arg(long, value_name = "GROUP", requires = "listen_docker_api")]
    pub docker_api_group: Option<String>,
    /// Listen address for Prometheus metrics, /healthz and /readyz; disabled if not set
    #[arg(long, value_parser = listened)]
    pub listen_metrics: Option<SocketAddr>,
    /// IP address of published ports and of the relay
    /// [default: the IP of --listen-remote-api for processes, all addresses for containers]
    #[arg(long)]
    pub ingress_addr: Option<IpAddr>,
    /// Port at which other nodes reach the processes with published ports; if it is taken, a free port is used
    #[arg(long, default_value_t = 7947)]
    pub ingress_relay_port: u16,
    /// IPv4 address at which other nodes reach this node's overlay networks; behind NAT, the public address
    /// [default: the address of the remote API, or the local address of the route to the managers]
    #[arg(long)]
    pub data_path_addr: Option<Ipv4Addr>,
    /// Subnet of the bridge swarm_gateway, through which containers reach the outside
    /// [default: 172.16.240.0/20, if free]
    #[arg(long, value_name = "CIDR", value_parser = gateway_subnet)]
    pub gateway_subnet: Option<Ipv4Net>,
    /// Disk space that a manager gives to the images of `swarmctl up` and `image push`
    #[arg(long, value_name = "SIZE", default_value = "20g", value_parser = image_quota)]
    pub image_quota: u64,
    /// Keep the unused images that this node has pulled, even if disk space is short
    #[arg(long)]
    pub keep_images: bool,
    /// If this node is in no cluster, wait for `swarmctl cluster init` or `join`, or for `docker swarm init` or `join`
    #[arg(long, conflicts_with = "join_token")]
    pub idle: bool,
    /// Join the cluster of the manager at this address [default port: 4242]
    #[arg(long, value_parser = manager_address)]
    pub join_addr: Option<String>,
    /// Token that lets this node join
    #[arg(long, value_parser = JoinTokenParser)]
    pub join_token: Option<JoinToken>,
    /// Force a new raft group with this manager as its only member, keeping its data; acts only once
    #[arg(long)]
    pub force_new_cluster: bool,
    /// Raft heartbeat interval in ticks
    #[arg(long, default_value_t = 1)]
    pub heartbeat_tick: u32,
    /// Raft election timeout in ticks
    #[arg(long, default_value_t = 10)]
    pub election_tick: u32,
    /// Raft tick interval; must be the same on all managers
    #[arg(long, default_value = "100ms", value_parser = tick)]
    pub raft_tick: Duration,
    /// Generic resources of this node, as counts or names
    /// (fpga=2,gpu=UUID1,gpu=UUID2)
    #[arg(long)]
    pub generic_node_resources: Option<GenericResources>,
    /// What runs the tasks of this node
    #[arg(long, value_enum, default_value = "auto")]
    pub executor: ExecutorKind,
    /// Address of the Docker engine that runs containers
    #[arg(long, default_value = "unix:///var/run/docker.sock")]
    pub engine_addr: EngineAddress,
    /// A CSI plugin of this machine, for the volumes with the driver NAME; can be repeated
    #[arg(long, value_name = "NAME=SOCKET")]
    pub csi_plugin: Vec<CsiPlugin>,
    /// File with keys that unlock this manager, one key per line
    #[arg(long, value_name = "PATH")]
    pub unlock_key_file: Option<PathBuf>,
    /// File that records the API calls that make changes [default: audit.log in the state directory]
    #[arg(long, value_name = "PATH")]
    pub audit_log: Option<PathBuf>,
}

/// Format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Tick interval, heartbeat interval and election timeout of raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    tick: Duration,
    heartbeat_ticks: usize,
    election_ticks: Range<usize>,
}

/// The heartbeat interval is zero, or not shorter than the election timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid raft timing: --election-tick ({election}) must be greater than --heartbeat-tick \
     ({heartbeat}), which must be at least 1"
)]
pub struct InvalidRaftTiming {
    heartbeat: u32,
    election: u32,
}

impl Configuration {
    /// Whether the flags suffice to join a cluster.
    pub(crate) fn can_join(&self) -> bool {
        self.join_addr.is_some() && self.join_token.is_some()
    }

    /// Returns the raft timing. Fails if an election could start before the first heartbeat arrives.
    pub fn raft_timing(&self) -> Result<RaftTiming, InvalidRaftTiming> {
        let Self { heartbeat_tick: heartbeat, election_tick: election, raft_tick, .. } = *self;
        if heartbeat == 0 || election <= heartbeat {
            return Err(InvalidRaftTiming { heartbeat, election });
        }
        let [heartbeat_ticks, least] = [heartbeat, election].map(|ticks| ticks as usize);
        // Each term draws its timeout from this range, so that managers do not keep campaigning at
        // the same time.
        let election_ticks = least..least.saturating_mul(2);
        Ok(RaftTiming { tick: raft_tick, heartbeat_ticks, election_ticks })
    }

    /// Returns the advertised address of a manager that listens on `listens`.
    pub fn advertised(&self, listens: SocketAddr) -> String {
        let Some(address) = &self.advertise_remote_api else { return listens.to_string() };
        bare_ip(address)
            .map_or_else(|| address.clone(), |ip| SocketAddr::new(ip, listens.port()).to_string())
    }
}

impl RaftTiming {
    /// How long to wait for a leader: the longest election timeout, plus a second for the election.
    pub fn leader_wait_timeout(&self) -> Duration {
        let silence_ticks = u32::try_from(self.election_ticks.end).unwrap_or(u32::MAX);
        self.tick.saturating_mul(silence_ticks).saturating_add(Duration::from_secs(1))
    }

    /// Returns `config` with this timing.
    pub fn apply_to(self, config: raft::Config) -> raft::Config {
        let Self { tick, heartbeat_ticks, election_ticks } = self;
        raft::Config { tick, heartbeat_ticks, election_ticks, ..config }
    }
}

/// Parses a listen address. Without a host it means all IPv4 interfaces.
fn listened(text: &str) -> Result<SocketAddr, &'static str> {
    let text = trimmed(text);
    let host = if text.starts_with(':') { "0.0.0.0" } else { "" };
    format!("{host}{text}").parse().map_err(|_| "expected IP:PORT, [IPv6]:PORT or :PORT")
}

/// Parses the path of a socket, which may be written as in `DOCKER_HOST`.
fn socket_path(text: &str) -> Result<PathBuf, &'static str> {
    match text.strip_prefix("unix://").unwrap_or(text) {
        path if path.is_empty() || path.contains("://") => {
            Err("expected the path of a Unix socket")
        }
        path => Ok(path.into()),
    }
}

/// Parses the listen address of the remote API, whose port is optional.
fn remote_api(text: &str) -> Result<SocketAddr, &'static str> {
    bare_ip(trimmed(text)).map_or_else(|| listened(text), |ip| Ok((ip, DEFAULT_PORT).into()))
}

/// Parses an IP address without a port. IPv6 needs brackets, because `::1:4242` could have one.
fn bare_ip(text: &str) -> Option<IpAddr> {
    format!("{text}:0").parse().ok().map(|address: SocketAddr| address.ip())
}

/// Parses an advertised address: a host name with a port, or an IP address. A name alone is refused,
/// because Docker would read it as a network interface.
fn advertised(text: &str) -> Result<String, InvalidAddress> {
    let text = trimmed(text);
    match bare_ip(text) {
        Some(_) => Ok(text.to_owned()),
        None => Ok(Address::from_str(text)?.to_string()),
    }
}

/// Limits of the tick interval. A tick costs a wake-up and, on the leader, a message to each
/// manager. At the upper limit, the default election timeout is already 100 seconds.
const TICKS: Range<Duration> = Duration::from_millis(10)..Duration::from_secs(10);

/// Parses a size such as `20g`, `20GB` or `20GiB` into bytes. All units are powers of 1,024.
fn image_quota(text: &str) -> Result<u64, &'static str> {
    const INVALID: &str = "use a whole number with a unit, such as 500m or 20g";

    let text = text.to_lowercase();
    let mut characters = text.trim_end_matches(['i', 'b']).chars();
    let unit_bytes: u64 = match characters.next_back() {
        Some('m') => 1 << 20,
        Some('g') => 1 << 30,
        Some('t') => 1 << 40,
        Some(_) | None => return Err(INVALID),
    };

    let count: u64 = characters.as_str().parse().map_err(|_| INVALID)?;
    count.checked_mul(unit_bytes).ok_or(INVALID)
}

/// Parses the subnet of the gateway bridge.
fn gateway_subnet(text: &str) -> Result<Ipv4Net, &'static str> {
    const INVALID: &str = "expected an IPv4 subnet from /8 to /29, such as 172.16.240.0/20";

    let subnet: Ipv4Net = text.parse().map_err(|_| INVALID)?;
    let has_host_bits = subnet != subnet.trunc();
    let has_usable_size = (8..=29).contains(&subnet.prefix_len());
    if has_host_bits || !has_usable_size {
        return Err(INVALID);
    }
    Ok(subnet)
}

fn tick(text: &str) -> Result<Duration, String> {
    let nanos = nanoseconds(text).and_then(|nanos| u64::try_from(nanos).ok());
    let tick = nanos.map(Duration::from_nanos);
    tick.filter(|tick| (TICKS.start..=TICKS.end).contains(tick))
        .ok_or_else(|| "it must be a time from 10ms to 10s".to_owned())
}

/// Parses a log level. Names that only SwarmKit has select the nearest level.
fn level(name: &str) -> Result<LevelFilter, String> {
    match name.to_ascii_lowercase().as_str() {
        "panic" | "fatal" | "error" => Ok(LevelFilter::ERROR),
        "warn" | "warning" => Ok(LevelFilter::WARN),
        "info" => Ok(LevelFilter::INFO),
        "debug" => Ok(LevelFilter::DEBUG),
        "trace" => Ok(LevelFilter::TRACE),
        _ => Err("must be one of error, warn, info, debug, trace".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use actors_state::log;
    use proptest::prelude::*;

    use super::*;

    fn word() -> impl Strategy<Value = String> {
        let flags = [
            "-d",
            "--log-level",
            "--hostname=",
            "--listen-remote-api",
            "--listen-control-api",
            "--join-addr",
            "-v",
            "--",
            "dev",
            "--replicas",
            "--sample",
            "sample-http",
            "dev-node",
            "bench",
            "--agents",
            "--settle",
            "--managers",
            "--workers",
            "127.0.0.1:1",
            "--advertise-remote-api",
            "--listen-metrics",
            "--raft-tick",
            "--election-tick",
            "--log-format",
            ":0",
            "100ms",
            "--generic-node-resources",
            "gpu=1,gpu=a",
            "--executor",
            "docker",
            "--engine-addr",
            "unix:///a",
            "debug",
            "-1",
            "99999999999999999999",
        ];
        prop_oneof![prop::sample::select(flags.to_vec()).prop_map(str::to_owned), any::<String>()]
    }

    proptest! {
        #[test]
        fn no_command_line_panics(words in prop::collection::vec(word(), 0..6)) {
            let words = ["swarmd".to_owned()].into_iter().chain(words);
            if let Err(error) = Configuration::try_parse_from(words) {
                prop_assert!(!error.to_string().is_empty());
            }
        }
    }

    fn typed(line: &str) -> Result<Configuration, String> {
        let words = ["swarmd"].into_iter().chain(line.split_whitespace());
        Configuration::try_parse_from(words).map_err(|error| error.to_string())
    }

    /// Returns the tick interval, the heartbeat interval and the election timeout of a command line.
    fn ticks(line: &str) -> Result<(Duration, usize, Range<usize>), String> {
        let timing = typed(line)?.raft_timing().map_err(|error| error.to_string())?;
        let member = log::LogIdentity { raft_id: 1, node_id: "n".into(), cluster_id: "c".into() };
        let config = timing.apply_to(raft::Config::single_member(member, "a:1".into(), 1));
        Ok((config.tick, config.heartbeat_ticks, config.election_ticks))
    }

    #[test]
    fn flags_set_the_raft_timing() {
        let ms = Duration::from_millis;
        assert_eq!(ticks(""), Ok((ms(100), 1, 10..20)));
        assert_eq!(ticks("--raft-tick 10ms"), Ok((ms(10), 1, 10..20)));
        assert_eq!(ticks("--raft-tick 10s"), Ok((ms(10_000), 1, 10..20)));
        let line = "--heartbeat-tick 3 --election-tick 4 --raft-tick 1.5s";
        assert_eq!(ticks(line), Ok((ms(1_500), 3, 4..8)));
        let most = u32::MAX as usize;
        assert_eq!(
            ticks("--election-tick 4294967295").map(|(.., range)| range),
            Ok(most..2 * most)
        );
        for (heartbeat, election) in [(0, 10), (0, 0), (1, 1), (1, 0), (5, 4), (10, 10)] {
            let line = format!("--heartbeat-tick {heartbeat} --election-tick {election}");
            let expected = format!(
                "invalid raft timing: --election-tick ({election}) must be greater than \
                 --heartbeat-tick ({heartbeat}), which must be at least 1"
            );
            assert_eq!(ticks(&line), Err(expected));
        }
        for text in ["9ms", "9.999ms", "10001ms", "0", "-1s", "100", "soon", "400000h"] {
            let said = ticks(&format!("--raft-tick={text}")).expect_err("refused");
            assert!(said.contains("it must be a time from 10ms to 10s"), "{text}: {said}");
        }
    }

    #[test]
    fn calls_wait_for_a_leader_longer_than_an_election_takes() {
        let wait_timeout = |line: &str| {
            typed(line)?
                .raft_timing()
                .map(|timing| timing.leader_wait_timeout())
                .map_err(|_| line.to_owned())
        };
        assert_eq!(wait_timeout(""), Ok(Duration::from_secs(3)));
        assert_eq!(wait_timeout("--raft-tick 1s"), Ok(Duration::from_secs(21)));
        assert_eq!(wait_timeout("--election-tick 40"), Ok(Duration::from_secs(9)));
    }

    #[test]
    fn what_is_advertised_is_a_host_with_a_port() {
        let listens = SocketAddr::from(([10, 0, 0, 9], 7));
        let advertised = |line: &str| typed(line).map(|given| given.advertised(listens));
        assert_eq!(advertised(""), Ok("10.0.0.9:7".to_owned()));
        for address in ["10.0.0.1:1", "manager-1.example:4242", "[fe80::1]:65535", "0.0.0.0:4242"] {
            let given = advertised(&format!("--advertise-remote-api {address}"));
            assert_eq!(given, Ok(address.to_owned()));
        }
        assert_eq!(advertised("--advertise-remote-api 10.0.0.1"), Ok("10.0.0.1:7".to_owned()));
        assert_eq!(advertised("--advertise-remote-api [fd00::1]"), Ok("[fd00::1]:7".to_owned()));
        for wrong in ["eth0", "10.0.0.1:0", "host:", ":4242", "a@b:1", "h:65536", "::1:1", "a/b:1"]
        {
            let said = typed(&format!("--advertise-remote-api={wrong}")).expect_err(wrong);
            assert!(said.contains("expected host:port"), "{wrong}: {said}");
        }
    }

    #[test]
    fn listen_address_without_a_port_gets_the_default_one() {
        for (text, expected) in
            [("10.0.0.1", "10.0.0.1:4242"), ("[::]", "[::]:4242"), (":7", "0.0.0.0:7")]
        {
            let given = typed(&format!("--listen-remote-api {text}")).unwrap();
            assert_eq!(given.listen_remote_api.to_string(), expected);
        }
    }

    #[test]
    fn metrics_are_disabled_without_a_listen_address() {
        let at = |line: &str| typed(line).map(|given| given.listen_metrics);
        let address = |text: &str| Some(text.parse::<SocketAddr>().expect("an address"));
        assert_eq!(at(""), Ok(None));
        assert_eq!(at("--listen-metrics 127.0.0.1:0"), Ok(address("127.0.0.1:0")));
        assert_eq!(at("--listen-metrics [::1]:9100"), Ok(address("[::1]:9100")));
        assert_eq!(at("--listen-metrics :9100"), Ok(address("0.0.0.0:9100")));
        for wrong in ["9100", "here", "127.0.0.1", "::1:9100", ":x"] {
            at(&format!("--listen-metrics={wrong}")).expect_err(wrong);
        }
    }

    #[test]
    fn node_uses_the_engine_of_its_machine_unless_told_otherwise() {
        let executor = |line: &str| typed(line).map(|given| (given.executor, given.engine_addr));
        let usual = EngineAddress::Unix("/var/run/docker.sock".into());
        assert_eq!(executor(""), Ok((ExecutorKind::Auto, usual.clone())));
        assert_eq!(executor("--executor process"), Ok((ExecutorKind::Process, usual)));
        let line = "--executor docker --engine-addr unix:///run/user/1000/docker.sock";
        let own = EngineAddress::Unix("/run/user/1000/docker.sock".into());
        assert_eq!(executor(line), Ok((ExecutorKind::Docker, own)));
        for wrong in ["--executor podman", "--engine-addr 10.0.0.1", "--engine-addr="] {
            executor(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn log_levels_of_swarmkit_select_the_nearest_level() {
        for (name, expected) in [
            ("panic", Some(LevelFilter::ERROR)),
            ("Fatal", Some(LevelFilter::ERROR)),
            ("error", Some(LevelFilter::ERROR)),
            ("WARNING", Some(LevelFilter::WARN)),
            ("info", Some(LevelFilter::INFO)),
            ("debug", Some(LevelFilter::DEBUG)),
            ("trace", Some(LevelFilter::TRACE)),
            ("", None),
            ("off", None),
        ] {
            assert_eq!(level(name).ok(), expected, "{name}");
        }
    }
}
