//! Runs the commands of `docs/guides/backups.md`, with Debian's restic and its `postgresql` as a process. Only paths
//! and addresses are replaced.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
};

use crate::{
    daemon::{Daemon, Place, eventually},
    nightly_backup::{backup_program, write_settings},
    swarm::Swarm,
    volume_data::assert_has,
    volumes::create,
    workloads::shell,
};

const GUIDE: &str = include_str!("../../../docs/guides/backups.md");

/// Starts a server in the working directory, with its socket in the folder above. Like the usual image, it creates an
/// empty database if it finds none.
const SERVER: &str = r#"
    PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -1):$PATH
    chown postgres .
    test -e PG_VERSION || setpriv --reuid postgres initdb --no-sync --wal-segsize 1 -A trust .
    exec setpriv --reuid postgres postgres -D . -k "$(dirname "$PWD")" -h '' -F"#;

#[test]
#[cfg_attr(
    not(feature = "engine"),
    ignore = "needs root, restic and postgresql: --features engine"
)]
fn guide_leads_from_a_nightly_backup_to_the_rebuild_after_a_total_loss() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let mut restored = Daemon::at(Place::here("m2"));
    let [
        prepare,
        nightly,
        list_snapshots,
        restore_manager,
        replace_nodes,
        restore_volumes,
        take_back,
        load_dump,
    ] = scripts(folder, &restored.state());
    let settings = GUIDE.split("```").find_map(|block| block.strip_prefix("bash\n"));
    write_settings(folder, settings.expect("the guide has settings"));

    let swarm = Swarm::of(1);
    let worker = swarm.worker(Place::here("server-3"));
    start_database(&swarm.managers[0], folder);
    sql(folder, "create table orders as select generate_series(1, 1000)");
    shell(&swarm.managers[0], &prepare);
    shell(&swarm.managers[0], &nightly);
    assert_all_orders(folder);

    // Only the repository and the passphrase survive.
    drop((swarm, worker));

    let report = shell(&restored, &format!("{list_snapshots}{restore_manager}"));
    assert_has(&report, "`swarmctl volume restore ");
    restored.launch();
    let swarm = Swarm { managers: vec![restored] };
    let manager = &swarm.managers[0];
    shell(manager, &replace_nodes);
    let _new_worker = swarm.worker(Place::here("w2"));
    assert_has(&shell(manager, &restore_volumes), "restored volume data on w2");
    assert_all_orders(folder);

    sql(folder, "drop table orders");
    shell(manager, &load_dump);
    assert_all_orders(folder);

    sql(folder, "drop table orders");
    shell(manager, &take_back.replace("shop_data", "data"));
    assert_all_orders(folder);
}

/// Returns the scripts of the guide, with all files below `folder`, and `state` for the new manager. The blocks that are
/// marked as `console` or `bash` are left out, because they need systemd or SSH, or are settings.
fn scripts(folder: &Path, state: &Path) -> [String; 8] {
    let top = folder.display();
    let guide = GUIDE
        .replace("swarm-backup ", &format!("{} ", backup_program(folder)))
        .replace("/etc/swarmd", &format!("{top}/etc"))
        .replace("/var/backups/swarm", &format!("{top}/backups"))
        .replace("/var/lib/swarmd", &state.display().to_string());

    let blocks = guide.split("```").skip(1).step_by(2);
    let left_out = blocks.clone().filter(|block| !block.starts_with("sh\n"));
    assert_eq!(left_out.count(), 4, "mark a new block as `sh`, so that this test runs it");

    let scripts: Vec<_> =
        blocks.filter_map(|block| block.strip_prefix("sh\n")).map(str::to_owned).collect();
    scripts.try_into().expect("the test runs every script")
}

/// Creates `shop_db` on a worker. Its socket is in `folder`.
fn start_database(manager: &Daemon, folder: &Path) {
    fs::set_permissions(folder, Permissions::from_mode(0o777)).expect("access for the server");

    let top = folder.display();
    let flags = format!(
        "--name shop_db --sticky require --constraint node.role==worker \
         --mount source=data,target={top}/data --workdir {top}/data --env PGHOST={top}"
    );
    create(manager, &flags, SERVER);
}

/// Runs a statement as soon as the server accepts it, and returns its rows.
fn sql(folder: &Path, statement: &str) -> String {
    eventually(statement, || {
        let mut psql = Command::new("psql");
        psql.args(["-XAt", "-U", "postgres", "-c", statement, "-h"]).arg(folder);

        let output = psql.output().expect("postgresql is installed");
        if !output.status.success() {
            return Err(format!("{output:?}"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    })
}

#[track_caller]
fn assert_all_orders(folder: &Path) {
    assert_eq!(sql(folder, "select count(*) from orders"), "1000\n");
}
