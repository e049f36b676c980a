//! A server with the projects that the `record.sh` of a release has deployed.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sys::signal::Signal;

use super::{
    outputs_of,
    project::{IP, check_stop_and_down, manager_beside, swarmctl_beside},
    restore_file, unpack, unpack_state,
};
use crate::{
    checks::require,
    containers::await_containers,
    daemon::{Daemon, eventually},
    docker_engine::{COMMAND, Engine},
    http_routes::https_get_with_headers,
    network::within,
};

/// The header for the user `ann` with the password `test-password`.
pub(super) const LOGIN: &str = "Authorization: Basic YW5uOnRlc3QtcGFzc3dvcmQ=\r\n";

/// The servers of one release must run one after the other, because they have the same node ID and the same folder
/// of projects.
pub(super) struct Server {
    pub(super) manager: Daemon,
    pub(super) engine: Engine,
    /// The commit, which is also the name of its folder in `tests/data`.
    release: &'static str,
}

impl Server {
    /// A server with the folders and images of the projects, whose manager is not started yet.
    pub(super) fn prepare(release: &'static str) -> Self {
        let engine = Engine::isolated();
        engine.import("database:1", &format!("{COMMAND}\nVOLUME /state"));
        let server = Self { manager: manager_beside(&engine), engine, release };

        fs::remove_dir_all(server.projects()).ok();
        unpack(&format!("{release}/deployed-projects.tar.gz"), &server.projects());
        server
    }

    /// Starts a server with the state directory and the Docker volumes that the release has left.
    pub(super) fn upgraded(release: &'static str) -> Self {
        let mut server = Self::prepare(release);

        server.engine.end(Signal::SIGTERM);
        let volumes = server.engine.folder().join("data/volumes");
        fs::remove_dir_all(&volumes).expect("the engine has created it");
        unpack(&format!("{release}/engine-volumes.tar.gz"), &volumes);
        server.engine.launch();

        unpack_state(&server.manager, &format!("state-{release}.tar.gz"));
        server.manager.launch();
        server
    }

    /// Starts the manager with the state in one of the release's backups.
    /// The path of the backup may also be absolute.
    pub(super) fn restore_state(&mut self, backup: &str) {
        restore_file(&self.manager, &self.files(), backup);
        self.manager.launch();
    }

    pub(super) fn restore_volumes(&self, backup: &str) {
        let line = format!("volume restore --passphrase-file passphrase {backup}");
        let restored = outputs_of(self.swarmctl(&line).current_dir(self.files()));
        restored.unwrap_or_else(|error| panic!("{line}: {error}"));
    }

    /// The folder with the backups, their passphrase, and the root certificate of the cluster's routes.
    pub(super) fn files(&self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(self.release)
    }

    /// The folder from which the projects were deployed. The cluster has stored this path for their bind mounts.
    pub(super) fn projects(&self) -> PathBuf {
        PathBuf::from(format!("/tmp/swarm-{}", self.release))
    }

    /// Edits a file below [`Self::projects`].
    pub(super) fn write(&self, path: &str, text: &str) {
        fs::write(self.projects().join(path), text).expect("it is writable");
    }

    /// Waits for the only container of a service, and returns its name.
    #[track_caller]
    pub(super) fn container(&self, service: &str) -> String {
        await_containers(&self.manager, &self.engine, service, 1).remove(0)
    }

    /// Returns the content of files in the only container of a service.
    #[track_caller]
    pub(super) fn read(&self, service: &str, pattern: &str) -> String {
        self.engine.shell(&self.container(service), &format!("cat {pattern}"))
    }

    /// Runs `swarmctl` in the folder of a project, and returns both its outputs.
    pub(super) fn try_run(&self, project: &str, line: &str) -> Result<String, String> {
        outputs_of(self.swarmctl(line).current_dir(self.projects().join(project)))
    }

    #[track_caller]
    pub(super) fn run(&self, project: &str, line: &str) -> String {
        self.try_run(project, line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// A command in the network of the manager, with the records that the release's client has kept.
    fn swarmctl(&self, line: &str) -> Command {
        let mut command = swarmctl_beside(&self.manager, &self.engine, line);
        command.env("XDG_STATE_HOME", self.projects().join("client-state"));
        command
    }

    pub(super) fn check_stop_and_down(&self) {
        check_stop_and_down(&self.manager, &self.engine);
    }

    /// Waits for a response of any status, with a certificate under the root that the release has created.
    #[track_caller]
    pub(super) fn await_response(&self, host: &str, headers: &str, expected: &str) {
        let root = fs::read_to_string(self.files().join("http-root.pem")).expect("test data");
        let get = || https_get_with_headers(IP, 443, host, &root, headers);

        eventually(&format!("{expected:?} from {host}"), || {
            let page = within(&self.engine.network(), get)?;
            require(page.response.contains(expected), page.response)
        });
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        fs::remove_dir_all(self.projects()).ok();
    }
}
