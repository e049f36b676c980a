//! Secrets, configs and networks: their commands, and the files that tasks get.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    daemon::{Daemon, Place, eventually, swarmctl},
    logs,
    swarm::Swarm,
};

/// What must be on no disk.
const SECRET: &str = "open sesame";

/// Three managers, a worker, and a folder for what tasks write.
struct Cluster {
    swarm: Swarm,
    worker: Daemon,
    folder: TempDir,
}

impl Cluster {
    fn manager(&self) -> &Daemon {
        &self.swarm.managers[0]
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Runs `swarmctl` with a text on standard input, and returns the ID that it prints.
    #[track_caller]
    fn create(&self, line: &str, data: &str) -> String {
        let words: Vec<_> = line.split_whitespace().collect();
        let mut command = swarmctl(&self.manager().socket(), &words);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("swarmctl starts");
        let mut input = child.stdin.take().expect("a pipe");
        input.write_all(data.as_bytes()).expect("it is read");
        drop(input);
        let output = child.wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "swarmctl {line}: {said}");
        let id = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        assert_eq!(id.len(), 25, "swarmctl {line} prints the ID alone: {id}");
        id
    }

    /// Waits until a task has written this text.
    #[track_caller]
    fn await_text(&self, file: &str, expected: &str) {
        eventually(&format!("{expected:?} in {file}"), || {
            match fs::read_to_string(self.file(file)) {
                Ok(text) if text == expected => Ok(()),
                found => Err(format!("{found:?}\n{}", self.worker.log())),
            }
        });
    }
}

/// The cells of a table without spaces in them.
fn cells(table: &str) -> Vec<Vec<String>> {
    table.lines().map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
}

/// Whether a file below a folder contains the secret. Files can disappear meanwhile.
fn contains_secret(folder: &Path) -> bool {
    let mut entries = fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    let is_in = |bytes: &[u8]| bytes.windows(SECRET.len()).any(|part| part == SECRET.as_bytes());
    entries.any(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => contains_secret(&entry.path()),
        Ok(kind) if kind.is_file() => fs::read(entry.path()).is_ok_and(|bytes| is_in(&bytes)),
        Ok(_) | Err(_) => false,
    })
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn secrets_configs_and_networks_serve_tasks() {
    let swarm = Swarm::of(3);
    let worker = swarm.worker(Place::here("w1"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let cluster = Cluster { swarm, worker, folder };
    objects_are_created_shown_and_labelled(&cluster);
    mistakes_create_nothing(&cluster);
    tasks_read_their_files(&cluster);
    services_move_to_new_versions(&cluster);
    files_disappear_with_the_task(&cluster);
    networks_are_created_and_removed(cluster.manager());
}

fn objects_are_created_shown_and_labelled(cluster: &Cluster) {
    let manager = cluster.manager();
    let secret = cluster.create("secret create key --label tier=back", SECRET);
    let file = cluster.file("site");
    fs::write(&file, "port 80\n").expect("a file");
    let config = manager.swarmctl(&format!("config create site --file {}", file.display()));
    assert_eq!(manager.swarmctl("config ls -q"), config);
    let table = cells(&manager.swarmctl("secret ls"));
    assert_eq!(table[0], ["ID", "Name", "Driver", "Created"]);
    assert_eq!(table[2][..2], [&*secret, "key"]);

    let updated = manager.swarmctl("secret update key --label-add a=b --label-rm tier");
    assert_eq!(updated.trim(), secret);
    let page = manager.swarmctl("secret inspect key --format json");
    let page: Value = serde_json::from_str(&page).expect("JSON");
    let spec = &page["secret"]["spec"];
    assert_eq!(spec["annotations"]["labels"], serde_json::json!({ "a": "b" }));
    assert_eq!(spec["data"], "", "no command shows a secret");
    let page = manager.swarmctl("config inspect site");
    assert!(page.contains(": site\n") && page.ends_with("Payload:\n\nport 80\n"), "{page}");
    manager.swarmctl("config update site --label-add a=b");
    assert_eq!(manager.swarmctl("config ls -q --filter label=a=b --filter name=site"), config);
}

fn mistakes_create_nothing(cluster: &Cluster) {
    let manager = cluster.manager();
    let file = cluster.file("site").display().to_string();
    for (line, error) in [
        ("secret create", "create command takes a unique secret name as an argument, ..."),
        ("secret create other", "secret data must be larger than 0 and less than 512000 bytes"),
        (
            "secret create other --file /nowhere",
            "Error reading from file '/nowhere': open /nowhere: no such file or directory",
        ),
        ("secret create other --driver vault", "secret drivers are not supported ..."),
        (&*format!("secret create key --file {file}"), "secret key already exists"),
        (&*format!("config create -x --file {file}"), "unknown shorthand flag: 'x' in -x"),
        (&*format!("config create a/b --file {file}"), "invalid name, only 64 ..."),
        ("secret update key --label-add a=b", "no changes detected"),
        ("config inspect other", "config other not found"),
        ("secret rm other", "secret other not found"),
        ("network create", "--name is required"),
        ("network inspect other", "network other not found"),
    ] {
        let said = manager.refused(line);
        let said = said.strip_prefix("Error: ").expect("an error");
        match error.strip_suffix("...") {
            Some(start) => assert!(said.starts_with(start), "{line}: {said}"),
            None => assert_eq!(said, error, "{line}"),
        }
    }
    assert_eq!(manager.swarmctl("secret ls -q").lines().count(), 1);
    assert_eq!(manager.swarmctl("config ls -q").lines().count(), 1);
}

/// Creates a service whose task writes the path of its secrets, then their content.
fn tasks_read_their_files(cluster: &Cluster) {
    let manager = cluster.manager();
    let (folder, text) = (cluster.file("folder"), cluster.file("text"));
    let script = format!(
        "echo $SWARM_SECRETS_DIR >{}; cat $SWARM_SECRETS_DIR/key $SWARM_CONFIGS_DIR/site.conf >{}; \
         exec sleep 100801",
        folder.display(),
        text.display()
    );
    let line = "service create --name web --image host --constraint node.hostname==w1 --secret key \
                --config site:site.conf --command sh,-c --args";
    let words: Vec<_> = line.split_whitespace().chain([script.as_str()]).collect();
    let output = manager.run_words(&words);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.is_empty(), "{said}");
    cluster.await_text("text", &format!("{SECRET}port 80\n"));
    other_task_has_no_secret(cluster);
    for daemon in cluster.swarm.running().chain([&cluster.worker]) {
        assert!(!contains_secret(&daemon.state()), "{}", daemon.hostname());
        assert!(!daemon.log().contains(SECRET), "{}", daemon.hostname());
    }
    let in_use = |kind: &str, name: &str| {
        let error = format!("Error: {kind} '{name}' is in use by the following service: web");
        assert_eq!(manager.refused(&format!("{kind} rm {name}")), error);
    };
    in_use("secret", "key");
    in_use("config", "site");
}

/// A task on the same node gets the secret that it references, and no other.
fn other_task_has_no_secret(cluster: &Cluster) {
    let manager = cluster.manager();
    cluster.create("secret create own", "mine");
    let script = format!(
        "(ls $SWARM_SECRETS_DIR; cat $SWARM_SECRETS_DIR/*; env | grep sesame) >{}; echo . >>{0}; \
         exec sleep 100802",
        cluster.file("other").display()
    );
    logs::create(manager, "--name other --constraint node.hostname==w1 --secret own", &script);
    cluster.await_text("other", "own\nmine.\n");
    manager.swarmctl("service rm other");
    manager.swarmctl("secret rm own");
}

fn services_move_to_new_versions(cluster: &Cluster) {
    let manager = cluster.manager();
    let refresh = "service update web --refresh-secrets --refresh-configs";
    assert_eq!(manager.refused(refresh), "Error: no changes detected");
    let secret = cluster.create("secret create key --replace", "new ");
    cluster.create("config create site --replace", "port 81\n");
    manager.swarmctl(refresh);
    cluster.await_text("text", "new port 81\n");
    let page = manager.swarmctl("service inspect web");
    assert!(page.contains(&format!("[FILE] key.2@{secret}:key\n")), "{page}");
    // The old version is free, and the name still finds the new one.
    manager.swarmctl("secret rm key");
    let first = format!("secret create key --file {}", cluster.file("site").display());
    let later = "Error: secret key has a later version, key.2: add --replace";
    assert_eq!(manager.refused(&first), later);
    cluster.create("secret create key --replace", "newer ");
    let names = manager.swarmctl("secret ls --filter label=swarm.name=key");
    assert!(names.contains(" key.2 ") && names.contains(" key.3 "), "{names}");
    manager.swarmctl("service update web --secret-rm key --secret-add key");
    cluster.await_text("text", "newer port 81\n");
}

fn files_disappear_with_the_task(cluster: &Cluster) {
    let folder = fs::read_to_string(cluster.file("folder")).expect("the task has written it");
    let folder = Path::new(folder.trim());
    assert!(folder.join("key").exists(), "{}", folder.display());
    cluster.manager().swarmctl("service rm web");
    eventually("a task without files", || match folder.exists() {
        true => Err(cluster.worker.log()),
        false => Ok(()),
    });
    cluster.manager().swarmctl("secret rm key.2 key.3");
    assert_eq!(cluster.manager().swarmctl("secret ls -q"), "");
}

fn networks_are_created_and_removed(manager: &Daemon) {
    let id = manager.swarmctl("network create --name back --subnet 10.77.0.0/24 --label tier=back");
    let id = id.trim();
    eventually("a network with a driver", || {
        let table = cells(&manager.swarmctl("network ls"));
        let is_there = table.iter().any(|row| *row == [id, "back", "overlay"]);
        if is_there { Ok(()) } else { Err(format!("{table:?}")) }
    });
    let page = manager.swarmctl("network inspect back");
    assert!(page.contains(": 10.77.0.0/24\n") && page.contains("tier = back\n"), "{page}");
    manager.swarmctl("service create --name db --image redis --network back --replicas 0");
    let in_use = format!("Error: network {id} is in use by service ");
    let said = manager.refused("network rm back");
    assert!(said.starts_with(&in_use), "{said}");
    manager.swarmctl("service rm db");
    assert_eq!(manager.swarmctl("network rm back"), "back\n");
    assert_eq!(manager.refused("network rm back"), "Error: network back not found");
}
