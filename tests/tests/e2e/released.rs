//! This version opens the state directories of releases, with all data.

use crate::autolock::lock_and_restart;
use std::{fs, path::Path, process::Command};

use crate::daemon::{Daemon, Place};

/// A manager that was demoted and promoted again. Its log holds a snapshot and entries after it, the
/// member with the lower ID was removed, and its certificate is valid until 2036.
const VERSION_1: &str = "state-version-1.tar.gz";
/// The second manager of a cluster whose first was removed. It has a network, a published port, a secret,
/// a config, a volume and a resource, and its certificate is valid until 2036.
const DA33446: &str = "state-da33446.tar.gz";

/// A daemon that is not started yet, with the state directory in this archive.
fn unpacked(archive: &str) -> Daemon {
    let daemon = Daemon::at(Place::here("old-1"));
    let state = daemon.state();
    fs::create_dir(&state).expect("a state directory");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(archive);
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(state).status();
    assert!(unpacked.expect("tar starts").success(), "the archive can be unpacked");
    daemon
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
