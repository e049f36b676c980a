//! The snapshots that the script of release 0.6 has stored at the destination.

use super::scene::Scene;
use crate::{
    daemon::{Daemon, eventually},
    volume_data::assert_has,
};

/// What that script did, apart from its checks. The snapshot is a day old.
const OLD_BACKUP: &str = r#"echo secret >pass
    export RESTIC_REPOSITORY=$PWD/destination RESTIC_PASSWORD_FILE=pass
    restic --no-cache init &&
    swarmctl cluster backup --volumes --live --plain-data --passphrase-file pass - |
        restic --no-cache backup --stdin --stdin-filename cluster.backup --tag complete \
            --time "$(date -d yesterday '+%F %T')""#;

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn old_snapshot_restores_only_the_project() {
    let scene =
        Scene { manager: &Daemon::start(), folder: &tempfile::tempdir().expect("a folder") };
    let set_rows = |row| ["shop", "blog"].map(|project| scene.set_row(project, row));
    scene.deploy("shop", "");
    scene.deploy("blog", "");
    set_rows("old");
    scene.run(OLD_BACKUP);

    set_rows("new");
    scene.run(r#"swarmctl backup init "$PWD/destination" --passphrase-file pass"#);
    // A listing does not wait long for the destination.
    eventually("the old snapshot", || {
        let listing = scene.run("swarmctl -p shop backup ls");
        if listing.contains("Snapshot of 0.6") { Ok(()) } else { Err(listing) }
    });

    let report = scene
        .run("mkdir temporary && TMPDIR=$PWD/temporary swarmctl -p shop restore --at 2h --yes");

    assert_has(&report, "from release 0.6");
    assert_eq!([scene.row("shop"), scene.row("blog")], ["old", "new"]);
    assert_eq!(scene.run("ls -A temporary"), "");
}
