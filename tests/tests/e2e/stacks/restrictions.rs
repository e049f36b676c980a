//! A deployment obeys or refuses each restriction of its files, and opens no database by default.

use std::process::Command;

use nix::sys::signal::Signal;

use super::{Project, assert_has};
use crate::{daemon::Daemon, printed_remedy::printed, released::Version};

/// The two commands that deploy `compose.yml` as `shop`.
const DEPLOYMENTS: [&str; 2] = [
    "stack deploy -c compose.yml --detach --resolve-image never shop",
    "up --detach --resolve-image never",
];

fn started_manager() -> Daemon {
    let manager = Daemon::start();
    // A write waits for a leader.
    manager.swarmctl("network create --name other");
    manager
}

/// Writes a file whose only service has these keys and no replica, and whose default network has those.
fn write_file(project: &Project<'_>, service_keys: &str, network_keys: &str) {
    let service = format!("db: {{image: x, deploy: {{replicas: 0}}, {service_keys}}}");
    let network = format!("default: {{{network_keys}}}");

    project.write(
        "compose.yml",
        &format!("{{name: shop, services: {{{service}}}, networks: {{{network}}}}}"),
    );
}

fn network_is_internal(project: &Project<'_>, name: &str) -> bool {
    project.json(&format!("network inspect {name}"))["network"]["spec"]["internal"] == true
}

#[test]
fn other_settings_of_a_network_are_refused_and_a_new_name_applies_them() {
    for deploy in DEPLOYMENTS {
        let manager = started_manager();
        let project = Project::new(&manager);
        write_file(&project, "", "");
        project.run(deploy);
        let versions = project.versions("shop");

        write_file(&project, "user: other", "ipam: {config: [subnet: 10.77.0.0/24]}");
        assert_has(&project.error_of(deploy), "without `subnet: 10.77.0.0/24`");
        write_file(&project, "user: other", "internal: true");
        let refusal = project.error_of(deploy);
        assert_eq!(project.versions("shop"), versions);

        write_file(&project, "", &format!("internal: true, {}", printed(&refusal, "name: ")));
        assert_has(&project.run(deploy), "Updating service shop_db");
        assert!(network_is_internal(&project, "shop_default-2"));
    }
}

#[test]
fn project_gets_other_settings_of_a_network_after_the_printed_down() {
    let manager = started_manager();
    let project = Project::new(&manager);
    let [_, up] = DEPLOYMENTS;
    write_file(&project, "", "");
    project.run(up);

    write_file(&project, "", "internal: true");
    let down = printed(&project.error_of(up), "down");
    project.run(down.trim_start_matches("swarmctl "));
    project.run(up);

    assert!(network_is_internal(&project, "shop_default"));
}

#[test]
fn new_port_of_a_database_is_refused_until_it_is_accepted_or_confirmed() {
    for deploy in DEPLOYMENTS {
        let manager = started_manager();
        let project = Project::new(&manager);
        write_file(&project, "ports: [5432]", "");
        assert_has(&project.error_of(deploy), "0.0.0.0:5432:5432 confirms");
        assert!(!project.run("network ls").contains("shop"));

        project.run(&format!("{deploy} --accept database-port"));
        write_file(&project, "ports: [5432], user: other", "");
        project.run(deploy);
        assert_has(&manager.cluster_status(), "usual for PostgreSQL");

        write_file(&project, "ports: ['0.0.0.0::5432', '0.0.0.0::6379']", "");
        project.run(deploy);
        assert!(!manager.cluster_status().contains("usual for"));
    }
}

#[test]
fn rollback_that_would_open_a_port_is_refused() {
    let manager = started_manager();
    let project = Project::new(&manager);
    let deploy = "stack deploy -c compose.yml --wait --resolve-image never shop";
    for port in ["80", "'127.0.0.1::80'"] {
        write_file(&project, &format!("ports: [{port}]"), "");
        project.run(deploy);
    }

    let refusal = project.error_of("stack rollback shop");
    assert_has(&refusal, "loses the address 127.0.0.1 of its port 80");

    project.run("stack rollback shop --accept restriction-removed");
}

#[test]
#[ignore = "needs SWARM_TEST_RELEASED: --include-ignored"]
fn what_an_earlier_release_has_ignored_is_listed_until_the_next_change() {
    let [deploy, _] = DEPLOYMENTS;
    let manager = manager_upgraded_after(deploy);
    let project = Project::new(&manager);
    let port = "ports: ['127.0.0.1::80']";
    let versions = project.versions("shop");

    write_file(&project, port, "internal: true");
    for _ in 0..2 {
        assert_has(&project.run_with(deploy, 0).1, "gets it with its next change");
    }
    assert_eq!(project.versions("shop"), versions);
    let status = manager.cluster_status();
    assert_has(&status, "127.0.0.1::80; internal: true of the network shop_default");

    write_file(&project, &format!("{port}, user: other"), "internal: true");
    project.run(deploy);
    assert_has(&project.json("service inspect shop_db").to_string(), "0:80/tcp=127.0.0.1");
    assert!(!manager.cluster_status().contains("127.0.0.1::80"));
}

/// Runs a deployment with the programs of the last release, and then upgrades their manager.
fn manager_upgraded_after(deploy: &str) -> Daemon {
    let mut manager = Daemon::idle();
    manager.install(&Version::Released.program("swarmd"));
    manager.launch();
    deploy_with_released_client(&Project::new(&manager), deploy);

    assert!(manager.end(Signal::SIGTERM).success());
    manager.install(&Version::UnderTest.program("swarmd"));
    manager.launch();
    // A write waits for a leader.
    manager.swarmctl("network create --name other");
    manager
}

fn deploy_with_released_client(project: &Project<'_>, line: &str) {
    // Release 0.6 ignores the restrictions in the later file of the test, and so deploys it like this one.
    write_file(project, "ports: [80]", "");

    let mut command = Command::new(Version::Released.program("swarmctl"));
    command.arg("--socket").arg(project.manager.socket()).args(line.split(' '));
    command.current_dir(project.folder.path()).env("DOCKER_CONFIG", project.folder.path());

    let output = command.output().expect("swarmctl starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
