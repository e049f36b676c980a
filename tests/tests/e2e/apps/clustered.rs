//! Clustered programs in the files that Compose's users write: unchanged on one server, and with a group on three. A client on
//! each server writes all the time.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    time::Duration,
};

use tempfile::TempDir;

use super::site::{FILES, Site};
use crate::{
    daemon::{eventually_after, now},
    routers::CLIENT,
    volume_data::assert_has,
};

pub(super) const NAMES: [&str; 3] = ["galera", "mongo", "nats"];

/// How many containers of each program have a health check.
const MEMBER_COUNT: usize = 3;

/// The ID of the user `mongodb` in the image.
const MONGO_USER: u32 = 1999;

/// How much longer than usual a program gets to recover. A slow state transfer takes minutes.
const RECOVERY_TIME: Duration = Duration::from_secs(420);

/// The programs are deployed one after the other as the same project, and each has its own folder of acknowledgements.
const WITH_NEW_FOLDER: &str = "--leave-data app";

/// One of the programs on a site.
struct Trial<'t> {
    name: &'t str,
    site: &'t mut Site,
    /// The folder in which the clients list their acknowledged writes.
    acknowledgements: TempDir,
}

pub(super) fn run_all(names: &[&str]) {
    let mut site = site_with_images(1);
    for name in names {
        Trial::new(name, &mut site).run_under_compose();
    }

    site.start_cluster();
    for name in names {
        Trial::new(name, &mut site).run_on_one_server();
    }
    drop(site);

    let mut site = site_with_images(CLIENT);
    site.start_cluster();
    for name in names {
        Trial::new(name, &mut site).run_as_group();
    }
}

fn site_with_images(servers: usize) -> Site {
    let site = Site::with_servers("pack-clustered", servers);
    let context = Path::new(FILES).join("clustered/image");

    for engine in site.engines() {
        for image in NAMES.into_iter().chain(["client"]) {
            engine.docker(&format!("build --target {image} --tag {image}:1 {}", context.display()));
        }
    }
    site
}

impl<'t> Trial<'t> {
    /// Writes the project, without its group.
    fn new(name: &'t str, site: &'t mut Site) -> Self {
        site.clear_folder();
        let trial = Self { name, site, acknowledgements: TempDir::new().expect("a folder") };

        for entry in fs::read_dir(trial.sources()).expect("the files of the project").flatten() {
            fs::copy(entry.path(), trial.site.path().join(entry.file_name())).expect("a copy");
        }

        let key_file = trial.site.path().join("keyfile");
        fs::write(&key_file, "TheSharedKeyOfTheReplicaSet").expect("a file");
        fs::set_permissions(&key_file, Permissions::from_mode(0o400)).expect("a mode");
        chown(&key_file, Some(MONGO_USER), Some(MONGO_USER)).expect("an owner");

        trial.write_variables("");
        trial
    }

    fn sources(&self) -> PathBuf {
        Path::new(FILES).join("clustered").join(self.name)
    }

    fn write_variables(&self, further_lines: &str) {
        let folder = self.acknowledgements.path().display();
        let variables = format!("COMPOSE_PROJECT_NAME=app\nACKS={folder}\n{further_lines}");

        fs::write(self.site.path().join(".env"), variables).expect("a file");
    }

    /// Changes a setting of all members: a variable for Galera and MongoDB, and the mounted file for NATS.
    fn change_members(&self, further_lines: &str) {
        self.write_variables(&format!("TZ=CET\nSLOWMS=2000\n{further_lines}"));

        let settings = self.site.path().join("nats.conf");
        if let Ok(text) = fs::read_to_string(&settings) {
            fs::write(settings, text.replace("max_payload: 1MB", "max_payload: 2MB"))
                .expect("a file");
        }
    }

    fn run_under_compose(self) {
        self.site.compose("up --detach");
        self.check("Compose has deployed");

        self.site.compose("down --volumes --timeout 1");
    }

    fn run_on_one_server(self) {
        let said =
            self.site.swarmctl(&format!("up --detach --resolve-image never {WITH_NEW_FOLDER}"));
        assert_has(&said, "look like one clustered program");
        self.check("swarmctl has deployed");

        self.change_members("");
        self.site.swarmctl("up --detach --resolve-image never");
        self.site.await_end_of_rollout();
        self.check("the update has ended");

        self.site.cut_power(&[0]);
        self.site.boot();
        self.check("the only server is back");

        self.site.swarmctl("down --volumes --yes --timeout 1");
    }

    fn run_as_group(self) {
        let folder = self.site.path();
        fs::rename(folder.join("group.yaml"), folder.join("compose.override.yaml"))
            .expect("a file");
        self.site.swarmctl(&format!("up --resolve-image never {WITH_NEW_FOLDER}"));
        self.check("the group is deployed");

        // Without this variable, the job that initiates MongoDB's replica set fails when it runs again.
        self.change_members("TOLERANT=yes\n");
        self.site.swarmctl("up --resolve-image never");
        self.check("the group is updated");

        if self.name == "galera" {
            for member in ["db1", "db2", "db3"] {
                let mark = ["touch", "/var/lib/mysql/app/slow-transfers"];
                self.site.execute_in(member, &mark).expect("the member runs");
            }
        }

        for host in 0..CLIENT {
            self.site.cut_power(&[host]);
            self.await_write(&format!("h{host} is off"));

            self.site.boot();
            self.check(&format!("h{host} is back"));
        }
        self.site.swarmctl("down --volumes --yes --timeout 1");
    }

    fn acknowledged(&self) -> BTreeSet<String> {
        let files = fs::read_dir(self.acknowledgements.path()).expect("a folder").flatten();
        let texts = files.map(|file| fs::read_to_string(file.path()).expect("a file"));

        texts.collect::<String>().lines().map(str::to_owned).collect()
    }

    fn await_write(&self, occasion: &str) {
        let start = now();
        let count_before = self.acknowledged().len();

        eventually_after(
            RECOVERY_TIME,
            &format!("{}: a write after {occasion}", self.name),
            || {
                if self.acknowledged().len() > count_before { Ok(()) } else { Err(String::new()) }
            },
        );
        eprintln!("== {}: {occasion}: a write succeeds after {:.1?}", self.name, start.elapsed());
    }

    /// Waits until all members are healthy and take writes. No acknowledged write may be missing.
    fn check(&self, occasion: &str) {
        let start = now();
        eventually_after(RECOVERY_TIME, &format!("{}: health after {occasion}", self.name), || {
            let states = self.site.container_states();
            if states.matches("(healthy)").count() == MEMBER_COUNT { Ok(()) } else { Err(states) }
        });
        eprintln!("== {}: {occasion}: all are healthy after {:.1?}", self.name, start.elapsed());
        self.await_write(occasion);

        let acknowledged = self.acknowledged();
        let stored = eventually_after(RECOVERY_TIME, "the stored texts", || {
            self.site.execute_in("app", &["client", self.name, "read"])
        });

        let stored = BTreeSet::from_iter(stored.lines().map(str::to_owned));
        let lost = Vec::from_iter(acknowledged.difference(&stored));
        assert!(lost.is_empty(), "{}: {occasion}: lost {lost:?}", self.name);
        eprintln!("== {}: {occasion}: all {} writes are there", self.name, acknowledged.len());
    }
}
