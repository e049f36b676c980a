//! Blank servers with `sshd` and Docker, and a laptop that can log in to them. Each server has its own network, processes and
//! system folders, so `swarmd` is installed at its usual paths.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
};

use tempfile::TempDir;

use crate::{daemon::eventually, network::Network, released::Version};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/blank_servers/files");

/// The names of the servers. Each has the users `root` and `deploy`, who may use `sudo`.
pub(super) const SERVERS: [&str; 3] = ["a", "b", "c"];

/// Makes `sshd` answer each further session with an error, also within an open connection.
const BLOCK_LOGINS: &str = "echo 'echo Permission denied >&2; exit 1' >/etc/login.sh";

/// The number of the laptop in the network.
const LAPTOP: usize = SERVERS.len();

/// All machines in the order of their numbers. Only some tests start the servers behind the laptop.
const MACHINES: [&str; 7] = ["a", "b", "c", "laptop", "d", "e", "f"];

pub(super) struct Machines {
    /// The end of each of these ends all processes of its server.
    servers: BTreeMap<&'static str, Child>,
    pub(super) network: Network,
    folder: TempDir,
}

impl Machines {
    /// Starts blank servers, and a laptop that has this version of the programs.
    pub(super) fn start(version: Version) -> Self {
        let mut machines = Self::without_servers(version);

        machines.boot(&SERVERS);
        machines
    }

    pub(super) fn without_servers(version: Version) -> Self {
        let folder = TempDir::new().expect("a folder");
        let machines =
            Self { servers: BTreeMap::new(), network: Network::of(MACHINES.len()), folder };

        machines.equip_laptop();
        machines.install_on_laptop(version);
        machines
    }

    /// Starts blank servers, and waits until they answer.
    pub(super) fn boot(&mut self, names: &[&'static str]) {
        for name in names {
            let number = number_of(name);
            let mut boot = self.command_on(number);
            boot.args(["unshare", "--mount", "--uts", "--pid", "--kill-child", "--mount-proc"]);
            boot.arg(format!("{FILES}/boot.sh")).arg(self.folder.path()).arg(name);
            boot.arg(self.network.host(number)).stdin(Stdio::null());

            self.servers.insert(name, boot.spawn().expect("nsenter starts"));
        }

        for name in names {
            eventually("a server that answers", || self.try_run(&format!("ssh root@{name} true")));
        }
    }

    /// Ends all processes of a server, whose address then answers nothing.
    pub(super) fn power_off(&mut self, name: &str) {
        self.unplug(number_of(name));

        let server = self.servers.get_mut(name).expect("it has booted");
        server.kill().ok();
        server.wait().ok();
    }

    pub(super) fn address_of(&self, name: &str) -> String {
        self.network.host(number_of(name))
    }

    /// Returns a path in the folder that all machines see.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Gives the laptop its key, and a configuration of `ssh` that names the servers.
    fn equip_laptop(&self) {
        for name in ["bin", "laptop", "shop"] {
            fs::create_dir(self.path(name)).expect("a folder");
        }
        fs::copy(format!("{FILES}/systemctl.sh"), self.path("systemctl")).expect("a copy");

        let top = self.folder.path().display();
        let mut settings = format!(
            "IdentityFile {top}/key\nBatchMode yes\nLogLevel ERROR\nStrictHostKeyChecking \
             accept-new\nUserKnownHostsFile {top}/known_hosts\n"
        );
        for (number, name) in MACHINES.into_iter().enumerate() {
            settings += &format!("Host {name}\nHostName {}\n", self.network.host(number));
        }
        fs::write(self.path("ssh_config"), settings).expect("a file");
        for program in ["ssh", "sftp"] {
            let script = format!("exec /usr/bin/{program} -F {top}/ssh_config \"$@\"");
            write_script(&self.path("bin").join(program), &script);
        }

        self.run(&format!("ssh-keygen -q -t ed25519 -N '' -f {top}/key"));
    }

    /// Gives the laptop a `swarmctl`, and the `swarmd` that this installs on servers.
    pub(super) fn install_on_laptop(&self, version: Version) {
        let built = version.program("swarmctl");
        let installed = self.path("bin/swarmctl");

        // Debug builds are too large to upload in a test.
        self.run(&format!("strip -o {} {}", installed.display(), built.display()));
        self.write_daemon(version, "");
    }

    /// Puts a `swarmd` beside the laptop's `swarmctl`. It runs the program under test, but claims
    /// another version.
    pub(super) fn offer_daemon(&self, version: &str) {
        self.write_daemon(Version::UnderTest, &claim_of_version(version));
    }

    /// Like [`Self::offer_daemon`], but a server refuses all further scripts once it has started this
    /// daemon.
    pub(super) fn offer_daemon_that_blocks_logins(&self, version: &str) {
        let claim = claim_of_version(version);
        // Only the service starts the daemon without arguments.
        let block_logins = format!("if [ $# = 0 ]; then {BLOCK_LOGINS}; fi");

        self.write_daemon(Version::UnderTest, &format!("{claim}\n{block_logins}"));
    }

    /// Puts a `swarmd` beside the laptop's `swarmctl` whose check finds no WireGuard.
    pub(super) fn offer_daemon_without_wireguard(&self) {
        let check =
            "if [ \"$1\" = check ]; then echo 'warning wireguard the kernel has none'; exit; fi";

        self.write_daemon(Version::UnderTest, check);
    }

    /// Makes all servers run the laptop's scripts again.
    pub(super) fn allow_logins(&self) {
        for name in SERVERS {
            self.run_at_each_login(name, "");
        }
    }

    /// Makes a server run some shell commands before each script.
    pub(super) fn run_at_each_login(&self, name: &str, commands: &str) {
        fs::write(self.path(name).join("etc/login.sh"), commands).expect("a file");
    }

    /// Returns how many logins a server has accepted.
    pub(super) fn login_count(&self, name: &str) -> usize {
        let log = fs::read_to_string(self.path(name).join("sshd.log")).expect("it has booted");
        log.matches("Accepted publickey").count()
    }

    /// Writes the laptop's `swarmd`: a script that runs some shell commands, and then the program.
    fn write_daemon(&self, version: Version, first_commands: &str) {
        let program = version.program("swarmd");
        let script = format!("{first_commands}\nexec {} \"$@\"", program.display());

        write_script(&self.path("bin/swarmd"), &script);
    }

    fn command_on(&self, machine: usize) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.network.file(machine).display()));
        command
    }

    /// Prepares a script for the laptop, in the folder `shop`. Its errors go to its standard output.
    pub(super) fn shell(&self, script: &str) -> Command {
        let programs = env::var("PATH").expect("a path");
        let mut command = self.command_on(LAPTOP);
        command.args(["sh", "-ec", &format!("exec 2>&1; {script}")]).current_dir(self.path("shop"));
        command.env("PATH", format!("{}:{programs}", self.path("bin").display()));
        command.env("XDG_CONFIG_HOME", self.path("laptop"));
        command.env_remove("SWARM_SOCKET").env_remove("SWARM_CONTEXT");
        command
    }

    /// Runs a script on the laptop. Returns all that it has printed.
    pub(super) fn try_run(&self, script: &str) -> Result<String, String> {
        let output = self.shell(script).output().expect("nsenter starts");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        match self.try_run(script) {
            Ok(printed) => printed,
            Err(printed) => panic!("{script}\n{printed}"),
        }
    }

    #[track_caller]
    pub(super) fn refused(&self, script: &str) -> String {
        self.try_run(script).expect_err(script)
    }

    /// Runs a command on the laptop, and kills it as soon as it has printed some words.
    #[track_caller]
    pub(super) fn kill_after(&self, line: &str, words: &str) {
        let mut shell = self.shell(&format!("exec {line}"));
        let mut child =
            shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("it starts");

        let mut printed = String::new();
        let mut output = BufReader::new(child.stdout.take().expect("it is a pipe"));
        while !printed.contains(words) && output.read_line(&mut printed).expect("a line") > 0 {}

        child.kill().ok();
        child.wait().ok();
        eprintln!("$ {line}\n{printed}(killed)");
        assert!(printed.contains(words), "it has not printed `{words}`");
    }

    pub(super) fn write_project(&self, text: &str) {
        fs::write(self.path("shop/compose.yaml"), text).expect("a file");
    }

    pub(super) fn unplug(&self, server: usize) {
        self.network.unplug(server);
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for (name, server) in &mut self.servers {
            server.kill().ok();
            server.wait().ok();

            if thread::panicking() {
                let log = self.folder.path().join(name).join("lib/swarmd.log");
                eprintln!("-- {name}\n{}", fs::read_to_string(log).unwrap_or_default());
            }
        }
    }
}

pub(super) fn number_of(name: &str) -> usize {
    MACHINES.iter().position(|known| *known == name).expect("a known machine")
}

/// Returns the shell command with which a script answers `--version`.
fn claim_of_version(version: &str) -> String {
    format!("[ \"$*\" != --version ] || exec echo 'swarmd {version}'")
}

fn write_script(path: &Path, body: &str) {
    fs::write(path, format!("#!/bin/sh\n{body}\n")).expect("a file");
    fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("a mode");
}
