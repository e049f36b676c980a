//! A Docker Engine for one test, with its own folders and socket. Needs root, and Debian's
//! `docker.io` and `busybox-static`. `docs/internals/docker-tests.md` describes how to test with another engine.

use std::{
    env, fs, io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    daemon::{Daemon, REFUSING_PROXY, eventually},
    fleet::lasting,
    network::Network,
    swarm,
};

/// An image that runs until it is stopped. No image can be pulled, so the tests create it from one
/// program.
pub(crate) const IMAGE: &str = "swarm-test:1";

/// The command of the image. The first process of a container ignores signals that it does not
/// handle.
pub(crate) const COMMAND: &str = r#"CMD ["sh","-c","trap exit TERM; sleep 1000000 & wait"]"#;

/// The names of the program in the image.
const PROGRAMS: [&str; 11] =
    ["cat", "false", "httpd", "id", "rm", "sh", "sleep", "stat", "stty", "true", "wget"];

/// The network bridge that an engine creates on this machine when it is in a cluster.
const BRIDGE: &str = "docker_gwbridge";

/// The variable with the program to start in place of `dockerd`.
const DOCKERD: &str = "SWARM_TEST_DOCKERD";

/// Runs a command with the file `$0` as the subordinate IDs of the machine.
const WITH_IDS: &str =
    r#"mount --bind "$0" /etc/subuid && mount --bind "$0" /etc/subgid && exec "$@""#;

/// The size of the file system of [`Engine::on_small_disk`].
pub(crate) const SMALL_DISK_BYTES: u64 = 512 << 20;

/// A `dockerd`. Dropping it ends it and its containers.
pub(crate) struct Engine {
    folder: TempDir,
    child: Option<Child>,
    /// Its listen address as a manager.
    address: String,
    /// Its network and the number of its machine there, unless it has the network of the test.
    network: Option<(Arc<Network>, usize)>,
}

impl Engine {
    /// Starts an engine in the network of the machine. Its containers have no network.
    pub(crate) fn start() -> Self {
        Self::start_in(None)
    }

    /// Starts an engine with a network of its own, to which its bridges, its packet filter and the
    /// ports of its containers belong. It reaches no registry.
    pub(crate) fn isolated() -> Self {
        Self::on(&Arc::new(Network::of(1)), 0)
    }

    /// Starts an isolated engine on one machine of a network.
    pub(crate) fn on(network: &Arc<Network>, machine: usize) -> Self {
        Self::start_in(Some((network.clone(), machine)))
    }

    /// Starts an isolated engine whose images and volumes have a file system of their own, which a test can fill.
    pub(crate) fn on_small_disk(network: &Arc<Network>, machine: usize) -> Self {
        let engine = Self::new(Some((network.clone(), machine)));
        let data = engine.folder().join("data");
        fs::create_dir(&data).expect("a folder");

        let size = format!("size={SMALL_DISK_BYTES}");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(data).status();
        assert!(mounted.expect("mount starts").success(), "the file system is mounted");
        engine.launched_with_image()
    }

    fn start_in(network: Option<(Arc<Network>, usize)>) -> Self {
        Self::new(network).launched_with_image()
    }

    fn new(network: Option<(Arc<Network>, usize)>) -> Self {
        let folder = tempfile::Builder::new().prefix("dk").tempdir().expect("a temporary folder");
        let address = match &network {
            Some((network, machine)) => format!("{}:2377", network.host(*machine)),
            None => lasting("docker").address,
        };
        Self { folder, child: None, address, network }
    }

    fn launched_with_image(mut self) -> Self {
        self.launch();
        self.pack();
        self.import(IMAGE, COMMAND);
        self
    }

    /// Starts the engine on its folders, and waits until it answers.
    pub(crate) fn launch(&mut self) {
        self.launch_with(&[]);
    }

    /// The same with additional flags.
    pub(crate) fn launch_with(&mut self, flags: &[&str]) {
        self.spawn(flags).expect("dockerd, of Debian's docker.io, starts");
        let ask = || self.try_docker("info").map_err(|error| format!("{error}\n{}", self.log()));
        eventually("an engine that answers", ask);
    }

    /// Starts the engine again with `userns-remap`, under which it has other images and containers.
    pub(crate) fn relaunch_remapped(&mut self) {
        self.end(Signal::SIGTERM);
        fs::write(self.folder().join("ids"), "daemon:200000:65536\n").expect("a file");
        fs::set_permissions(self.folder(), PermissionsExt::from_mode(0o711)).expect("its folder");
        self.launch_with(&["--userns-remap=daemon"]);
        self.import(IMAGE, COMMAND);
    }

    fn spawn(&mut self, flags: &[&str]) -> io::Result<()> {
        let path = |name: &str| self.folder.path().join(name);
        // Each of these programs replaces itself with the next one.
        let mut command = Command::new("env");
        if path("ids").exists() {
            command
                .args(["unshare", "--mount", "--propagation=slave", "sh", "-c", WITH_IDS])
                .arg(path("ids"));
        }
        if let Some((network, machine)) = &self.network {
            command.arg("nsenter").arg(format!("--net={}", network.file(*machine).display()));
        }
        command.arg(env::var_os(DOCKERD).unwrap_or_else(|| "dockerd".into()));
        if self.network.is_none() {
            command.args(["--iptables=false", "--bridge=none"]).env("HTTPS_PROXY", REFUSING_PROXY);
        }
        let child = command
            .arg("--data-root")
            .arg(path("data"))
            .arg("--exec-root")
            .arg(path("exec"))
            .arg("--pidfile")
            .arg(path("pid"))
            .args(["--host", &self.host()])
            .args(flags)
            // The engine starts its own program again for each container and layer, and such a short process spends
            // half of its time collecting garbage.
            .env("GOGC", "800")
            .stdout(Stdio::null())
            .stderr(fs::File::create(path("log"))?)
            .spawn()?;
        self.child = Some(child);
        Ok(())
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.folder.path().join("s")
    }

    /// Its address for clients.
    pub(crate) fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The file of its own network namespace.
    pub(crate) fn network(&self) -> PathBuf {
        let (network, machine) = self.network.as_ref().expect("it is isolated");
        network.file(*machine)
    }

    /// Runs a Docker command whose arguments can contain spaces, and returns its output.
    pub(crate) fn try_words(&self, words: &[&str]) -> Result<String, String> {
        let output = Command::new("docker").args(["--host", &self.host()]).args(words).output();
        let output = output.map_err(|error| format!("docker does not start: {error}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    pub(crate) fn try_docker(&self, line: &str) -> Result<String, String> {
        self.try_words(&line.split_whitespace().collect::<Vec<_>>())
    }

    #[track_caller]
    pub(crate) fn docker(&self, line: &str) -> String {
        self.try_docker(line).unwrap_or_else(|error| panic!("docker {line}: {error}"))
    }

    /// The path of the file system of all images, as a tar file.
    pub(crate) fn archive(&self) -> String {
        self.folder.path().join("image.tar").display().to_string()
    }

    /// Writes the file system of all images: one statically linked program with several names, and
    /// `/seed/file`.
    fn pack(&self) {
        let root = self.folder.path().join("image");
        let programs = root.join("bin");
        fs::create_dir_all(&programs).expect("a folder");
        fs::copy("/bin/busybox", programs.join("busybox")).expect("busybox-static is installed");
        for name in PROGRAMS {
            symlink("busybox", programs.join(name)).expect("a link");
        }
        fs::create_dir(root.join("seed")).expect("a folder");
        fs::write(root.join("seed/file"), "").expect("a file");
        let mut tar = Command::new("tar");
        let packed = tar.arg("-C").arg(root).args(["-cf", &self.archive(), "bin", "seed"]).status();
        assert!(packed.expect("tar starts").success(), "the image is packed");
    }

    /// Creates an image. `change` is an instruction such as `CMD`.
    #[track_caller]
    pub(crate) fn import(&self, image: &str, change: &str) {
        let imported = self.try_words(&["import", "--change", change, &self.archive(), image]);
        imported.expect("the image is imported");
    }

    /// Joins the cluster of a manager, and returns the node ID.
    pub(crate) fn join(&self, manager: &Daemon, role: &str) -> String {
        let (token, there) = (swarm::token(manager, role), swarm::address(manager));
        let here = &self.address;
        self.docker(&format!(
            "swarm join --token {token} --listen-addr {here} --advertise-addr {here} {there}"
        ));
        self.docker("info --format {{.Swarm.NodeID}}")
    }

    /// Creates a cluster that writes a snapshot after every few entries.
    pub(crate) fn found(&self) {
        let here = &self.address;
        self.docker(&format!(
            "swarm init --listen-addr {here} --advertise-addr {here} --snapshot-interval 10"
        ));
    }

    /// The arguments with which a daemon joins through this engine.
    pub(crate) fn invitation(&self, role: &str) -> [String; 4] {
        let token = self.docker(&format!("swarm join-token --quiet {role}"));
        ["--join-addr".to_owned(), self.address.clone(), "--join-token".to_owned(), token]
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// The running containers of a service in the order of their names: their IDs if Compose would name them so, or else their names.
    pub(crate) fn running(&self, service: &str) -> Result<Vec<String>, String> {
        let filter = format!("--filter label=com.docker.swarm.service.name={service}");
        let listed =
            self.try_docker(&format!("ps {filter} --format {{{{.Names}}}}/{{{{.ID}}}}"))?;
        let mut containers: Vec<_> =
            listed.lines().filter_map(|line| line.split_once('/')).collect();
        containers.sort_unstable();

        // A name such as `shop-web-1` passes from one container to the next.
        let compose_prefix = format!("{}-", service.replacen('_', "-", 1));
        let lasting = |(name, id): (&str, &str)| {
            if name.starts_with(&compose_prefix) { id } else { name }.to_owned()
        };
        Ok(containers.into_iter().map(lasting).collect())
    }

    /// Everything that the engine knows of a container.
    #[track_caller]
    pub(crate) fn inspect(&self, container: &str) -> Value {
        let text = self.docker(&format!("inspect {container}"));
        let mut found: Value = serde_json::from_str(&text).expect("JSON");
        found[0].take()
    }

    /// Runs a shell script in a container, and returns its output.
    pub(crate) fn try_shell(&self, container: &str, script: &str) -> Result<String, String> {
        self.try_words(&["exec", container, "sh", "-c", script])
    }

    #[track_caller]
    pub(crate) fn shell(&self, container: &str, script: &str) -> String {
        self.try_shell(container, script).unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Waits until the engine has no container and no network of a `swarmd` node, and no volume.
    #[track_caller]
    pub(crate) fn await_clean(&self) {
        eventually("an engine without leftovers", || {
            let containers = "ps --all --filter label=swarm.executor=swarmd --format {{.Names}}";
            let networks = "network ls --filter label=swarm.executor=swarmd --format {{.Name}}";
            let left = [containers, networks, "volume ls --quiet"].map(|line| self.docker(line));
            if left.iter().all(String::is_empty) { Ok(()) } else { Err(format!("{left:?}")) }
        });
    }

    /// Kills the main process of a container. Unlike `docker kill`, that does not count as a stop by an operator.
    pub(crate) fn crash(&self, container: &str) {
        let pid = self.inspect(container)["State"]["Pid"].as_i64().filter(|pid| *pid > 0);
        if let Some(pid) = pid.and_then(|pid| i32::try_from(pid).ok()) {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
    }

    /// Kills all containers, ends the engine, and removes the routers of its machine. The page cache survives.
    pub(crate) fn cut_power(&mut self) {
        for container in self.docker("ps --quiet").lines() {
            self.crash(container);
        }
        self.end(Signal::SIGTERM);

        let (network, machine) = self.network.as_ref().expect("it is isolated");
        network.remove_routers(*machine);
        eventually("the end of the routers", || match network.run(*machine, "ip link") {
            links if links.contains(": sw4") => Err(links),
            _ => Ok(()),
        });
    }

    /// Sends a signal to the engine, if it runs.
    pub(crate) fn signal(&self, signal: Signal) {
        let Some(child) = &self.child else { return };
        let pid = i32::try_from(child.id()).expect("a process id");
        kill(Pid::from_raw(pid), signal).expect("it runs");
    }

    pub(crate) fn end(&mut self, signal: Signal) {
        self.signal(signal);
        let Some(mut child) = self.child.take() else { return };
        child.wait().expect("it can be waited for");
        // The next engine would connect to a containerd that is about to end.
        eventually("the end of containerd", || match self.containerd() {
            Some(pid) if Path::new("/proc").join(&pid).exists() => Err(pid),
            Some(_) | None => Ok(()),
        });
    }

    fn containerd(&self) -> Option<String> {
        fs::read_to_string(self.folder.path().join("exec/containerd/containerd.pid")).ok()
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // A test may have failed while it had suspended the engine.
        self.signal(Signal::SIGCONT);
        // The containers of a killed engine run on until another one ends them.
        if self.child.is_none() && self.spawn(&[]).is_ok() {
            let mut attempts = 0..100;
            while self.try_docker("info").is_err() && attempts.next().is_some() {
                thread::sleep(Duration::from_millis(100));
            }
        }
        self.try_docker("swarm leave --force").ok();
        let containers = self.try_docker("ps --quiet --all").unwrap_or_default();
        self.try_docker(&format!("rm --force --volumes {containers}")).ok();
        self.end(Signal::SIGTERM);
        // A folder with mounts cannot be removed. An engine mounts its folder on itself, and a
        // killed one also leaves the file systems of its containers.
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let targets = mounts.lines().rev().filter_map(|line| line.split(' ').nth(1));
        for target in targets.filter(|target| Path::new(target).starts_with(self.folder.path())) {
            Command::new("umount").args(["--lazy", target]).status().ok();
        }
        if self.network.is_none() {
            Command::new("ip").args(["link", "del", BRIDGE]).status().ok();
        }
    }
}
