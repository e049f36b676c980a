//! An anonymous volume belongs to a container and its successors, whether the file or the image declares it.

use super::project_machine::Machine;
use crate::{daemon::eventually, docker_engine::IMAGE, volume_data::assert_has};

const QUICK: &str = "<<: *quick, command: sleep 1000, network_mode: none";

fn machine_with_database() -> Machine {
    let machine = Machine::start();
    machine.engine.import("database", "VOLUME /state");
    machine
}

/// Builds the image `app:dev` again, with a version in `/modules/version`.
fn build_app(machine: &Machine, version: &str) {
    machine.write("app/version", version);
    machine.write("app/Dockerfile", &format!("FROM {IMAGE}\nCOPY version /modules/version"));

    let context = machine.folder.path().join("app");
    machine.engine.docker(&format!("build --tag app:dev {}", context.display()));
    machine.write_services(&format!(
        "web: {{{QUICK}, image: 'app:dev', volumes: [/modules, /uploads]}}"
    ));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn new_image_renews_only_the_volumes_for_which_it_has_files() {
    let machine = Machine::start();
    build_app(&machine, "1");
    machine.run("up");
    machine.shell("web", "printf photo >/uploads/photo");

    machine.run("run --rm -T web rm /modules/version");
    assert_eq!(machine.shell("web", "cat /modules/version"), "1");

    machine.run("down");
    build_app(&machine, "2");

    assert_has(&machine.run("up"), ".before-");
    assert_eq!(machine.shell("web", "cat /modules/version /uploads/photo"), "2photo");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn path_keeps_its_data_whether_the_file_or_the_image_declares_it() {
    let machine = machine_with_database();
    let deploy = |first: &str, second: &str| {
        let service = |volumes: &str| format!("{{{QUICK}, image: database, volumes: [{volumes}]}}");
        machine.write_services(&format!("first: {}, second: {}", service(first), service(second)));
        machine.run("up");
    };
    deploy("", "/state");
    for service in ["first", "second"] {
        machine.shell(service, "printf row >/state/rows");
    }

    deploy("/state", "");

    for service in ["first", "second"] {
        assert_eq!(machine.shell(service, "cat /state/rows"), "row");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn volumes_from_shares_the_volume_of_an_image() {
    let machine = machine_with_database();
    machine.write_services(&format!(
        "db: {{{QUICK}, image: database}}, backup: {{{QUICK}, volumes_from: ['db:ro']}}"
    ));
    machine.run("up");

    machine.shell("db", "printf row >/state/rows");

    assert_eq!(machine.shell("backup", "cat /state/rows"), "row");
    assert_has(&machine.run("run --rm -T backup cat /state/rows"), "row");
    let error = machine.try_run("run --rm -T db cat /state/rows").expect_err("its volume is new");
    assert_has(&error, "No such file");
}

/// Runs a script in both containers of `web`, and returns the sorted outputs.
fn shell_in_replicas(machine: &Machine, script: &str) -> Vec<String> {
    let containers = eventually("two containers", || {
        let running = machine.engine.running("shop_web")?;
        if running.len() == 2 { Ok(running) } else { Err(format!("{running:?}")) }
    });

    let mut outputs =
        Vec::from_iter(containers.iter().map(|name| machine.engine.shell(name, script)));
    outputs.sort();
    outputs
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn rollback_renews_the_volume_of_a_replica_that_it_creates_again() {
    let machine = Machine::start();
    for version in ["1", "2"] {
        build_app(&machine, version);
        machine.run("up --scale web=2");
        machine.run("up --scale web=1");
    }

    machine.run("stack rollback shop --to 1 --wait");

    assert_eq!(shell_in_replicas(&machine, "cat /modules/version"), ["1", "1"]);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn replicas_keep_the_volumes_of_their_image_if_only_their_service_is_removed() {
    let machine = machine_with_database();
    machine
        .write_services(&format!("web: {{{QUICK}, image: database, scale: 2}}, db: {{{QUICK}}}"));
    machine.run("up");
    shell_in_replicas(&machine, "printf a >/state/rows");

    for removal in ["down web", "service rm shop_web"] {
        machine.run(removal);
        machine.run("up");
        assert_eq!(shell_in_replicas(&machine, "cat /state/rows"), ["a", "a"], "{removal}");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn replica_keeps_the_volume_of_its_image_if_that_of_another_is_deleted() {
    let machine = machine_with_database();
    machine.write_services(&format!("web: {{{QUICK}, image: database, scale: 2}}"));
    machine.run("up");
    shell_in_replicas(&machine, "printf a >/state/rows");
    machine.run("down");

    let second = machine.engine.docker("volume ls --quiet --filter name=shop_web.2.");
    eventually("a deleted volume", || machine.try_run(&format!("volume rm {second} --node m1")));
    machine.run("up");

    assert_eq!(shell_in_replicas(&machine, "cat /state/rows 2>/dev/null; true"), ["", "a"]);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn replicas_that_were_removed_as_orphans_return_to_the_volumes_of_their_image() {
    let machine = machine_with_database();
    let other = format!("db: {{{QUICK}}}");
    let both = format!("web: {{{QUICK}, image: database, scale: 2}}, {other}");
    machine.write_services(&both);
    machine.run("up");
    shell_in_replicas(&machine, "printf a >/state/rows");

    for services in [other, both] {
        machine.write_services(&services);
        machine.run("up --remove-orphans");
    }

    assert_eq!(shell_in_replicas(&machine, "cat /state/rows"), ["a", "a"]);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_keeps_the_volume_of_its_image_in_another_mode() {
    let machine = machine_with_database();
    let deploy = |mode: &str| {
        let keys =
            format!("image: database, deploy: {{mode: {mode}, update_config: {{monitor: 1s}}}}");
        machine.write_services(&format!("web: {{{QUICK}, {keys}}}"));
        machine.run("up");
    };
    deploy("replicated");
    machine.shell("web", "printf row >/state/rows");

    for mode in ["global", "replicated"] {
        machine.run("service rm shop_web");
        deploy(mode);
        assert_eq!(machine.shell("web", "cat /state/rows"), "row", "{mode}");
    }
}

/// Deploys the job `init`, which runs a script in an image and is awaited by `web`.
fn deploy_job(machine: &Machine, image: &str, script: &str) -> Result<String, String> {
    let awaited = "depends_on: {init: {condition: service_completed_successfully}}";
    machine.write_services(&format!(
        "init: {{image: '{image}', network_mode: none, command: [sh, -c, '{script}']}}, \
         web: {{{QUICK}, {awaited}}}"
    ));
    machine.try_run("up")
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn job_keeps_the_volume_of_its_image() {
    let machine = machine_with_database();
    deploy_job(&machine, "database", "touch /state/key").unwrap();

    deploy_job(&machine, "database", "test -e /state/key").unwrap();

    assert_has(&deploy_job(&machine, IMAGE, "true").unwrap_err(), "/state no longer has its data");
    deploy_job(&machine, "database", "rm /state/key").unwrap();
    deploy_job(&machine, IMAGE, "true").expect("an empty volume is no loss");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn new_mount_below_a_volume_is_refused_only_over_files() {
    let machine = Machine::start();
    let deploy = |keys: &str| {
        machine.write_services(&format!("web: {{{QUICK}, {keys}}}"));
        machine.try_run("up")
    };
    deploy("volumes: ['data:/data']").unwrap();
    machine.shell("web", "mkdir -p /data/rows /data/cache/empty; touch /data/rows/first");

    let refusal = deploy("volumes: ['data:/data'], tmpfs: [/data/rows]").unwrap_err();

    assert_has(&refusal, "/data/rows has a new mount");
    let output = deploy("volumes: ['data:/data', /data/cache], tmpfs: [/data/run]").unwrap();
    assert!(!output.contains("has a new mount"), "{output}");
}
