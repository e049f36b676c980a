//! What a command of a project leaves alone, as Compose does.

use super::project_machine::Machine;
use crate::{daemon::eventually, volume_data::assert_has};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn plain_commands_leave_the_service_of_an_inactive_profile_alone() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick}, debug: {<<: *quick, profiles: [tools]}");
    machine.run("--profile tools up -d");
    let container = machine.present_run("debug");

    machine.run("stop");
    assert_has(&machine.run("down"), "Keeping the services of other profiles: shop_debug");
    assert_eq!(machine.present_run("debug"), container);

    machine.run("-p shop down");
    assert_eq!(machine.run("service ls -q"), "");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn restart_in_a_crash_loop_keeps_the_files_of_the_container() {
    let machine = Machine::start();
    machine.write("state/ready", "");
    machine.write_services(
        "web: {<<: *quick, restart: always, volumes: [./state:/state], \
         command: sh -c 'while test -e /state/ready; do sleep 0.1; done; exit 1'}",
    );
    machine.run("up -d");
    machine.shell("web", "echo kept >/note");

    machine.rename("state/ready", "state/later");
    eventually("a crash loop", || match machine.run("ps --all") {
        listing if listing.contains("Restarting") => Ok(()),
        listing => Err(listing),
    });

    // The container goes on crashing, so the stop finds it between two starts.
    machine.run("stop");
    machine.rename("state/later", "state/ready");
    machine.run("restart");
    assert_has(&machine.shell("web", "cat /note"), "kept");
}
