//! Docker volumes that already exist on an engine when a service mounts them: their adoption, their move to another
//! engine, and the warning about other driver options.

use super::{await_containers, beside, create};
use crate::{
    daemon::Daemon,
    docker_engine::{Engine, IMAGE},
    swarm::Swarm,
    volume_data::{assert_has, said},
    volumes::await_output,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn volume_of_a_plain_container_is_adopted_and_moves_to_another_engine() {
    let target = Engine::isolated();
    let source = Engine::isolated();
    let swarm = Swarm::on(vec![beside(&target, "m1")]);
    let manager = &swarm.managers[0];
    let _worker = swarm.worker(beside(&source, "w1"));

    service_adopts_a_volume_once_its_container_is_gone(manager, &source);
    volume_moves_with_its_task_and_leaves_a_copy(manager, &target);
    changed_driver_options_cause_a_warning(manager);
}

/// A container of `docker run` fills the volume on `source`, the engine of `w1`. The task of `db`
/// must go to that data, but not while the container could still write to it.
fn service_adopts_a_volume_once_its_container_is_gone(manager: &Daemon, source: &Engine) {
    source.docker(&format!("run -d --name old -v data:/data {IMAGE}"));
    source.shell("old", "echo row >/data/table");

    let flags =
        "--name db --sticky require --stop-grace-period 1s --mount source=data,target=/data";
    create(manager, flags, &[IMAGE]);
    await_output(manager, "service explain db", "container old on w1 uses it");

    source.docker("rm -f old");
    await_containers(manager, source, "db", 1);
}

/// Moves the volume of `db` from `w1` to `m1`, whose engine is `target`. The previous step has
/// written `row` to the file `table` of that volume.
fn volume_moves_with_its_task_and_leaves_a_copy(manager: &Daemon, target: &Engine) {
    manager.swarmctl("volume move data --to m1");

    let container = &await_containers(manager, target, "db", 1)[0];
    assert_eq!(target.shell(container, "read row </data/table; echo $row"), "row");
    assert_eq!(target.docker("volume ls --quiet"), "data");

    await_output(manager, "volume ls", "created w1 left behind");
    manager.swarmctl("volume rm data --node w1");
}

/// Mounts one tmpfs volume with `o=size=1m` and then with `o=size=2m`. An engine keeps the options
/// with which it has created a volume, so the second size has no effect and deserves a warning.
fn changed_driver_options_cause_a_warning(manager: &Daemon) {
    let mount =
        "source=fast,target=/fast,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size";
    let mount_with_size =
        |size| said(manager, &format!("service update db --wait --mount-add {mount}={size}"));

    assert!(!mount_with_size("1m").contains("other driver options"));
    assert_has(&mount_with_size("2m"), "volume fast exists on m1 with other driver options (o)");
}
