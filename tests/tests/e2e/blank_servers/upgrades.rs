//! The steps with `node upgrade`. They begin with two managers and a worker, and end with three
//! locked managers.

use std::os::unix::net::UnixStream;

use super::machines::Machines;
use crate::{
    daemon::{Daemon, eventually},
    volume_data::assert_has,
};

pub(super) const LIST_CONTAINERS: &str =
    "for server in a b c; do ssh root@$server docker ps --quiet; done";

pub(super) fn run_steps(machines: &Machines) {
    let containers = machines.run(LIST_CONTAINERS);

    refuse_unsafe_upgrades(machines);
    recognize_a_half_installed_package(machines);
    stop_upgrade_at_a_manager_that_cannot_be_checked(machines);
    upgrade_locked_managers(machines);
    check_managers_in_a_repeated_upgrade(machines);
    wait_for_the_installation_of_an_interrupted_command(machines);

    assert_eq!(machines.run(LIST_CONTAINERS), containers, "the upgrades replace no container");
}

/// Returns a version of this release that differs from that of the servers.
fn version_of_build(build: &str) -> String {
    format!("{} ({build})", env!("CARGO_PKG_VERSION"))
}

fn refuse_unsafe_upgrades(machines: &Machines) {
    machines.offer_daemon("0.1.0");
    assert_has(&machines.refused("swarmctl node upgrade"), "a downgrade");

    machines.offer_daemon("9.0.0");
    let jump = machines.refused("swarmctl node upgrade");
    assert_has(&jump, "cannot run beside 9.0.0: first upgrade to");

    machines.offer_daemon(&version_of_build("refused"));
    assert_has(&machines.refused("swarmctl node upgrade"), "would have no majority");
}

/// Plain programs are refused, because in `/usr/local` they would hide those of the package.
fn recognize_a_half_installed_package(machines: &Machines) {
    machines.run(
        "ssh root@b mkdir /var/lib/dpkg
        ssh root@b tee /var/lib/dpkg/status <<END
Package: swarmd
Status: install reinstreq half-installed
Architecture: all
Version: 0.5.0
END",
    );

    let refusal = machines.refused("swarmctl node upgrade");
    machines.run("ssh root@b rm -r /var/lib/dpkg");

    assert_has(&refusal, "deploy@b: it has the Debian package");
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

fn wait_for_the_installation_of_an_interrupted_command(machines: &Machines) {
    let calls = machines.run("ssh root@b cat /var/lib/systemctl.log");
    assert_has(&calls, "restart swarmd under the installation lock");

    // During this stand-in for an installation, the unit of b is one that the command refuses.
    let installation = "unit=/etc/systemd/system/swarmd.service
        echo ExecStart=/incomplete >>$unit
        echo begun
        sleep 8
        sed -i /incomplete/d $unit";

    machines.run(&format!(
        "echo '{installation}' | ssh root@b flock /run/swarmd-installation.lock sh >progress &
        timeout 60 sh -c 'until grep -qs begun progress; do sleep 0.1; done'
        swarmctl node upgrade"
    ));
}
