//! A manager of the last release delays the changes of projects until it is upgraded. After that, no such manager can join.

use nix::sys::signal::Signal;

use super::{
    Version,
    client::{Laptop, PROJECT},
};
use crate::{
    checks::require,
    daemon::{Daemon, Place, eventually},
    swarm::{self, Swarm},
    volume_data::assert_has,
};

const UP: &str = "up --resolve-image never";

/// The number of the manager that has created the cluster with the last release, and is upgraded last.
const FOUNDER: usize = 0;

#[test]
#[ignore = "needs SWARM_TEST_RELEASED: --include-ignored"]
fn released_manager_delays_project_changes_and_cannot_join_after_the_upgrade() {
    let laptop = Laptop::with_project(PROJECT);
    let mut founder = released_daemon("m1");
    founder.launch();
    laptop.run(Version::Released, &founder, UP).expect("it is deployed");

    let mut swarm = Swarm { managers: vec![founder] };
    swarm.add(Place::here("m2"));
    swarm.add(Place::here("m3"));
    swarm.await_reachable(3);

    let leader = restart_founder(&mut swarm, Version::Released);
    assert_ne!(leader, FOUNDER);
    check_upgraded_leader(&laptop, &swarm.managers[leader]);
    check_released_follower(&laptop, &swarm.managers[FOUNDER]);

    let leader = restart_founder(&mut swarm, Version::UnderTest);
    let founder = &swarm.managers[FOUNDER];
    eventually("a deployment", || laptop.run(Version::UnderTest, founder, UP));
    laptop.run(Version::UnderTest, founder, "stop").expect("it is stopped");

    check_refused_join(&swarm, leader);
}

/// A daemon of the last release that is not started yet.
fn released_daemon(hostname: &str) -> Daemon {
    let mut daemon = Daemon::at(Place::here(hostname));
    daemon.install(&Version::Released.program("swarmd"));
    daemon
}

/// Stops the founder until one of the others leads, and starts it with a version. Returns the number of the leader.
fn restart_founder(swarm: &mut Swarm, version: Version) -> usize {
    assert!(swarm.managers[FOUNDER].end(Signal::SIGTERM).success());
    swarm.await_reachable(2);

    swarm.managers[FOUNDER].install(&version.program("swarmd"));
    swarm.managers[FOUNDER].launch();
    swarm.await_reachable(3)
}

fn check_upgraded_leader(laptop: &Laptop, leader: &Daemon) {
    for line in [UP, "stop"] {
        let refusal = laptop.run(Version::UnderTest, leader, line).expect_err(line);
        assert_has(&refusal, "nothing was changed, because manager m1 runs an older swarmd");
    }

    let report = laptop.run(Version::UnderTest, leader, "restart").expect("it is restarted");
    assert_has(&report, "Restarting service shop_web");

    leader.swarmctl("service update --wait shop_web --env COLOR=red");
    assert_has(&leader.swarmctl("service inspect shop_web"), "COLOR=red");
}

/// The last release does not pass the calls for changes on to the leader.
fn check_released_follower(laptop: &Laptop, follower: &Daemon) {
    for line in [UP, "stop", "restart"] {
        let refusal = laptop.run(Version::UnderTest, follower, line).expect_err(line);
        assert_has(&refusal, "upgrade this manager");
    }
}

fn check_refused_join(swarm: &Swarm, leader: usize) {
    let mut newcomer = released_daemon("m4");

    newcomer.spawn_with_words(&swarm::invitation(&swarm.managers[leader], "manager"));

    eventually("a refusal", || {
        let log = newcomer.log();
        require(log.contains("cannot be a manager, because its swarmd is too old"), log)
    });
    swarm.await_reachable(3);
}
