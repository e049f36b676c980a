//! This version opens the state directories, backups and operator files of releases, with all data. It also upgrades
//! the daemons of the last release, and refuses the changes of that release's `swarmctl`.

mod client;
mod mixed_managers;
mod notifications;
mod project;
mod project_data;
mod project_records;
mod repositories;
mod requests;
mod server;
mod site;
mod upgrade;

use std::{
    env, fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::{
    autolock::{await_key, lock_and_restart, start_locked, unlock},
    backup::swarmd,
    daemon::{Daemon, Place, binary},
    operators::Context,
    swarm,
    volumes::await_output,
};

/// A manager of `64c7af2` that was demoted and promoted again. Its log holds a snapshot and entries after it, the
/// member with the lower ID was removed, and its certificate is valid until 2036.
const VERSION_1: &str = "state-version-1.tar.gz";
/// The second manager of a cluster whose first was removed. It has a network, a published port, a secret,
/// a config, a volume and a resource, and its certificate is valid until 2036.
const DA33446: &str = "state-da33446.tar.gz";
/// A locked manager with a stack and an operator. Its certificate is valid until 2036.
const A536225: &str = "state-a536225.tar.gz";
const A536225_NODE: &str = "kyufj491euptmk4h5up345065";
/// The folder with that manager's unlock key, the file of its operator, and its backup and
/// passphrase.
const A536225_FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/a536225");

/// The variable that names the folder with the programs of the last release. `.ci/released` builds them.
const FOLDER_VARIABLE: &str = "SWARM_TEST_RELEASED";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Version {
    Released,
    UnderTest,
}

impl Version {
    pub(crate) fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Released => {
                let folder = env::var_os(FOLDER_VARIABLE);
                Path::new(&folder.expect("SWARM_TEST_RELEASED names a folder")).join(name)
            }
            Self::UnderTest => binary(name).to_owned(),
        }
    }
}

/// A daemon that is not started yet, with the state directory in this archive.
fn unpacked(archive: &str) -> Daemon {
    let daemon = Daemon::at(Place::here("old-1"));
    unpack_state(&daemon, archive);
    daemon
}

/// Creates the state directory of a daemon from an archive in `tests/data`.
fn unpack_state(daemon: &Daemon, archive: &str) {
    unpack(archive, &daemon.state());
}

/// Creates a folder from an archive in `tests/data`.
fn unpack(archive: &str, folder: &Path) {
    fs::create_dir(folder).expect("a new folder");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(archive);
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder).status();
    assert!(unpacked.expect("tar starts").success(), "the archive can be unpacked");
}

/// Creates the state directory of a daemon from the backup and the passphrase in the folder of a release.
pub(crate) fn restore_backup(daemon: &Daemon, folder: &str) {
    restore_file(daemon, Path::new(folder), "backup.age");
}

/// The same for a backup with any name.
fn restore_file(daemon: &Daemon, folder: &Path, backup: &str) {
    let state = daemon.state();
    let restore = format!("restore -d {} --passphrase-file passphrase {backup}", state.display());
    swarmd(folder, &restore).expect("it is restored");
}

/// Runs a command without input. Returns both its outputs, as an error if it has failed.
fn outputs_of(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().expect("it starts");

    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[test]
fn state_directory_of_version_1_opens_with_all_data() {
    let mut daemon = unpacked(VERSION_1);
    daemon.launch();
    let cluster = daemon.swarmctl("cluster inspect default");
    for line in [
        "ID          : sbkidj13i6oqt7zbwvldk06xg",
        "  Task history entries: 2",
        "  Dispatcher heartbeat period: 2s",
        "  Certificate Validity Duration: 87600h0m0s",
    ] {
        assert!(cluster.lines().any(|shown| shown == line), "{line}:\n{cluster}");
    }
    let nodes = daemon.swarmctl("node ls -q");
    assert_eq!(nodes, "fy8k9m88jhme6hu360jm2uxq0\n", "the removed node is not there");
    assert!(daemon.swarmctl("node inspect old-1").contains("rack=r1"));
    // This is in the last entry of the log, after the snapshot.
    let idle = daemon.swarmctl("service inspect idle");
    assert!(idle.contains("[N=47]"), "{idle}");
    let web = daemon.swarmctl("service inspect web");
    assert!(web.contains("[COLOR=blue]") && web.contains(": a"), "{web}");
    daemon.await_replicas("web", "1/1");
    daemon.swarmctl("service create --name new --image host --command true --replicas 0");
    // The data that this version has written is present after its next start.
    daemon.kill();
    daemon.launch();
    assert!(daemon.swarmctl("service ls").contains("new"));
    daemon.await_replicas("web", "1/1");
    lock_and_restart(&mut daemon);
    daemon.await_replicas("web", "1/1");
}

#[test]
fn state_directory_of_da33446_opens_with_all_data() {
    let mut daemon = unpacked(DA33446);
    daemon.launch();
    for (command, texts) in [
        ("node ls -q", &["nzc7e4g776bkoqjt5mjvaqevz"][..]),
        ("network inspect back", &["10.9.0.0/24", "vxlanid_list = 4097"]),
        ("service inspect idle", &["18099", "cbm4mkyz5d2zd5zzonfv6te3a", "password@u05shbhx"]),
        ("service history web", &[r#"[] -> ["N=2"]"#]),
        ("secret ls", &["password"]),
        ("config inspect settings", &["color=blue"]),
        ("volume inspect data", &["disks"]),
        ("resource inspect first", &["notes", "2 bytes"]),
    ] {
        let shown = daemon.swarmctl(command);
        assert!(texts.iter().all(|text| shown.contains(text)), "{command}:\n{shown}");
    }
    daemon.await_replicas("web", "1/1");
    daemon.swarmctl("service update web --replicas 2");
    daemon.kill();
    daemon.launch();
    daemon.await_replicas("web", "2/2");
    lock_and_restart(&mut daemon);
    daemon.await_replicas("web", "2/2");
}

/// Reads a file that the release `a536225` has written for its cluster, such as the unlock key.
fn file_of_a536225(name: &str) -> String {
    fs::read_to_string(Path::new(A536225_FILES).join(name)).expect("test data")
}

/// The two managers run one after the other, because they have the same node ID, and so the same
/// folder for secrets.
#[test]
fn locked_state_directory_and_backup_of_a536225_open_with_all_data() {
    check_cluster_of_a536225(&unlocked_a536225());
    check_cluster_of_a536225(&restored_a536225());

    // If the folder for secrets stayed, its owner would be the only user who can run this test.
    fs::remove_dir_all(format!("/dev/shm/swarmd-{A536225_NODE}.processes")).ok();
}

/// Starts a manager on the release's state directory, and unlocks it with the release's key.
fn unlocked_a536225() -> Daemon {
    let mut daemon = unpacked(A536225);
    start_locked(&mut daemon);
    assert_eq!(unlock(&daemon, &file_of_a536225("unlock-key")), Ok(()));
    daemon
}

/// Starts a manager on a state directory that is restored from the release's backup.
fn restored_a536225() -> Daemon {
    let mut daemon = Daemon::at(Place::here("old-1"));
    restore_backup(&daemon, A536225_FILES);
    daemon.launch();
    daemon
}

/// Checks that a manager has the objects, the unlock key and the operator that the release has
/// written, and that it can remove the stack.
fn check_cluster_of_a536225(daemon: &Daemon) {
    for (command, text) in [
        ("node ls -q", A536225_NODE),
        ("cluster inspect default", "binpack"),
        ("stack ls", "shop"),
        ("service history shop_web", r#"["N=1"] -> ["N=2"]"#),
    ] {
        await_output(daemon, command, text);
    }

    await_key(daemon, &file_of_a536225("unlock-key"));
    check_operator_of_a536225(daemon);

    // A new task prints the stored secret and config.
    daemon.swarmctl("service scale shop_web=1");
    await_output(daemon, "service logs shop_web", "planted-secret color=blue");

    daemon.swarmctl("stack rm shop");
    assert_eq!(daemon.swarmctl("service ls -q"), "");
}

/// Checks that the release's operator file still gives the rights of a deployer, and no others.
fn check_operator_of_a536225(daemon: &Daemon) {
    let former_address = "127.0.0.1:24242";
    let credentials =
        file_of_a536225("operator.json").replace(former_address, &swarm::address(daemon));
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(credentials.as_bytes()).expect("written");

    let deployer = Context(file.path().to_owned());
    assert!(deployer.ok("service ls").contains("shop_web"));
    deployer.denied("cluster unlock-key", "deployer");
}
