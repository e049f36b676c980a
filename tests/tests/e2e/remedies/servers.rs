//! Three managers that each have an engine, for the project `shop` with the service `db`.

use std::process::Command;

use crate::{
    containers::project_machine::Machine,
    daemon::{Place, eventually},
    docker_engine::Engine,
    fleet::lasting,
    printed_remedy::{find_printed, output_of, shell_of},
    swarm::Swarm,
};

/// Returns the managers `m1`, `m2` and `m3`, each with an engine and an empty folder.
pub(super) fn three_empty_servers() -> [Machine; 3] {
    let engines = [(); 3].map(|()| Engine::isolated());
    let place = |(engine, name): (&Engine, &str)| Place { engine: engine.host(), ..lasting(name) };
    let places = engines.iter().zip(["m1", "m2", "m3"]).map(place);
    let mut managers = Swarm::on(places.collect()).managers.into_iter();

    let servers = engines.map(|engine| {
        let manager = managers.next().expect("one for each engine");
        Machine { manager, engine, folder: tempfile::tempdir().expect("a folder") }
    });

    servers[0].run("cluster update --heartbeatperiod 1s");
    servers
}

/// Writes a compose file whose service `db` may only run on `node`, and has these further keys.
pub(super) fn write_database(server: &Machine, node: &str, keys: &str) {
    let placement = format!("placement: {{constraints: [node.hostname=={node}]}}");
    let deploy = format!("deploy: {{update_config: {{monitor: 1s}}, {placement}}}");

    server.write_services(&format!("db: {{<<: *quick, command: sleep 1000, {deploy}, {keys}}}"));
}

/// Returns a shell for a line, in the folder of a server and with its engine.
pub(super) fn shell_on(server: &Machine, line: &str) -> Command {
    let mut shell = shell_of(&server.manager, line);
    shell.current_dir(server.folder.path()).env("DOCKER_HOST", server.engine.host());
    shell
}

/// Runs a line on a server, and returns all that it prints. It must succeed.
#[track_caller]
pub(super) fn run_on(server: &Machine, line: &str) -> String {
    output_of(&mut shell_on(server, line))
}

/// Waits until `service explain` offers a remedy with some words, and returns the whole text.
#[track_caller]
pub(super) fn await_explanation(server: &Machine, words: &str) -> String {
    eventually(words, || {
        let text = server.manager.output_or_error("service explain shop_db")?;
        if find_printed(&text, words).is_some() { Ok(text) } else { Err(text) }
    })
}

/// Runs a script in the database, on whichever of some servers it runs.
#[track_caller]
pub(super) fn in_database(servers: &[Machine], script: &str) -> String {
    eventually("a running database", || {
        for server in servers {
            if let Some(container) = server.engine.running("shop_db")?.pop() {
                return Ok(server.engine.shell(&container, script));
            }
        }
        servers[0].manager.output_or_error("service explain shop_db").and_then(Err)
    })
}
