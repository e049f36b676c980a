//! The engine of a node has a container or a volume that endangers the data of a task.

use std::{fs, path::Path};

use super::servers::{await_explanation, in_database, run_on, three_empty_servers, write_database};
use crate::{
    checks::require, containers::project_machine::Machine, daemon::eventually,
    docker_engine::IMAGE, printed_remedy::printed, volume_data::assert_has,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn database_is_the_only_writer_once_the_outside_container_is_stopped() {
    const TROUBLE: &str = "outside the cluster, also has volume shop_data open on m3";
    let servers = three_empty_servers();
    let [operator, _, home] = &servers;
    write_database(operator, "m3", "network_mode: none, volumes: [data:/data]");
    operator.run("up");
    home.engine.docker(&format!("run --detach --network none --volume shop_data:/data {IMAGE}"));

    let text = await_explanation(operator, "docker stop");
    assert_has(&text, TROUBLE);
    run_on(home, &printed(&text, "docker stop"));

    let writers = home.engine.docker("ps --filter volume=shop_data --quiet");
    assert_eq!(writers, home.container("db"));
    assert!(!operator.run("service explain shop_db").contains(TROUBLE));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn incomplete_copy_of_sent_files_is_made_again_once_its_volume_is_removed() {
    let servers = three_empty_servers();
    let [operator, _, home] = &servers;
    write_database(operator, "m3", "network_mode: none, volumes: [./files:/files]");
    operator.write("files/one", "file");
    operator.run("up --send-files");
    operator.run("down");
    leave_incomplete_copy(home);

    let text = operator.try_run("up --send-files --detach").expect_err("the volume is incomplete");
    run_on(home, &printed(&text, "docker volume rm"));

    // The text advises the release only "if the task then waits for its data".
    let waits_for_data = eventually("a task that runs, or waits for its data", || {
        let explanation = operator.manager.output_or_error("service explain shop_db")?;
        // A task that is creating its container at that moment makes the engine create the volume again.
        let waits = ["is missing on m3", "was deleted and recreated"]
            .iter()
            .any(|text| explanation.contains(text));
        let runs = !home.engine.running("shop_db")?.is_empty();

        if waits || runs { Ok(waits) } else { Err(explanation) }
    });
    if waits_for_data {
        run_on(operator, &printed(&text, "volume release"));
    }

    assert_eq!(in_database(&servers, "cat /files/one"), "file");
}

/// Leaves the only volume of a server as a crash during its first copy does: without its file, with the marker of the copy, and
/// without a container.
fn leave_incomplete_copy(server: &Machine) {
    eventually("the removal of the container", || {
        let left = server.engine.docker("ps --all --quiet");
        require(left.is_empty(), left)
    });

    let volume = server.engine.docker("volume ls --quiet");
    let folder = server.engine.docker(&format!("volume inspect -f {{{{.Mountpoint}}}} {volume}"));
    fs::remove_file(Path::new(&folder).join("one")).expect("it was sent");

    let markers = server.manager.state().join("worker/containers.fills");
    fs::write(markers.join(volume), "").expect("the first copy has created the folder");
}
