//! Reaches the troubles with data and dead servers on three managers, runs the printed remedies unchanged, and checks that the
//! trouble is gone. The operator works on `m1`, and the data begins on `m3`.

mod copies;
mod dead_servers;
mod deployments;
mod drains;
mod engines;
mod exports;
mod image_volumes;
mod moves;
mod projects;
mod protected_volumes;
mod returned_servers;
mod servers;

use std::{fs, path::PathBuf};

use tempfile::TempDir;

use crate::{
    checks::require,
    daemon::{Daemon, eventually},
    fleet::lasting,
    printed_remedy::{find_printed, run_in_shell},
    swarm::{self, Swarm},
    volume_data::said,
    volumes::create,
};

/// What a volume holds before its first task.
const ROW: &str = "row\n";

/// Three managers, with services that each have a volume of their own name.
struct ThreeManagers {
    swarm: Swarm,
    /// It has the mount points, the backup and the archives.
    folder: TempDir,
}

impl ThreeManagers {
    fn start() -> Self {
        let swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
        said(&swarm.managers[0], "cluster update --heartbeatperiod 1s");

        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("passphrase"), "secret").expect("a file");
        Self { swarm, folder }
    }

    /// Starts services that wait for their data, which is on `m3`, and saves that data in a backup and in archives.
    fn with_saved_services(names: &[&str]) -> Self {
        let cluster = Self::start();
        for name in names {
            cluster.put_row(name, "m3");
            cluster.create(name, "--sticky require");
        }

        for name in names {
            cluster.await_data(name, Some(ROW));
            cluster.run(&format!("swarmctl volume export {name} -o {}", cluster.path(name)));
        }
        cluster.back_up();
        cluster
    }

    fn operator(&self) -> &Daemon {
        &self.swarm.managers[0]
    }

    fn node(&self, hostname: &str) -> &Daemon {
        self.swarm.managers.iter().find(|node| node.hostname() == hostname).expect("a manager")
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn volume_folder(&self, volume: &str, node: &str) -> PathBuf {
        self.node(node).state().join("volumes").join(volume)
    }

    fn put_row(&self, volume: &str, node: &str) {
        let folder = self.volume_folder(volume, node);
        fs::create_dir_all(&folder).expect("a folder");
        fs::write(folder.join("rows"), ROW).expect("a file");
    }

    /// Creates a service whose task runs in its volume.
    fn create(&self, name: &str, flags: &str) {
        let target = self.path(&format!("{name}.mount"));
        let mount = format!("--mount source={name},target={target} --workdir {target}");

        create(self.operator(), &format!("--name {name} {mount} {flags}"), "exec sleep 7299");
    }

    fn back_up(&self) {
        self.run("swarmctl cluster backup --volumes --passphrase-file PATH BACKUP");
    }

    /// Runs a line. The operator chooses only what it has in capitals.
    #[track_caller]
    fn run(&self, line: &str) -> String {
        let line = line.replace("PATH", &self.path("passphrase"));
        run_in_shell(self.operator(), &line.replace("BACKUP", &self.path("backup")))
    }

    /// Waits until `service explain` names a trouble and a remedy with some words, and returns the whole text.
    #[track_caller]
    fn await_explanation(&self, service: &str, trouble: &str, words: &str) -> String {
        eventually(&format!("`{words}` for {service}: {trouble}"), || {
            let text = self.operator().output_or_error(&format!("service explain {service}"))?;
            let is_complete = text.contains(trouble) && find_printed(&text, words).is_some();
            if is_complete { Ok(text) } else { Err(text) }
        })
    }

    /// Runs the remedy with some words that `service explain` prints for a trouble. Returns what that prints.
    #[track_caller]
    fn follow(&self, service: &str, trouble: &str, words: &str) -> String {
        let text = self.await_explanation(service, trouble, words);
        let remedy = find_printed(&text, words).expect("it was found");

        self.run(&remedy.replace("FILE", &self.path(service)))
    }

    /// Waits until a service has a running task that reads these rows. `None` stands for an empty volume.
    #[track_caller]
    fn await_data(&self, service: &str, rows: Option<&str>) {
        self.await_data_in_slot(service, 1, rows);
    }

    #[track_caller]
    fn await_data_in_slot(&self, service: &str, slot: u64, rows: Option<&str>) {
        let script = "cat rows 2>/dev/null || echo none";
        let task = format!("{service}.{slot}");
        let words = ["task", "exec", &task, "--", "sh", "-c", script];

        eventually(&format!("{rows:?} in {service}"), || {
            let output = self.operator().run_words(&words);
            if output.stdout == rows.unwrap_or("none\n").as_bytes() {
                return Ok(());
            }

            let explanation =
                self.operator().output_or_error(&format!("service explain {service}"));
            Err(format!("{output:?}\n{explanation:?}"))
        });
    }

    /// Kills the daemon of `m3`, and waits until the others have noticed.
    fn kill_third(&mut self) {
        self.swarm.managers[2].kill();

        eventually("a node that is down", || {
            let nodes = swarm::nodes(self.operator())?;
            let has_down_node = nodes.iter().any(|node| node["status"]["state"] == "DOWN");
            require(has_down_node, format!("{nodes:?}"))
        });
    }
}
