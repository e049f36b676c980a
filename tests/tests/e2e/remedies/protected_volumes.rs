//! The Docker API of a node refuses to delete the volume of a protected project.

use super::servers::{run_on, three_empty_servers, write_database};
use crate::{checks::require, daemon::eventually, printed_remedy::printed};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn admin_deletes_the_volume_that_the_docker_api_protects() {
    let [operator, _other, mut home] = three_empty_servers();
    let socket = home.manager.socket().with_file_name("docker.sock").display().to_string();
    home.manager.kill();
    home.manager.launch_with(&["--listen-docker-api", &socket]);

    write_database(&operator, "m3", "network_mode: none, volumes: [data:/data]");
    operator.write("compose.override.yml", "x-swarm: {protect: true}");
    operator.run("up");
    operator.run("down");
    eventually("the removal of the container", || {
        let left = home.engine.docker("ps --all --quiet");
        require(left.is_empty(), left)
    });

    let refusal = run_on(&home, &format!("! docker --host unix://{socket} volume rm shop_data"));
    run_on(&operator, &printed(&refusal, "swarmctl volume rm"));

    assert_eq!(home.engine.docker("volume ls --quiet"), "");
}
