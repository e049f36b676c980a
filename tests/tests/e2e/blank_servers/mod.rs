//! From blank servers to a project with backups, over SSH: `node add`, contexts, `backup init` and `node upgrade`.
//!
//! Tests start in the order of their names. These are among the longest, so their module has a name that comes early.

mod disasters;
mod logins;
mod machines;
mod nightly_backups;
mod upgrades;

use self::machines::Machines;
use crate::{
    daemon::{Daemon, eventually},
    released::Version,
    volume_data::assert_has,
};

const ADD_ALL: &str = "swarmctl node add --use --name prod root@a deploy@b root@c";

const UPGRADE_WITH_KEPT_STATE: &str = "XDG_STATE_HOME=$PWD/kept swarmctl node upgrade";

/// Its rollout waits for the end of the job.
const WAITING_STACK: &str =
    "services: {job: {image: host, command: sleep 1000, deploy: {mode: replicated-job}}}";

const PROJECT: &str = "
services:
  web:
    image: busybox:1
    command: /bin/busybox sleep 1000
    stop_signal: SIGKILL
";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn blank_servers_become_a_cluster_with_backups_and_are_upgraded() {
    let machines = Machines::start(Version::UnderTest);

    refuse_unsuitable_servers(&machines);
    form_cluster(&machines);
    deploy_project(&machines);
    set_up_backups(&machines);
    upgrades::run_steps(&machines);
    pass_over_reused_and_lost_servers(&machines);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn missing_wireguard_stops_the_installation_and_a_repetition_uploads_nothing() {
    let machines = Machines::start(Version::UnderTest);
    machines.offer_daemon_without_wireguard();

    let refusal = machines.refused("swarmctl node add --encrypt-networks root@a");
    assert_has(&refusal, "uploading swarmd");
    assert_has(&refusal, "its kernel lacks WireGuard");
    machines.run("ssh root@a test ! -e /usr/local/bin/swarmd");

    let report = machines.run("swarmctl node add --encrypt-networks=false root@a");
    assert!(!report.contains("uploading"), "{report}");
    machines.run("ssh root@a test ! -e /usr/local/lib/swarmd-upload");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features engine")]
fn server_whose_docker_hangs_is_refused() {
    let mut machines = Machines::without_servers(Version::UnderTest);
    machines.boot(&["a"]);
    // This `timeout` reports a timeout without the wait of 20 s.
    let install_timeout = "echo 'exit 124' >/srv/timeout; chmod +x /srv/timeout; PATH=/srv:$PATH";
    machines.run_at_each_login("a", install_timeout);

    assert_has(&machines.refused("swarmctl node add root@a"), "its Docker has not answered");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn backup_is_restored_on_an_installed_server_to_which_others_are_added() {
    let machines = Machines::start(Version::UnderTest);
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

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_RELEASED: --include-ignored"]
fn managers_of_the_last_release_are_backed_up_and_upgraded_over_ssh() {
    let machines = Machines::start(Version::Released);
    machines.run(ADD_ALL);
    machines.write_project(PROJECT);
    machines.run("swarmctl up --detach --resolve-image never");
    let containers = eventually("a container", || {
        let containers = machines.run(upgrades::LIST_CONTAINERS);
        if containers.is_empty() { Err(String::new()) } else { Ok(containers) }
    });

    machines.install_on_laptop(Version::UnderTest);
    assert_has(&machines.refused("swarmctl up --detach"), "`swarmctl node upgrade`");
    let contents = machines.run(
        "echo a-passphrase-for-this-test >passphrase
        swarmctl cluster backup --volumes --require-complete --passphrase-file passphrase saved
        swarmd inspect --passphrase-file passphrase saved",
    );
    assert_has(&contents, "shop");

    // The upgrade is refused while the rollout is unfinished.
    eventually("the end of the rollout", || {
        machines.try_run("swarmctl stack history shop | grep -w completed")
    });
    refuse_upgrade_during_a_rollout(&machines);

    let report = machines.run(UPGRADE_WITH_KEPT_STATE);
    assert_eq!(report.matches(": is back").count(), 3, "{report}");
    assert_has(&report, concat!("All nodes run swarmd ", env!("CARGO_PKG_VERSION")));
    assert_eq!(machines.run(upgrades::LIST_CONTAINERS), containers);

    let (before_installations, _) = report.split_once(": installing").expect("an installation");
    assert_has(before_installations, "Saved the state of the cluster");
    machines.run(
        "saved=$(echo kept/swarmctl/before-*)
        swarmd inspect --passphrase-file $saved/passphrase $saved/state.backup",
    );

    machines.run("swarmctl up --resolve-image never");
    assert_eq!(machines.run(upgrades::LIST_CONTAINERS), containers, "after an unchanged `up`");
}

/// Only the released `swarmctl` can change the stacks of released managers.
fn refuse_upgrade_during_a_rollout(machines: &Machines) {
    let released = Version::Released.program("swarmctl");
    machines.run(&format!(
        "echo '{WAITING_STACK}' >waiting.yml
        {} stack deploy --resolve-image never -c waiting.yml waiting",
        released.display()
    ));

    let refusal = machines.refused(UPGRADE_WITH_KEPT_STATE);
    machines.run(&format!("{} stack rm waiting", released.display()));

    assert_has(&refusal, "no node was upgraded, because the rollout of waiting is unfinished");
    assert!(!refusal.contains(": installing"), "{refusal}");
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
    // All servers see the folder of the laptop.
    machines.run("swarmctl backup init $PWD/../offsite --recovery-file ../recovery.json");

    assert_has(&machines.run("swarmctl backup ls --all"), "/offsite");
}

fn pass_over_reused_and_lost_servers(machines: &Machines) {
    let file = "$XDG_CONFIG_HOME/swarmctl/prod.json";
    machines.run(&format!(r#"sed 's/"cluster_id": "/&other/' {file} >other.json"#));
    let refusal = machines.refused("swarmctl --context ./other.json node ls");
    assert_has(&refusal, "root@a: it is no longer in the cluster of this context");

    machines.unplug(0);
    eventually("an answer of another manager", || machines.try_run("swarmctl node ls"));
}
