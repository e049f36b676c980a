//! A Compose project whose database is pinned to `m3`, where `up` has run, and has a folder and a named volume.

use super::servers::{await_explanation, in_database, three_empty_servers};
use crate::{
    containers::project_machine::Machine,
    printed_remedy::{printed, run_in_shell},
    volume_data::assert_has,
};

const DATABASE: &str =
    "db: {<<: *quick, network_mode: none, volumes: [./files:/files, data:/data]}";

/// Returns three managers, each with an engine and a checkout of the project. The database runs on the third, and has a row.
fn three_servers() -> [Machine; 3] {
    let servers = three_empty_servers();
    for server in &servers {
        server.write_services(DATABASE);
        server.write("passphrase", "secret");
    }

    servers[2].run("up");
    servers[2].shell("db", "printf row >/data/rows; printf file >/files/one");
    servers
}

/// Runs a printed call of `swarmctl` in the checkout of a server.
#[track_caller]
fn follow(server: &Machine, remedy: &str) -> String {
    let line = remedy.replace("PATH", "passphrase").replace("BACKUP", "backup");

    server.run(line.strip_prefix("swarmctl ").expect("a call of swarmctl"))
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn pinned_database_of_a_dead_server_is_restored_elsewhere() {
    let mut servers = three_servers();
    servers[0].run("cluster backup --volumes --passphrase-file passphrase backup");
    servers[2].manager.kill();

    let text = await_explanation(&servers[0], "volume restore");
    follow(&servers[0], &printed(&text, "volume restore"));

    assert_eq!(in_database(&servers[..2], "cat /data/rows /files/one"), "rowfile");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn pinned_database_of_a_dead_server_starts_empty_once_its_data_is_given_up() {
    let mut servers = three_servers();
    servers[2].manager.kill();

    let text = await_explanation(&servers[0], "--reset-mounts");
    follow(&servers[0], &printed(&text, "volume release"));
    follow(&servers[0], &printed(&text, "--reset-mounts"));

    assert_eq!(in_database(&servers[..2], "echo /data/*"), "/data/*");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn protected_project_goes_on_with_the_advised_flag_and_gets_its_data_by_the_advised_copy() {
    let servers = three_servers();
    let server = &servers[2];
    server.write("compose.override.yml", "x-swarm: {protect: true}");
    server.run("up");
    server.run("down");

    let renamed = "{x-swarm: {protect: true}, volumes: {data: {name: shop_renamed}}}";
    server.write("compose.override.yml", renamed);
    let refusal = server.try_run("run --rm -T db true").expect_err("the project is protected");
    assert_has(&refusal, "add --leave-data shop_db");

    server.run("run --leave-data shop_db --rm -T db true");
    server.run("up");
    run_in_shell(&server.manager, &printed(&refusal, "volume export"));

    assert_eq!(in_database(&servers, "cat /data/rows"), "row");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn each_remedy_for_an_absent_external_volume_lets_the_project_start() {
    let servers = three_servers();
    let server = &servers[2];
    server.run("volume export shop_data -o archive");
    let refusal_for = |name: &str| {
        server.write(
            "compose.override.yml",
            &format!("volumes: {{data: {{name: {name}, external: true}}}}"),
        );
        server.try_run("up").expect_err("no node has the volume")
    };

    let create = printed(&refusal_for("created"), "docker volume create");
    server.engine.docker(create.trim_start_matches("docker "));
    server.run("up --leave-data db");
    assert_eq!(in_database(&servers, "echo /data/*"), "/data/*");

    let import = printed(&refusal_for("imported"), "volume import");
    follow(server, &import.replace("NODE", "m3").replace("FILE", "archive"));
    server.run("up --leave-data db");
    assert_eq!(in_database(&servers, "cat /data/rows"), "row");
}
