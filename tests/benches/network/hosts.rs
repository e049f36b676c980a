//! Hosts with an engine each: some are nodes of `swarmd`, and two are a Docker swarm.

use std::{
    fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::TempDir;

use crate::{common::binary, machines::Network};

/// A web server, which ignores SIGTERM.
pub(crate) const IMAGE: &str = "swarm-bench:1";

/// Dropping it ends all processes and containers.
pub(crate) struct Hosts {
    folder: TempDir,
    processes: Vec<Child>,
    pub(crate) network: Network,
}

/// Waits two minutes at most for a value.
#[track_caller]
pub(crate) fn retry<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let pause = || thread::sleep(Duration::from_millis(200));
    (0..600).find_map(|_| attempt().ok_or_else(pause).ok()).expect("it comes true")
}

fn output(command: &mut Command, line: &str) -> Option<String> {
    let output = command.args(line.split_whitespace()).output().expect("it starts");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Hosts {
    /// The first `nodes` hosts run `swarmd`.
    pub(crate) fn start(nodes: usize) -> Self {
        let network = Network::of(nodes + 2);
        let folder = tempfile::tempdir().expect("a folder");
        let mut hosts = Self { folder, processes: Vec::new(), network };
        let (path, root) =
            (hosts.folder.path().display().to_string(), hosts.folder.path().join("image"));
        fs::create_dir_all(root.join("bin")).expect("a folder");
        fs::copy("/bin/busybox", root.join("bin/busybox")).expect("busybox-static is installed");
        symlink("busybox", root.join("bin/sh")).expect("a link");
        output(&mut Command::new("tar"), &format!("-C {path}/image -cf {path}/image.tar bin"))
            .expect("an archive");
        for host in 0..nodes + 2 {
            let own = format!("{path}/{host}");
            hosts.spawn(host, &format!(
                "dockerd --data-root {own}/data --exec-root {own}/exec --pidfile {own}.pid --host unix://{own}.sock"
            ));
            let mut import = hosts.docker_command(host);
            import.args(["import", "-c", r#"CMD ["busybox","httpd","-f"]"#]);
            import.args([&format!("{path}/image.tar"), IMAGE]);
            retry(|| output(&mut import, ""));
        }
        let mut invitation = String::new();
        for host in 0..nodes {
            let (own, address) = (format!("{path}/{host}"), hosts.network.host(host));
            hosts.spawn(
                host,
                &format!(
                    "{} --hostname h{host} -d {own}/state --listen-control-api {own}/control \
                 --listen-docker-api {own}/docker \
                 --listen-remote-api {address}:4242 --engine-addr unix://{own}.sock {invitation}",
                    binary().display()
                ),
            );
            let page = hosts.swarmctl("cluster inspect default");
            let token =
                page.split_whitespace().find(|word| word.starts_with("SWMTKN")).expect("a token");
            invitation = format!("--join-addr {}:4242 --join-token {token}", hosts.network.host(0));
        }
        let address = hosts.network.host(nodes);
        hosts.docker(nodes, &format!("swarm init --advertise-addr {address}"));
        let token = hosts.docker(nodes, "swarm join-token --quiet worker");
        hosts.docker(nodes + 1, &format!("swarm join --token {token} {address}:2377"));
        hosts
    }

    /// The Docker API of the `swarmd` on a host, and that of its engine.
    pub(crate) fn sockets(&self, host: usize) -> [PathBuf; 2] {
        ["/docker", ".sock"].map(|end| self.folder.path().join(format!("{host}{end}")))
    }

    fn spawn(&mut self, host: usize, line: &str) {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.network.file(host).display()))
            .args(line.split_whitespace());
        self.processes
            .push(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts"));
    }

    #[track_caller]
    pub(crate) fn swarmctl(&self, line: &str) -> String {
        let (program, socket) =
            (binary().with_file_name("swarmctl"), self.folder.path().join("0/control"));
        retry(|| output(Command::new(&program).env("SWARM_SOCKET", &socket), line))
    }

    fn docker_command(&self, host: usize) -> Command {
        let mut command = Command::new("docker");
        command.arg(format!("--host=unix://{}", self.sockets(host)[1].display()));
        command
    }

    pub(crate) fn try_docker(&self, host: usize, line: &str) -> Option<String> {
        output(&mut self.docker_command(host), line)
    }

    #[track_caller]
    pub(crate) fn docker(&self, host: usize, line: &str) -> String {
        self.try_docker(host, line).expect(line)
    }

    /// The running container of a service.
    pub(crate) fn container(&self, host: usize, service: &str) -> Option<String> {
        self.try_docker(host, &format!("ps --quiet --filter name={service}"))
            .filter(|id| !id.is_empty())
    }

    /// The network namespace of a container.
    pub(crate) fn namespace(&self, host: usize, container: &str) -> PathBuf {
        let pid = self.docker(host, &format!("inspect --format {{{{.State.Pid}}}} {container}"));
        format!("/proc/{pid}/ns/net").into()
    }
}

impl Drop for Hosts {
    /// The nodes end first, and each engine stops its containers.
    fn drop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            kill(Pid::from_raw(process.id() as i32), Signal::SIGTERM).ok();
            process.wait().ok();
        }
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let targets = mounts.lines().rev().filter_map(|line| line.split(' ').nth(1));
        for target in targets.filter(|target| PathBuf::from(target).starts_with(self.folder.path()))
        {
            output(&mut Command::new("umount"), &format!("--lazy {target}"));
        }
    }
}
