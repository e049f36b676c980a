//! What a backup script of a user relies on: `--backup-due` and `--require-complete`.

use std::fs;

use crate::{
    daemon::{Daemon, eventually},
    volume_data::assert_has,
    volumes::create,
    workloads::shell,
};

fn await_overdue(daemon: &Daemon) {
    eventually("an overdue backup", || {
        let status = shell(daemon, "swarmctl cluster status || true");
        status.contains("backup overdue").then_some(()).ok_or(status)
    });
}

#[test]
fn overdue_backup_is_reported_until_the_next_one() {
    let daemon = Daemon::start();

    for next in ["0", "26h"] {
        daemon.swarmctl("cluster update default --backup-due 1s");
        await_overdue(&daemon);

        daemon.swarmctl(&format!("cluster update default --backup-due {next}"));
        eventually("no overdue backup", || {
            let status = shell(&daemon, "swarmctl cluster status || true");
            (!status.contains("backup overdue")).then_some(()).ok_or(status)
        });
    }
}

#[test]
fn complete_backup_may_lack_only_what_is_read_or_saved_elsewhere() {
    let daemon = Daemon::start();
    let flags = "--name db --replicas 0 --mount type=bind,source=/srv/shop/pg,target=/pg \
        --mount type=bind,source=/srv/conf,target=/conf,readonly";
    create(&daemon, flags, "true");

    let passphrase = daemon.state().with_file_name("passphrase");
    fs::write(&passphrase, "secret").expect("a file");
    let backup = format!(
        "swarmctl cluster backup --volumes --require-complete --passphrase-file {} - >/dev/null",
        passphrase.display()
    );

    let refusal = shell(&daemon, &format!("{backup} --saved-elsewhere /srv/sh || echo code $?"));
    assert_has(&refusal, "code 3");
    assert_has(&refusal, "can be restored, but lacks bind mount /srv/shop/pg");
    shell(&daemon, &format!("{backup} --saved-elsewhere /srv/shop"));
}
