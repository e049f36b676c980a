//! Compares `swarmctl backup run` and `swarmctl restore` with plain restic, on one server that also has the destination.
//! `cargo bench -p tests --bench backups` prints the figures. It needs root, Docker Engine, restic and rclone.
//!
//! The large project has 5 GiB in 100,000 files, or the MiB in `SWARM_BENCH_MIB` in files of the same size. The small one has a
//! twentieth of that. The temporary folder needs a disk with room for five times the data, beside a free fifth.

#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "it needs no spec")]
mod common;
#[path = "../network/hosts.rs"]
#[expect(dead_code, reason = "it enters no container")]
mod hosts;
#[path = "../../tests/e2e/network.rs"]
#[expect(dead_code, reason = "it cuts no link")]
mod machines;
mod watch;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use common::binary;
use hosts::{Hosts, IMAGE, retry};
use tempfile::TempDir;
use watch::{Freezer, Observed, observe, seconds};

const DEFAULT_MIB: u64 = 5 << 10;
const FILE_BYTES: u64 = (DEFAULT_MIB << 20) / 100_000;

/// Each round changes one file in each folder.
const FILES_PER_FOLDER: u64 = 100;
const ROUNDS: usize = 3;

const SERVER: usize = 0;

/// Runs a script in a folder, and panics if it fails.
fn shell(folder: &Path, script: &str) {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(folder).stdin(Stdio::null());

    let output = command.output().expect("a shell");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

struct Server {
    hosts: Hosts,
    /// It has the projects, the destination and the repositories of plain restic.
    folder: TempDir,
    daemon_pid: String,
}

impl Server {
    fn start() -> Self {
        let hosts = Hosts::start(1);
        let [daemon_socket, _] = hosts.sockets(SERVER);
        let lock = fs::read_to_string(daemon_socket.with_file_name("state/swarmd.lock"));

        let daemon_pid = lock.expect("the daemon runs").trim().to_owned();
        Self { hosts, folder: TempDir::new().expect("a folder"), daemon_pid }
    }

    fn swarmctl(&self, folder: &Path, line: &str) {
        let [daemon_socket, engine_socket] = self.hosts.sockets(SERVER);
        let mut command = Command::new(binary().with_file_name("swarmctl"));
        command.arg("--socket").arg(daemon_socket.with_file_name("control")).args(line.split(' '));
        command.env("DOCKER_HOST", format!("unix://{}", engine_socket.display()));
        command.env("XDG_STATE_HOME", self.folder.path()).current_dir(folder);

        let output = command.stdin(Stdio::null()).output().expect("swarmctl starts");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Deploys a project, and fills its volume with random bytes.
    fn deploy(&self, name: &'static str, mebibytes: u64) -> Project<'_> {
        let folder = self.folder.path().join(name);
        let service = format!(
            "{{image: '{IMAGE}', network_mode: none, stop_signal: SIGKILL, volumes: [data:/data]}}"
        );
        let file = format!("{{name: {name}, services: {{db: {service}}}, volumes: {{data: }}}}");
        fs::create_dir(&folder).expect("a folder");
        fs::write(folder.join("compose.yml"), file).expect("a file");
        self.swarmctl(&folder, "up");

        let inspection = format!("volume inspect --format {{{{.Mountpoint}}}} {name}_data");
        let data = PathBuf::from(self.hosts.docker(SERVER, &inspection));
        let folder_bytes = FILES_PER_FOLDER * FILE_BYTES;
        let folders = ((mebibytes << 20) / folder_bytes).max(1);
        let fill = format!(
            "for n in $(seq {folders}); do
                mkdir $n; head -c {folder_bytes} /dev/urandom | split -b {FILE_BYTES} -d -a 3 - $n/
            done; sync -f ."
        );
        shell(&data, &fill);

        println!("{name}: {mebibytes} MiB in {} files", folders * FILES_PER_FOLDER);
        Project { server: self, name, folder, data }
    }
}

struct Project<'p> {
    server: &'p Server,
    name: &'static str,
    folder: PathBuf,
    data: PathBuf,
}

/// The same job, done by both tools.
struct Round {
    ours: Observed,
    plain_seconds: f64,
}

impl Round {
    fn ratio(&self) -> f64 {
        self.ours.seconds / self.plain_seconds
    }

    fn print(&self, label: &str) {
        let Observed { seconds, pause_seconds, memory_mib } = self.ours;
        println!(
            "  {label}: {seconds:.1} s, restic {:.1} s, ratio {:.2}; pause {pause_seconds:.2} s; swarmd {memory_mib:.0} MiB",
            self.plain_seconds,
            self.ratio()
        );
    }
}

impl Project<'_> {
    fn container_pid(&self) -> String {
        let hosts = &self.server.hosts;
        let container = retry(|| hosts.container(SERVER, &format!("{}_db", self.name)));

        hosts.docker(SERVER, &format!("inspect --format {{{{.State.Pid}}}} {container}"))
    }

    /// Neither tool has to wait for the disk to take what was written before it.
    fn run_ours(&self, line: &str) -> Observed {
        let freezer = Freezer::of_process(&self.container_pid());
        shell(&self.folder, "sync -f .");

        observe(&self.server.daemon_pid, &freezer, || self.server.swarmctl(&self.folder, line))
    }

    fn run_restic(&self, line: &str) -> f64 {
        let restic =
            "RESTIC_PASSWORD=bench restic --quiet --repo ../plain-$NAME --cache-dir ../cache";
        let script = format!("NAME={}; {restic} {line}", self.name);
        shell(&self.folder, "sync -f .");

        seconds(|| shell(&self.folder, &script))
    }

    fn back_up(&self, command: &str) -> Round {
        let pid = self.container_pid();
        let ours = self.run_ours(command);
        assert_eq!(self.container_pid(), pid, "the backup has stopped the task: is the disk full?");

        Round { ours, plain_seconds: self.run_restic(&format!("backup {}", self.data.display())) }
    }

    fn compare_backups(&self, first_command: &str) {
        self.run_restic("init");
        self.back_up(first_command).print("first backup");

        let change =
            |round| format!("for n in *; do head -c {FILE_BYTES} /dev/urandom >$n/00{round}; done");
        for round in 0..ROUNDS {
            shell(&self.data, &change(round));
            self.back_up(&format!("backup run -p {}", self.name)).print("backup of 1 % changes");
        }
    }

    fn compare_restores(&self) {
        let plain_seconds = self.run_restic("restore latest --target ../restored");
        shell(&self.folder, "rm -r ../restored");

        // A restore that has done nothing must not count.
        shell(&self.data, "mv 1/099 1/mistake");
        let ours = self.run_ours("restore --yes");
        shell(&self.data, "test -s 1/099; test ! -e 1/mistake");

        Round { ours, plain_seconds }.print("restore");
    }
}

fn main() {
    let mebibytes = match env::var("SWARM_BENCH_MIB") {
        Ok(number) => number.parse().expect("SWARM_BENCH_MIB is a number"),
        Err(_) => DEFAULT_MIB,
    };
    let server = Server::start();
    let destination = server.folder.path().join("destination");
    fs::create_dir(&destination).expect("a folder");

    let small = server.deploy("small", mebibytes / 20);
    small.compare_backups(&format!("backup init {}", destination.display()));
    small.compare_restores();

    let large = server.deploy("large", mebibytes);
    large.compare_backups("backup run -p large");
    large.compare_restores();

    println!("small, beside the large project:");
    small.compare_restores();
}
