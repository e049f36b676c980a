//! From blank servers to a project with backups, over SSH: `node add`, contexts, `swarm-backup init` and `node upgrade`.

mod machines;

use std::os::unix::net::UnixStream;

use self::machines::Machines;
use crate::{
    daemon::{Daemon, eventually},
    volume_data::assert_has,
};

const ADD_ALL: &str = "swarmctl node add --use --name prod root@a deploy@b root@c";

const LIST_CONTAINERS: &str = "for server in a b c; do ssh root@$server docker ps --quiet; done";

const PROJECT: &str = "
services:
  web:
    image: busybox:1
    command: /bin/busybox sleep 1000
    stop_signal: SIGKILL
";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features engine")]
fn blank_servers_become_a_cluster_with_backups_and_are_upgraded() {
    let machines = Machines::start();

    refuse_unsuitable_servers(&machines);
    form_cluster(&machines);
    deploy_project(&machines);
    set_up_backups(&machines);

    let containers = machines.run(LIST_CONTAINERS);
    refuse_unsafe_upgrades(&machines);
    stop_upgrade_at_a_manager_that_cannot_be_checked(&machines);
    upgrade_locked_managers(&machines);
    check_managers_in_a_repeated_upgrade(&machines);
    assert_eq!(machines.run(LIST_CONTAINERS), containers, "the upgrades replace no container");

    pass_over_reused_and_lost_servers(&machines);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features engine")]
fn backup_is_restored_on_an_installed_server_to_which_others_are_added() {
    let machines = Machines::start();
    let lost = Daemon::start();
    lost.swarmctl("service create --name kept --image busybox --replicas 0");
    machines.run(&format!(
        "echo a-passphrase-for-this-test >passphrase
        swarmctl --socket {} cluster backup --passphrase-file passphrase cluster.backup",
        lost.socket().display()
    ));
    drop(lost);

    machines.run("swarmctl node add --install-only root@a");
    machines.run(
        "ssh root@a systemctl stop swarmd
        ssh root@a swarmd restore -d /var/lib/swarmd --passphrase-file $PWD/passphrase $PWD/cluster.backup
        ssh root@a systemctl start swarmd",
    );
    machines.run("swarmctl node add --use root@a root@b");

    assert_eq!(machines.run("swarmctl node ls").matches("READY").count(), 2);
    assert_has(&machines.run("swarmctl service ls"), "kept");
    assert_has(&machines.refused("swarmctl node add --install-only root@b"), "it is in a cluster");
}

fn refuse_unsuitable_servers(machines: &Machines) {
    assert_has(&machines.refused("swarmctl node add root@a deploy@a"), "the same server as root@a");

    let unit = "/etc/systemd/system/swarmd.service";
    machines.run(&format!("echo ExecStart=/usr/bin/swarmd -d /data | ssh root@b tee {unit}"));
    assert_has(&machines.refused(ADD_ALL), "deploy@b: its swarmd.service has a command of its own");
    machines.run(&format!("ssh root@b rm {unit}"));

    machines.run(
        "ssh root@c nft -f - <<END
table ip wall { chain input { type filter hook input priority 0; udp dport 4789 drop; }; }
END",
    );
    let refusal = machines.refused(ADD_ALL);
    assert_has(&refusal, "UDP port 4789 of 10.77.0.3 is closed for root@a, deploy@b. No server");
    assert_has(&machines.refused("swarmctl --context ssh://root@a node ls"), "has no cluster");

    machines.run("ssh root@c nft delete table ip wall");
}

fn form_cluster(machines: &Machines) {
    let report = machines.run(ADD_ALL);
    assert_eq!(report.matches("is a manager").count(), 3, "{report}");
    assert_has(&machines.run("swarmctl context ls"), "root@a, deploy@b, root@c");

    let nodes = machines.run("swarmctl node ls");
    assert_eq!(nodes.matches("READY").count(), 3, "{nodes}");
    assert!(!nodes.contains("Cluster:"), "{nodes}");

    let change = machines.run("swarmctl cluster update --taskhistory 7");
    assert_has(&change, "Cluster: prod");

    let alias = machines.refused("swarmctl node add --name staging root@a");
    assert_has(&alias, "would join the cluster of the context prod");

    let other_cluster = Daemon::start();
    let socket = other_cluster.socket();
    let stolen = format!("swarmctl --socket {} node add root@a", socket.display());
    assert_has(&machines.refused(&stolen), "root@a: it is in another cluster");
}

fn deploy_project(machines: &Machines) {
    machines.write_project(PROJECT);
    machines.run("swarmctl up --detach --resolve-image never");

    assert_has(&machines.run("swarmctl explain web"), "shop_web");
    assert_has(&machines.run("swarmctl history"), "1 ");
    // The status also has the problems of this machine, which other tests can drive out of memory.
    eventually("a project without problems", || {
        let status = machines.try_run("swarmctl status").unwrap_or_else(|text| text);
        let has_answered = status.contains("attention") && !status.contains("no leader");
        if has_answered && !status.contains("shop") { Ok(()) } else { Err(status) }
    });

    // A repetition restarts nothing, and gives no member another role.
    machines.run("swarmctl node demote c");
    let report = machines.run(ADD_ALL);
    assert_has(&report, "root@c: is a worker");
    assert!(!report.contains("installing"), "{report}");
}

fn set_up_backups(machines: &Machines) {
    let without_key = machines.refused("ssh root@a swarm-backup init sftp:10.77.0.2:offsite");
    assert_has(&without_key, "root on this server must be able to log in");

    let report = machines.run("ssh root@a swarm-backup init /var/lib/offsite");
    assert_has(&report, "Keep copies of /etc/swarmd/passphrase");

    assert_has(&machines.run("ssh root@a swarm-backup restic snapshots"), "complete");
    assert_has(&machines.run("ssh root@a cat /var/lib/systemctl.log"), "--now swarm-backup.timer");
}

/// Returns a version of this release that differs from that of the servers.
fn version_of_build(build: &str) -> String {
    format!("{} ({build})", env!("CARGO_PKG_VERSION"))
}

fn refuse_unsafe_upgrades(machines: &Machines) {
    machines.offer_daemon("0.1.0");
    assert_has(&machines.refused("swarmctl node upgrade"), "a downgrade");

    // The cluster has two managers.
    machines.offer_daemon(&version_of_build("refused"));
    assert_has(&machines.refused("swarmctl node upgrade"), "would have no majority");
}

/// The upgrade must log in to a restarted manager to check that it takes part in raft again.
fn stop_upgrade_at_a_manager_that_cannot_be_checked(machines: &Machines) {
    machines.run("swarmctl node promote c");
    eventually("three managers", || {
        machines.try_run("test $(swarmctl node ls | grep -cw REACHABLE) = 3")
    });

    machines.offer_daemon_that_blocks_logins(&version_of_build("blocking"));
    let report = machines.refused("swarmctl node upgrade");
    machines.allow_logins();

    assert_eq!(report.matches(": installing").count(), 1, "{report}");
    assert_has(&report, "it has the new version, but cannot be checked");
    assert_has(&report, "Permission denied");
    assert_has(&report, "2 further nodes were not upgraded");
}

fn upgrade_locked_managers(machines: &Machines) {
    let next = version_of_build("next");
    machines.offer_daemon(&next);

    machines.run("swarmctl cluster update --autolock=true");
    eventually("three managers with locked keys", || {
        machines.try_run(
            "test $(swarmctl node ls | grep -cw REACHABLE) = 3
            for server in a b c; do
                ssh root@$server grep -q ENCRYPTED /var/lib/swarmd/certificates/swarm-node.key
            done",
        )
    });

    let report = machines.run("swarmctl node upgrade");
    assert_eq!(report.matches(": unlocking").count(), 3, "{report}");
    assert_has(&machines.run("ssh root@b swarmd --version"), &next);
}

fn check_managers_in_a_repeated_upgrade(machines: &Machines) {
    let report = machines.run("swarmctl node upgrade");
    assert_eq!(report.matches(": has swarmd").count(), 3, "{report}");

    // Calls through b now reach a daemon that knows no leader, while its node stays reachable.
    let mut without_leader = Daemon::idle();
    without_leader.spawn_with_words(&["--idle"]);
    let socket = without_leader.socket();
    eventually("a socket", || UnixStream::connect(&socket).map_err(|error| error.to_string()));
    let setting = format!("SWARMD_LISTEN_CONTROL_API={}", socket.display());
    machines.run(&format!("echo {setting} | ssh root@b tee -a /etc/default/swarmd"));

    let report = machines.refused("swarmctl node upgrade");
    machines.run("ssh root@b sed -i /^SWARMD_LISTEN_CONTROL_API=/d /etc/default/swarmd");

    assert_has(&report, "deploy@b: it has the new version, but does not reach the leader");
}

fn pass_over_reused_and_lost_servers(machines: &Machines) {
    let file = "$XDG_CONFIG_HOME/swarmctl/prod.json";
    machines.run(&format!(r#"sed 's/"cluster_id": "/&other/' {file} >other.json"#));
    let refusal = machines.refused("swarmctl --context ./other.json node ls");
    assert_has(&refusal, "root@a: it is no longer in the cluster of this context");

    machines.unplug(0);
    eventually("an answer of another manager", || machines.try_run("swarmctl node ls"));
}
