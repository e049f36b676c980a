//! `swarmd check`: tests a machine before it runs a node, and says what to do about each finding.

use std::{
    fmt::Display,
    fs::Permissions,
    io::{self, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    os::unix::{fs::PermissionsExt, net::UnixStream},
    path::{self, Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Result, ensure};
use node_containers::{MountCheckError, check_engine, check_mounts};
use node_daemon::{
    configuration::Configuration, daemon::memory_folder, state_directory::CERTIFICATES,
};
use node_executor::{Config, ExecutorKind, ProcessExecutor};
use node_os::{clock::SystemClock, free_space};
use node_transport::join::download_root;
use rustix::process::{PidfdFlags, getpid, pidfd_open};
use tempfile::NamedTempFile;
use tokio::time::{Instant, timeout};

/// The data path port of a cluster that has not chosen another.
const DATA_PATH_PORT: u16 = 4789;

const MANAGER_TIMEOUT: Duration = Duration::from_secs(10);

/// How many syncs are timed, and for how long at most.
const SYNCS: usize = 100;
const SYNCS_TIMEOUT: Duration = Duration::from_secs(3);

/// Every write to the cluster waits for a sync.
const SLOW_SYNC: Duration = Duration::from_millis(10);

/// What a check has found, if it has passed.
type Finding = Result<String, Problem>;

struct Problem {
    /// Whether a node cannot run. Otherwise it lacks a feature.
    is_fatal: bool,
    text: String,
    remedy: &'static str,
}

fn warning(text: impl Display, remedy: &'static str) -> Problem {
    Problem { is_fatal: false, text: text.to_string(), remedy }
}

fn failure(text: impl Display, remedy: &'static str) -> Problem {
    Problem { is_fatal: true, ..warning(text, remedy) }
}

/// Returns a problem that keeps containers from running. It is fatal only for a node that runs no processes.
fn no_containers(flags: &Configuration, text: String, remedy: &'static str) -> Problem {
    Problem { is_fatal: flags.executor == ExecutorKind::Docker, text, remedy }
}

/// Prints a line for each check. Fails if a node cannot run with these flags.
pub async fn run(flags: &Configuration) -> Result<()> {
    let mut failures = 0;
    let mut report = |name: &str, finding: Finding| {
        let line = match finding {
            Ok(text) => format!("ok       {name:<10}{text}"),
            Err(Problem { is_fatal, text, remedy }) => {
                failures += u32::from(is_fatal);
                let verdict = if is_fatal { "FAILED" } else { "warning" };
                format!("{verdict:<9}{name:<10}{text}\n{:19}{remedy}", "")
            }
        };
        writeln!(io::stdout(), "{line}").ok();
    };
    report("kernel", kernel());
    report("cgroups", cgroups(flags));
    if flags.executor != ExecutorKind::Process {
        let answer = check_engine(&flags.engine_addr).await;
        let has_engine = answer.is_ok();
        report("engine", engine(flags, answer));
        if has_engine {
            report("container", container(flags).await);
        }
        report("nft", nft());
        report("overlays", overlays());
        report("wireguard", wireguard());
        report("firewall", firewall());
    }
    ports(flags).into_iter().for_each(|finding| report("port", finding));
    report("clock", clock());
    if let Some(address) = &flags.join_addr {
        report("manager", manager(address).await);
    }
    report("disk", disk(&flags.state_dir));
    ensure!(failures == 0, "this machine has failed {failures} of the checks");
    Ok(())
}

fn kernel() -> Finding {
    let opened = pidfd_open(getpid(), PidfdFlags::empty());
    opened.map_err(|error| {
        failure(
            format!("pidfd_open: {error}"),
            "Use Linux 5.4 or newer, without a filter of this system call.",
        )
    })?;
    Ok("processes can be supervised".to_owned())
}

fn cgroups(flags: &Configuration) -> Finding {
    let remedy = "Limits of processes are not enforced. Run as root, and enable the controllers cpu, memory and pids.";
    ProcessExecutor::new(Config::new(flags.state_dir.clone()))
        .check_cgroups()
        .map_err(|reason| warning(reason, remedy))
}

/// Rates the answer of [`check_engine`].
fn engine(flags: &Configuration, answer: Result<(String, Option<String>), String>) -> Finding {
    match answer {
        Ok((version, None)) => Ok(format!("Docker {version}")),
        Ok((_, Some(obstacle))) => Err(warning(
            obstacle,
            "For overlay networks, use an engine of this machine that is not in swarm mode.",
        )),
        Err(text) => Err(no_containers(
            flags,
            text,
            "Containers cannot run. Install and start Docker, or name its socket with --engine-addr.",
        )),
    }
}

/// Runs a container with a file from each folder from which a node mounts files into its tasks.
async fn container(flags: &Configuration) -> Finding {
    let create_in = |folder: &Path| {
        file_to_mount(folder).map_err(|error| {
            let text = format!("unknown: cannot write {}: {error}", folder.display());
            warning(text, "Run as root, or choose another --state-dir.")
        })
    };
    let state_file = create_in(&flags.state_dir)?;
    let secret_file = create_in(&memory_folder())?;
    let files = [state_file.path(), secret_file.path()];

    match check_mounts(&flags.engine_addr, &files).await {
        Ok(()) => Ok("a container reads files of the state directory, and secrets".to_owned()),
        Err(MountCheckError::Failed(text)) => Err(no_containers(
            flags,
            text,
            "The engine must start containers, and see the same files as swarmd. Replace Docker's \
             snap by the package docker.io or docker-ce, or choose a --state-dir that the engine sees.",
        )),
        Err(MountCheckError::Inconclusive(text)) => Err(warning(
            format!("unknown: {text}"),
            "Check that `docker run` works, and try again.",
        )),
    }
}

/// Writes a temporary file of one line where `folder` is or would be. All users can read it,
/// because the engine may map root to another user.
fn file_to_mount(folder: &Path) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_prefix_in("swarmd-check-", nearest_existing(folder)?)?;
    writeln!(file, "swarmd check")?;
    file.as_file().set_permissions(Permissions::from_mode(0o644))?;
    Ok(file)
}

/// Returns `folder`, or else its nearest ancestor that exists, because a check creates no folder.
fn nearest_existing(folder: &Path) -> io::Result<PathBuf> {
    let folder = path::absolute(folder)?;
    folder.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(&folder).canonicalize()
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output =
        Command::new(program).args(arguments).output().ok().filter(|it| it.status.success())?;
    Some(io::read_to_string(&*output.stdout).ok()?.trim().to_owned())
}

fn nft() -> Finding {
    output("nft", &["--version"]).ok_or_else(|| {
        warning("the program does not run", "For overlay networks, install nftables.")
    })
}

fn overlays() -> Finding {
    let remedy = "Overlay networks need root, nft, and the kernel modules vxlan, macvlan, veth, nf_tables and nf_conntrack_netlink.";
    network::probe().map_err(|error| warning(error, remedy))?;
    Ok("the kernel has VXLAN, macvlan, nftables and connection tracking".to_owned())
}

/// Checks for WireGuard. Its absence is only a warning, because only encrypted networks need it.
fn wireguard() -> Finding {
    network::probe_encryption().map_err(|error| {
        warning(error, "Encrypted networks need root and the kernel module wireguard.")
    })?;
    // WireGuard uses the port after the port of unencrypted overlay traffic.
    Ok(format!("networks can be encrypted, over UDP port {}", DATA_PATH_PORT + 1))
}

/// Warns of a chain of nftables that drops the traffic of containers.
fn firewall() -> Finding {
    // `firewall_obstacle` also finds nothing if it cannot read the rules, so that case is ruled out first.
    if output("nft", &["list", "tables"]).is_none() {
        return Err(warning("unknown", "Run as root, with nftables installed."));
    }

    match network::firewall_obstacle() {
        // `text` names the chain and the rules that it lacks.
        Some(text) => Err(warning(
            text,
            "Add them where the chain is defined, such as in /etc/nftables.conf.",
        )),
        None => Ok("no chain of nftables drops all traffic of containers".to_owned()),
    }
}

/// Whether this machine is a node of a cluster, and its daemon runs.
fn has_running_node(flags: &Configuration) -> bool {
    let has_joined = flags.state_dir.join(CERTIFICATES).exists();
    has_joined && UnixStream::connect(&flags.listen_control_api).is_ok()
}

fn ports(flags: &Configuration) -> Vec<Finding> {
    if has_running_node(flags) {
        return vec![Ok("not tested, because the running node has its ports".to_owned())];
    }

    let describe = |name: String, bound: io::Result<()>| {
        bound.map(|()| format!("{name} is free")).map_err(|error| format!("{name}: {error}"))
    };
    let tcp = |address: SocketAddr| {
        describe(format!("TCP {address}"), TcpListener::bind(address).map(drop))
    };
    let relay =
        (flags.ingress_addr.unwrap_or(flags.listen_remote_api.ip()), flags.ingress_relay_port);
    let mut findings = vec![
        tcp(flags.listen_remote_api).map_err(|text| {
            failure(text, "Stop the program that has it, or set --listen-remote-api.")
        }),
        tcp(relay.into()).map_err(|text| {
            warning(text, "The relay would take a random port. Set --ingress-relay-port.")
        }),
    ];
    findings.extend(flags.listen_metrics.map(|address| {
        tcp(address).map_err(|text| {
            failure(text, "Stop the program that has it, or change --listen-metrics.")
        })
    }));
    if flags.executor != ExecutorKind::Process {
        let bound = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, DATA_PATH_PORT)).map(drop);
        let remedy =
            "Remove the other VXLAN network, or create the cluster with another --data-path-port.";
        findings.push(
            describe(format!("UDP {DATA_PATH_PORT}"), bound).map_err(|text| warning(text, remedy)),
        );
    }
    findings
}

fn clock() -> Finding {
    let remedy = "Certificates need the right time. Run an NTP client; --join-addr compares the clock with a manager's.";
    match output("timedatectl", &["show", "--property=NTPSynchronized", "--value"]).as_deref() {
        Some("yes") => Ok("synchronised".to_owned()),
        Some(_) => Err(warning("not synchronised", remedy)),
        None => Err(warning("unknown, because timedatectl does not answer", remedy)),
    }
}

async fn manager(address: &str) -> Finding {
    let remedy = "Check --join-addr, and open its port in the firewall.";
    match timeout(MANAGER_TIMEOUT, download_root(address, &SystemClock)).await {
        Ok(Ok((_, None))) => {
            Ok(format!("{address} answers, and the clocks agree within five minutes"))
        }
        Ok(Ok((_, Some(skew)))) => {
            Err(failure(format!("this clock is {skew}"), "Run an NTP client on both machines."))
        }
        Ok(Err(error)) => Err(failure(format!("{:#}", anyhow::Error::from(error)), remedy)),
        Err(_) => Err(failure(format!("{address} does not answer"), remedy)),
    }
}

fn disk(state: &Path) -> Finding {
    let remedy = "Run as root, free some space, or choose another --state-dir.";
    rate_syncs(
        time_syncs(state).map_err(|error| {
            failure(format!("cannot write {}: {error}", state.display()), remedy)
        })?,
    )
}

/// Writes a file without a name where the state directory is or would be.
fn time_syncs(state: &Path) -> io::Result<Vec<Duration>> {
    let folder = nearest_existing(state)?;
    free_space::check(&folder)?;
    let (mut file, mut times) = (tempfile::tempfile_in(folder)?, Vec::new());
    while times.len() < SYNCS && times.iter().sum::<Duration>() < SYNCS_TIMEOUT {
        let start = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    Ok(times)
}

fn rate_syncs(mut times: Vec<Duration>) -> Finding {
    times.sort();
    let time = times[times.len() * 9 / 10];
    let text = format!("90% of fsync calls take at most {:.1} ms", time.as_secs_f64() * 1e3);
    if time > SLOW_SYNC {
        Err(warning(text, "For a manager, put --state-dir on a faster disk."))
    } else {
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_slow_only_if_many_syncs_are() {
        let with_slow = |count| {
            rate_syncs((0..100).map(|index| SLOW_SYNC * (1 + u32::from(index < count))).collect())
        };
        assert!(with_slow(9).is_ok() && with_slow(10).is_err_and(|problem| !problem.is_fatal));
    }
}
