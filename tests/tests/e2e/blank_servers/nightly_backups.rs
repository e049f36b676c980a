//! A cluster of release 0.6 with nightly backups and a dump is upgraded over SSH. Its manager is `a`, the data is on the
//! worker `b`, and `c` is the backup host.

use super::machines::Machines;
use crate::{checks::require, daemon::eventually, released::Version, volume_data::assert_has};

const PROJECT: &str = "
services:
  db:
    image: busybox:1
    command: /bin/busybox sleep 1000
    stop_signal: SIGKILL
    volumes: [rows:/rows]
    deploy: {placement: {constraints: [node.hostname == b]}}
volumes:
  rows:
";

/// Starts an SFTP server on `c`, which root on `a` knows by an alias. The servers share the home folder of root with this machine, so all is in
/// `/etc`.
const ALLOW_BACKUP_LOGIN: &str = r#"
    ssh root@a ssh-keygen -q -t ed25519 -N "''" -f /etc/backup-key
    ssh root@a cat /etc/backup-key.pub | ssh root@c 'cat >/etc/backup-users'
    ssh root@c 'cat >/etc/backup-sshd; /usr/sbin/sshd -f /etc/backup-sshd' <<END
ListenAddress 10.77.0.3:2222
HostKey $PWD/../key
AuthorizedKeysFile /etc/backup-users
StrictModes no
Subsystem sftp internal-sftp
END
    ssh root@a 'cat >/etc/ssh/ssh_config' <<END
Host offsite
HostName 10.77.0.3
Port 2222
IdentityFile /etc/backup-key
UserKnownHostsFile /etc/backup-hosts
HashKnownHosts yes
END
    ssh root@a ssh -o StrictHostKeyChecking=accept-new offsite true"#;

const SETTINGS: &str = "BACKUP_FLAGS=()
DUMPS[db.dump]='swarmctl task exec shop_db.1 -- /bin/busybox cat /rows/last'";

/// What the manual advises to someone who has kept only the passphrase, the settings and the SSH key.
const WRITE_RECOVERY_FILE: &str = r#"
    jq -n --arg destination sftp://root@10.77.0.3:2222//var/backups/offsite --arg hosts "$(ssh-keyscan -p 2222 10.77.0.3)" \
        --rawfile passphrase ../kept-passphrase --rawfile key ../kept-key \
        '{version: 1, $destination, passphrase: ($passphrase | rtrimstr("\n")), ssh_private_key: $key, ssh_known_hosts: $hosts}' \
        >../recovery.json"#;

const RUN_SCRIPT: &str = "ssh root@a systemctl start swarm-backup.service";
const IS_TIMER_ENABLED: &str = "ssh root@a systemctl is-enabled swarm-backup.timer";

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_RELEASED: --include-ignored"]
fn nightly_backups_of_the_last_release_go_on_after_the_upgrade() {
    let machines = Machines::start(Version::Released);
    set_up_with_the_release(&machines);

    // restic 0.17 and later can share a repository in this way, which cannot be imported.
    add_settings(&machines, "RESTIC_HOST=a");
    machines.install_on_laptop(Version::UnderTest);
    let report = machines.run("XDG_STATE_HOME=$PWD/../kept swarmctl node upgrade");
    assert_has(&report, "`swarmctl backup recovery-file FILE`");
    keep_script_without_an_import(&machines);

    add_settings(&machines, "unset RESTIC_HOST");
    await_status(&machines, "its settings are imported, and it ends once");
    restore_old_snapshots(&machines);
    replace_script(&machines);
    rebuild_from_kept_files(&machines);
}

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_RELEASED: --include-ignored"]
fn lost_cluster_of_the_last_release_is_rebuilt_from_its_nightly_backup() {
    let mut machines = Machines::start(Version::Released);
    set_up_with_the_release(&machines);
    machines.run(RUN_SCRIPT);
    ["a", "b"].into_iter().for_each(|server| machines.power_off(server));

    machines.boot(&["d", "e"]);
    machines.run("ssh root@e hostname b");
    machines.install_on_laptop(Version::UnderTest);
    machines.run(WRITE_RECOVERY_FILE);
    eprintln!("{}", machines.run("swarmctl cluster rebuild ../recovery.json root@d root@e --yes"));

    await_row(&machines, "row of 0.6");
    machines.run("swarmctl backup take-over --yes; swarmctl backup run");
}

fn set_up_with_the_release(machines: &Machines) {
    machines.run("swarmctl node add --use root@a root@b");
    machines.write_project(PROJECT);
    machines.run("swarmctl up --resolve-image never");
    write_row(machines, "row of 0.6");

    machines.run(ALLOW_BACKUP_LOGIN);
    add_settings(machines, SETTINGS);
    machines.run("ssh root@a swarm-backup init sftp:offsite:/var/backups/offsite");
    machines.run(
        "ssh root@a cat /etc/swarmd/passphrase >../kept-passphrase
        ssh root@a cat /etc/backup-key >../kept-key",
    );
}

fn keep_script_without_an_import(machines: &Machines) {
    await_status(machines, "it shares its repository");
    machines.run("swarmctl up --resolve-image never");
    write_row(machines, "row of the script");

    let begun = machines.run("date +%s");
    assert_has(&machines.run(RUN_SCRIPT), "The backup is complete");
    machines.run(IS_TIMER_ENABLED);

    // `BACKUP_FLAGS=()` still interrupts nothing.
    assert_has(
        &machines.run("ssh root@a bash -x /usr/local/bin/swarm-backup run"),
        "--require-complete --live",
    );
    let events = format!("ssh root@b docker events --since {} --until $(date +%s)", begun.trim());
    let events = machines.run(&events);
    assert!(!events.contains("container pause") && !events.contains("container die"), "{events}");
}

/// The cluster has no snapshot of its own yet.
fn restore_old_snapshots(machines: &Machines) {
    assert_has(&machines.run("swarmctl backup fetch db.dump --output -"), "row of the script");

    write_row(machines, "mistake");
    machines.run("swarmctl restore --yes");
    await_row(machines, "row of the script");
}

fn replace_script(machines: &Machines) {
    machines.run(IS_TIMER_ENABLED);
    machines.write_project(&PROJECT.replace("sleep 1000", "sleep 2000"));
    machines.run("swarmctl up --resolve-image never");
    write_row(machines, "row of the cluster");

    machines.run("swarmctl backup run");
    eventually("the end of the report", || {
        let status = machines.run("swarmctl cluster status || true");
        require(!status.contains("release 0.6"), status)
    });
    machines.refused(IS_TIMER_ENABLED);
    assert!(!machines.run("swarmctl cluster inspect default --format json").contains("backup-due"));

    assert_has(&machines.run("swarmctl backup ls --all"), "keep running");
    assert_has(&machines.run("swarmctl backup fetch db.dump --output -"), "row of the cluster");
}

fn rebuild_from_kept_files(machines: &Machines) {
    machines.run(WRITE_RECOVERY_FILE);
    machines.run("ssh root@a systemctl stop swarmd");

    machines.run("swarmd restore -d ../restored --recovery-file ../recovery.json");
    let contents = machines.run("swarmd inspect --recovery-file ../recovery.json --format json");
    assert_has(&contents, "project shop");
}

fn add_settings(machines: &Machines, lines: &str) {
    machines.run(&format!("ssh root@a 'cat >>/etc/default/swarm-backup' <<'END'\n{lines}\nEND"));
}

fn write_row(machines: &Machines, row: &str) {
    let script =
        format!("swarmctl task exec shop_db.1 -- /bin/busybox sh -c 'echo {row} >/rows/last'");

    eventually("a written row", || machines.try_run(&script));
}

fn await_row(machines: &Machines, row: &str) {
    eventually(row, || {
        let found =
            machines.try_run("swarmctl task exec shop_db.1 -- /bin/busybox cat /rows/last")?;
        require(found.contains(row), found)
    });
}

fn await_status(machines: &Machines, text: &str) {
    eventually(text, || {
        let status = machines.run("swarmctl cluster status || true");
        require(status.contains(text), status)
    });
}
