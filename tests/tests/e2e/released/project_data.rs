//! The state directory and the backup of 0.4.0 (`8d703e65`) keep each kind of data that a Compose project can have.
//!
//! `tests/data/8d703e65/record.sh` has deployed the projects beside it, and written the data. The manager's certificate
//! is valid until 2036.

use std::{fs, path::Path};

use nix::sys::signal::Signal;

use super::{
    project::{IP, manager_beside},
    restore_backup, unpack, unpack_state,
};
use crate::{
    checks::require,
    containers::await_containers,
    daemon::{Daemon, eventually, swarmctl},
    docker_engine::{COMMAND, Engine},
    http_routes::https_get_with_headers,
    network::within,
    volume_data::assert_has,
    volumes::await_output,
};

/// The folder with the backup, its passphrase, and the root certificate of the cluster's routes.
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/8d703e65");

/// The folder from which the projects were deployed. The cluster has stored this path for their bind mounts.
const PROJECTS: &str = "/tmp/swarm-8d703e65";

/// The header for the user `ann` with the password `test-password`.
const LOGIN: &str = "Authorization: Basic YW5uOnRlc3QtcGFzc3dvcmQ=\r\n";

/// The two servers run one after the other, because they have the same node ID and the same folder of projects.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn state_directory_and_backup_of_8d703e65_keep_the_data_of_their_projects() {
    Server::upgraded().check();
    Server::restored().check();

    fs::remove_dir_all(PROJECTS).expect("the test has created it");
}

struct Server {
    manager: Daemon,
    engine: Engine,
}

impl Server {
    /// A server with the folders and images of the projects, whose manager is not started yet.
    fn prepare() -> Self {
        fs::remove_dir_all(PROJECTS).ok();
        unpack("8d703e65/deployed-projects.tar.gz", Path::new(PROJECTS));

        let engine = Engine::isolated();
        engine.import("database:1", &format!("{COMMAND}\nVOLUME /state"));

        Self { manager: manager_beside(&engine), engine }
    }

    /// Starts a server with the state directory and the Docker volumes that the release has left.
    fn upgraded() -> Self {
        let mut server = Self::prepare();

        server.engine.end(Signal::SIGTERM);
        let volumes = server.engine.folder().join("data/volumes");
        fs::remove_dir_all(&volumes).expect("the engine has created it");
        unpack("8d703e65/engine-volumes.tar.gz", &volumes);
        server.engine.launch();

        unpack_state(&server.manager, "state-8d703e65.tar.gz");
        server.manager.launch();
        server
    }

    /// Starts a server whose state and volumes come from the release's backup.
    fn restored() -> Self {
        let mut server = Self::prepare();
        restore_backup(&server.manager, FILES);
        server.manager.launch();

        await_output(&server.manager, "service explain shop_db", "is missing on");
        server.run_in(Path::new(FILES), "volume restore --passphrase-file passphrase backup.age");
        server
    }

    fn check(&self) {
        self.check_data_of_shop();
        self.check_routes();
        self.check_stopped_service();
        self.check_next_deployment();
        self.check_removed_project();
    }

    fn check_data_of_shop(&self) {
        assert_eq!(self.read("shop_files", "/uploads/*"), "changed upload\nnew upload");
        assert_eq!(self.read("shop_reports", "/reports/first"), "mounted report");
        assert_eq!(self.read("shop_db", "/state/rows"), "image row");
    }

    fn check_routes(&self) {
        self.await_response("shop.localhost", "", "sent page");
        self.await_response("staff.localhost", "", "HTTP/1.1 401");
        self.await_response("staff.localhost", LOGIN, "sent page");
        self.await_response("office.localhost", "", "HTTP/1.1 403");
    }

    /// The service is still stopped, and has remembered its replicas.
    fn check_stopped_service(&self) {
        assert_eq!(self.engine.running("shop_worker"), Ok(Vec::new()));

        self.manager.swarmctl("-p shop start worker");

        await_containers(&self.manager, &self.engine, "shop_worker", 2);
    }

    /// A local edit does not replace the file that a task has changed under the release.
    fn check_next_deployment(&self) {
        let shop = Path::new(PROJECTS).join("shop");
        fs::write(shop.join("uploads/first.txt"), "local edit").expect("it is writable");

        let warnings = self.run_in(&shop, "up --resolve-image never");

        assert_has(&warnings, "./uploads is not sent");
        self.check_data_of_shop();
    }

    fn check_removed_project(&self) {
        assert!(!self.manager.swarmctl("service ls").contains("blog_db"));

        self.run_in(&Path::new(PROJECTS).join("blog"), "up --resolve-image never");

        assert_eq!(self.read("blog_db", "/posts/first"), "left post");
    }

    /// Returns the content of files in the only container of a service.
    #[track_caller]
    fn read(&self, service: &str, pattern: &str) -> String {
        let containers = await_containers(&self.manager, &self.engine, service, 1);
        self.engine.shell(&containers[0], &format!("cat {pattern}"))
    }

    /// Runs `swarmctl` in a folder, with the records that the release's client has kept. Returns its warnings.
    #[track_caller]
    fn run_in(&self, folder: &Path, line: &str) -> String {
        let output = swarmctl(&self.manager.socket(), &Vec::from_iter(line.split(' ')))
            .current_dir(folder)
            .env("DOCKER_HOST", self.engine.host())
            .env("DOCKER_CONFIG", self.manager.docker_config())
            .env("XDG_STATE_HOME", Path::new(PROJECTS).join("client-state"))
            .output()
            .expect("swarmctl starts");

        let warnings = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{line}: {warnings}");
        warnings
    }

    /// Waits for a response of any status, with a certificate under the root that the release has created.
    #[track_caller]
    fn await_response(&self, host: &str, headers: &str, expected: &str) {
        let root = fs::read_to_string(Path::new(FILES).join("http-root.pem")).expect("test data");
        let get = || https_get_with_headers(IP, 443, host, &root, headers);

        eventually(&format!("{expected:?} from {host}"), || {
            let page = within(&self.engine.network(), get)?;
            require(page.response.contains(expected), page.response)
        });
    }
}
