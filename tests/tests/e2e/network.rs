//! Simulated machines for one test, each with its own network namespace and connected to a common switch.
//! Needs root and iproute2.

use std::{
    fs,
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    process::{self, Command},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use nix::sched::{CloneFlags, setns};

/// The name of the switch in its own namespace.
const SWITCH: &str = "switch";

/// A switch and the machines that are connected to it, numbered from 0. Dropping it removes all of them.
pub(crate) struct Network {
    /// Distinguishes it from the networks of tests that run at the same time.
    prefix: String,
    machines: usize,
}

impl Network {
    /// Creates a network with this number of machines.
    pub(crate) fn of(machines: usize) -> Self {
        static NETWORKS: AtomicUsize = AtomicUsize::new(0);
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        let network = Self { prefix: format!("sw{}-{number}", process::id()), machines };
        run(&format!("netns add {}", network.name(None)));
        network.ip(None, &format!("link add {SWITCH} type bridge"));
        network.ip(None, &format!("link set {SWITCH} up"));
        for machine in 0..machines {
            let name = network.name(Some(machine));
            run(&format!("netns add {name}"));
            let ends = format!("port{machine} type veth peer name cable netns {name}");
            network.ip(None, &format!("link add {ends}"));
            network.ip(None, &format!("link set port{machine} up"));
            network.ip(Some(machine), &format!("addr add {}/24 dev cable", network.host(machine)));
            network.ip(Some(machine), "link set cable up");
            network.ip(Some(machine), "link set lo up");
            network.plug(machine);
        }
        network
    }

    /// The address of a machine.
    #[expect(clippy::unused_self, reason = "there is none without a network")]
    pub(crate) fn host(&self, machine: usize) -> String {
        format!("10.77.0.{}", machine + 1)
    }

    /// The file of a machine's network namespace.
    pub(crate) fn file(&self, machine: usize) -> PathBuf {
        Path::new("/run/netns").join(self.name(Some(machine)))
    }

    /// Disconnects a machine from the switch. Packets are lost without an error.
    pub(crate) fn unplug(&self, machine: usize) {
        self.ip(None, &format!("link set port{machine} nomaster"));
    }

    /// Connects a machine to the switch.
    pub(crate) fn plug(&self, machine: usize) {
        self.ip(None, &format!("link set port{machine} master {SWITCH}"));
    }

    /// Runs a command on a machine, and returns its output.
    #[track_caller]
    pub(crate) fn run(&self, machine: usize, line: &str) -> String {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.file(machine).display()))
            .args(line.split_whitespace());
        let output = command.output().expect("nsenter starts");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The number by which nodes know a machine.
    pub(crate) fn number(&self, machine: usize) -> u64 {
        fs::metadata(self.file(machine)).map_or(0, |namespace| namespace.ino())
    }

    /// The namespaces of the routers on a machine. The ingress router is the first.
    pub(crate) fn routers(&self, machine: usize) -> Vec<String> {
        let prefix = format!("swarm-{}-", self.number(machine));
        let entries = fs::read_dir("/run/netns").into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names = Vec::from_iter(names.filter(|name| name.starts_with(&prefix)));
        names.sort();
        names
    }

    /// The process IDs of the resolvers on a machine.
    pub(crate) fn resolvers(&self, machine: usize) -> Vec<i32> {
        let is_resolver = |folder: &PathBuf| {
            fs::read(folder.join("comm")).is_ok_and(|name| name == b"swarm-resolver\n")
                && fs::metadata(folder.join("ns/net"))
                    .is_ok_and(|it| it.ino() == self.number(machine))
        };
        let folders =
            fs::read_dir("/proc").expect("this is Linux").flatten().map(|entry| entry.path());
        folders
            .filter(is_resolver)
            .filter_map(|folder| folder.file_name()?.to_str()?.parse().ok())
            .collect()
    }

    /// Deletes what the nodes of a machine keep in `/run`. Their resolver then ends.
    pub(crate) fn remove_routers(&self, machine: usize) {
        fs::remove_dir_all(format!("/run/swarmd-network/{}", self.number(machine))).ok();
        fs::remove_file(format!("/run/swarmd-keys/{}", self.number(machine))).ok();
        for router in self.routers(machine) {
            Command::new("ip").args(["netns", "del", &router]).status().ok();
        }
    }

    /// The name of a machine's namespace, or for `None` that of the switch.
    fn name(&self, machine: Option<usize>) -> String {
        let prefix = &self.prefix;
        machine
            .map_or_else(|| format!("{prefix}-{SWITCH}"), |machine| format!("{prefix}-{machine}"))
    }

    fn ip(&self, machine: Option<usize>, line: &str) {
        run(&format!("-n {} {line}", self.name(machine)));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        (0..self.machines).for_each(|machine| self.remove_routers(machine));
        for machine in (0..self.machines).map(Some).chain([None]) {
            let removed = Command::new("ip").args(["netns", "del", &self.name(machine)]).status();
            removed.ok();
        }
    }
}

/// Runs a closure whose sockets are in another network namespace.
pub(crate) fn within<T: Send>(network: &Path, what: impl FnOnce() -> T + Send) -> T {
    let file = fs::File::open(network).expect("the network exists");
    // The thread stays in the other namespace, so it runs nothing else.
    thread::scope(|scope| {
        let inside = scope.spawn(|| {
            setns(file.as_fd(), CloneFlags::CLONE_NEWNET).expect("it can be entered");
            what()
        });
        inside.join().expect("it does not fail")
    })
}

fn run(line: &str) {
    let output = Command::new("ip").args(line.split_whitespace()).output().expect("ip starts");
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
}
