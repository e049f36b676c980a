//! One server, and the steps of `server.sh` on it.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io,
    process::{Output, Stdio},
    sync::OnceLock,
    time::Duration,
};

use futures_util::future::join_all;
use swarm_client::{
    Error,
    error::reason,
    ssh::{SshDestination, cluster_id_in, describe_failure, node_id_in, without_login_output},
};
use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

use super::package::{Package, PackageKind};
use crate::text;

const SCRIPT: &str = include_str!("server.sh");

/// How long one step may take. An upload or an installation can be slow.
const STEP_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How many servers one command takes. Each opens several connections at once.
const SERVERS_MAX: usize = 50;

/// What the check of a newly installed server has found.
#[derive(Clone, Copy)]
pub(super) struct Installation {
    pub(super) can_encrypt: bool,
}

/// A server as it was at the beginning of the command.
pub(super) struct Server {
    pub(super) destination: SshDestination,
    /// The ID of its node, if it is in a cluster.
    pub(super) node_id: Option<String>,
    /// It is set once this command has installed and checked the server.
    pub(super) installation: OnceLock<Installation>,
    /// The lines of the step `describe`.
    facts: BTreeMap<String, String>,
}

impl Server {
    /// Logs in to some servers one after the other, so that the questions of `ssh` do not overlap.
    pub(super) async fn describe_all(destinations: &[SshDestination]) -> Result<Vec<Self>, Error> {
        if destinations.len() > SERVERS_MAX {
            return Err(Error::usage(format!("name at most {SERVERS_MAX} servers at once")));
        }

        let mut servers = Vec::<Self>::new();
        for destination in destinations {
            let server = Self::describe(destination).await?;

            if let Some(same) = servers.iter().find(|other| other.is_same_machine(&server)) {
                let other = &same.destination;
                return Err(server.error(format!("it is the same server as {other}: name it once")));
            }
            servers.push(server);
        }
        Ok(servers)
    }

    pub(super) async fn describe(destination: &SshDestination) -> Result<Self, Error> {
        let mut server = Self {
            destination: destination.clone(),
            node_id: None,
            installation: OnceLock::new(),
            facts: BTreeMap::new(),
        };

        let lines = server.run(&["describe"]).await?;
        for (key, value) in lines.lines().filter_map(|line| line.split_once('=')) {
            server.facts.insert(key.to_owned(), value.to_owned());
        }

        let certificate = server.certificate();
        if !certificate.is_empty() {
            let damaged = || server.error("the certificate in its state directory is damaged");
            server.node_id = Some(node_id_in(&certificate).ok_or_else(damaged)?);
        }
        Ok(server)
    }

    fn fact(&self, key: &str) -> &str {
        self.facts.get(key).map_or("", String::as_str)
    }

    /// Returns the certificate of its node as PEM; empty if it is in no cluster.
    fn certificate(&self) -> String {
        self.fact("certificate").replace('|', "\n")
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        cluster_id_in(&self.certificate())
    }

    /// Returns the name that its node has, or will have.
    pub(super) fn hostname(&self) -> &str {
        self.fact("hostname")
    }

    /// Whether an address is that of one of its interfaces, or the one at which the user reaches it.
    pub(super) fn has_address(&self, address: &str) -> bool {
        let mut own = self.fact("addresses").split_whitespace();

        self.destination.host() == address || own.any(|own| own == address)
    }

    /// Whether it has a copy of the state of a cluster.
    pub(super) fn is_manager(&self) -> bool {
        self.node_id.is_some() && self.has("raft_log")
    }

    /// Returns what an unfinished `cluster rebuild` has noted there; empty if there is none.
    pub(super) fn rebuild_note(&self) -> &str {
        self.fact("rebuild_note")
    }

    fn has(&self, what: &str) -> bool {
        !self.fact(&format!("has_{what}")).is_empty()
    }

    fn is_same_machine(&self, other: &Self) -> bool {
        self.fact("machine") == other.fact("machine")
    }

    /// Returns what its `swarmd --version` prints; empty if it has no such program.
    pub(super) fn installed_version(&self) -> &str {
        self.fact("version")
    }

    /// Whether an installation was interrupted, so that the daemon may be older than its program.
    pub(super) fn needs_restart(&self) -> bool {
        self.has("restart_mark") || self.has("unfinished_package")
    }

    /// Whether the timer of release 0.6 makes backups here.
    pub(super) fn has_old_backup_timer(&self) -> bool {
        self.has("old_backup_timer")
    }

    /// Fails if the package cannot be installed here.
    pub(super) fn check_fits(&self, package: &Package) -> Result<(), Error> {
        if !self.has("systemd") {
            return Err(self.error("it has no systemd: install swarmd by hand"));
        }
        if self.has("own_unit") {
            return Err(self.error(
                "its swarmd.service has a command of its own: move those flags to /etc/default/swarmd first",
            ));
        }
        if let Some(system) = package.system().filter(|own| own != self.fact("system")) {
            return Err(self.error(format!(
                "it is {}, and the swarmd beside this swarmctl is for {system}: name a package \
                 for the server with --package",
                self.fact("system")
            )));
        }

        // The two kinds use different folders, and the files in /usr/local would hide the others.
        let is_debian = package.kind == PackageKind::Debian;
        let has_files = !self.installed_version().is_empty() && !self.has("debian_package");
        if self.has("debian_package") && !is_debian {
            return Err(self.error("it has the Debian package: name a .deb file with --package"));
        }
        if is_debian && (has_files || !self.has("apt")) {
            return Err(self.error("it does not use the Debian package: name the tarball instead"));
        }
        Ok(())
    }

    /// Fails if the server cannot become a node, whatever is installed.
    pub(super) fn check_is_free(&self) -> Result<(), Error> {
        if self.fact("docker_swarm") == "hung" {
            return Err(self.error("its Docker has not answered within 20 s: restart Docker there"));
        }
        if !["", "inactive"].contains(&self.fact("docker_swarm")) {
            return Err(self.error(
                "its Docker is in a swarm: run `docker swarm leave` there, or migrate that swarm \
                 as the manual describes",
            ));
        }

        if self.has("settings_without_idle") {
            return Err(self.error(
                "its swarmd would create a cluster of its own: set SWARMD_IDLE=true in /etc/default/swarmd",
            ));
        }

        let missing = self.fact("missing_packages");
        if !missing.is_empty() && !self.has("apt") {
            return Err(self.error(format!("install these programs there first: {missing}")));
        }
        Ok(())
    }

    /// Installs what a node and its backups need, unless the server has it.
    pub(super) async fn install_requirements(&self) -> Result<(), Error> {
        self.install_with_backup_programs(self.fact("missing_packages")).await
    }

    /// Installs restic and rclone, unless the server has them.
    pub(super) async fn install_backup_programs(&self) -> Result<(), Error> {
        self.install_with_backup_programs("").await
    }

    async fn install_with_backup_programs(&self, others: &str) -> Result<(), Error> {
        let mut packages = Vec::from_iter(others.split_whitespace());
        let for_backups = Vec::from_iter(self.fact("missing_backup_packages").split_whitespace());

        if self.has("apt") {
            packages.extend(for_backups);
        } else if !for_backups.is_empty() {
            self.report(format!(
                "it has no apt: install {} for backups",
                for_backups.join(" and ")
            ));
        }
        if packages.is_empty() {
            return Ok(());
        }

        self.report(format!("installing {}", packages.join(", ")));
        self.run(&[&["install_packages"], &packages[..]].concat()).await.map(drop)
    }

    /// Unpacks a package without installing it, and uploads it first unless an earlier command has. Returns what its `swarmd --version` prints.
    pub(super) async fn stage(&self, package: &Package) -> Result<String, Error> {
        if self.fact("upload_checksum") != package.checksum {
            self.report("uploading swarmd");

            let mut command = self.command(&["receive"]);
            command.stdin(package.open()?);
            self.checked(&self.execute(command).await?)?;
        }

        Ok(self.run(&["stage", package.kind.name()]).await?.trim().to_owned())
    }

    /// Runs a step, and returns its standard output.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String, Error> {
        self.checked(&self.output_of(arguments).await?)
    }

    /// Runs a step whose output counts even if it fails.
    pub(super) async fn output_of(&self, arguments: &[&str]) -> Result<Output, Error> {
        let mut command = self.command(arguments);
        command.stdin(Stdio::null());

        self.execute(command).await
    }

    /// Runs a step that reads a text, which may be a secret, from its standard input.
    pub(super) async fn output_with_input(
        &self,
        arguments: &[&str],
        input: &str,
    ) -> Result<Output, Error> {
        let mut command = self.command(arguments);

        self.within_time(async {
            let mut child = command.spawn()?;
            let mut pipe = child.stdin.take().expect("it is a pipe");
            // If the step ends early, its output has the cause.
            let write = async move { pipe.write_all(input.as_bytes()).await.ok() };

            tokio::join!(write, child.wait_with_output()).1
        })
        .await
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        self.destination.command(SCRIPT, arguments)
    }

    async fn execute(&self, mut command: Command) -> Result<Output, Error> {
        self.within_time(command.output()).await
    }

    async fn within_time(
        &self,
        step: impl Future<Output = io::Result<Output>>,
    ) -> Result<Output, Error> {
        let Ok(ended) = timeout(STEP_TIMEOUT, step).await else {
            return Err(self.error("a step has not ended within 30 minutes"));
        };

        let output = ended.map_err(|error| self.error(reason(&error)))?;
        without_login_output(output).map_err(|cause| self.error(cause))
    }

    pub(super) fn checked(&self, output: &Output) -> Result<String, Error> {
        if !output.status.success() {
            return Err(self.error(describe_failure(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(super) fn report(&self, progress: impl Display) {
        text::report_line(format!("{}: {progress}", self.destination));
    }

    pub(super) fn in_other_cluster(&self) -> Error {
        self.error(
            "it is in another cluster: if that is not needed, run `swarmctl cluster leave` there",
        )
    }

    pub(super) fn error(&self, problem: impl Display) -> Error {
        Error::Failed(format!("{}: {problem}", self.destination))
    }
}

/// Lets the work on all servers end, so that one failure interrupts no other installation. Fails with all errors.
pub(super) async fn on_all<T>(
    work: impl IntoIterator<Item = impl Future<Output = Result<T, Error>>>,
) -> Result<Vec<T>, Error> {
    let mut results = Vec::new();
    let mut errors = Vec::new();

    for outcome in join_all(work).await {
        match outcome {
            Ok(result) => results.push(result),
            Err(error) => errors.push(error),
        }
    }
    Error::combined(errors).map(|()| results)
}
