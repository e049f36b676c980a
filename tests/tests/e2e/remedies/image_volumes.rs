//! The data of a database is in a volume that only its image declares, and its next task does not find that data by itself.

use super::servers::{await_explanation, in_database, run_on, three_empty_servers, write_database};
use crate::{
    containers::{await_containers, project_machine::Machine},
    printed_remedy::printed,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn data_in_the_volume_of_an_image_reaches_the_next_task() {
    let servers = three_empty_servers();
    for server in &servers {
        server.engine.import("database", "VOLUME /state");
    }

    anonymous_volume_is_saved_and_imported(&servers);
    volume_that_down_has_left_draws_the_next_task(&servers);
}

/// Replicas that may overlap in an update have anonymous volumes, and the last one keeps its own until `up` replaces it.
fn anonymous_volume_is_saved_and_imported(servers: &[Machine; 3]) {
    let [operator, _, home] = servers;
    let replicas = "services: {db: {x-swarm: {allow_overlap: true}, \
                    deploy: {replicas: 2, update_config: {order: start-first}}}}";
    write_database(operator, "m3", "image: database, network_mode: none");
    operator.write("replicas.yml", replicas);
    operator.run("-f compose.yml -f replicas.yml up --resolve-image never");

    operator.run("service scale shop_db=1");
    operator.run("service update shop_db --allow-overlap=false");
    await_containers(&operator.manager, &home.engine, "shop_db", 1);
    in_database(servers, "printf row >/state/rows");

    let warning = operator.run("up --resolve-image never");
    assert_eq!(in_database(servers, "echo /state/*"), "/state/*");

    run_on(home, &printed(&warning, "docker cp"));
    let volume = volume_of_database(home);
    home.run(&format!("volume import {volume} --replace --input data.tar"));

    assert_eq!(in_database(servers, "cat /state/rows"), "row");
}

/// The new service may only run on another node, so it waits until the printed command has moved its data there.
fn volume_that_down_has_left_draws_the_next_task(servers: &[Machine; 3]) {
    let [operator, new_home, _] = servers;
    operator.run("down");

    write_database(operator, "m2", "image: database, network_mode: none");
    operator.try_run("up --detach --resolve-image never").ok();
    run_on(operator, &printed(&await_explanation(operator, "volume move"), "volume move"));

    assert_eq!(new_home.shell("db", "cat /state/rows"), "row");
}

/// Returns the name of the only volume of the database, which runs on this server.
fn volume_of_database(server: &Machine) -> String {
    let container = server.engine.inspect(&server.container("db"));

    container["Mounts"][0]["Name"].as_str().expect("a volume").to_owned()
}
