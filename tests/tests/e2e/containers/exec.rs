//! Commands in a container on the leader's own node.

use super::{
    await_task, clear, create,
    proxy::{Fault, Proxy},
    start,
};
use crate::{
    daemon::{Daemon, Place},
    docker_engine::{Engine, IMAGE},
    exec::{check_commands, client::ExecTarget},
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn commands_run_in_a_container() {
    let engine = Engine::isolated();
    let manager = start(&engine);
    // With this name, the pull fails at once, in the network of the engine.
    let image = "127.0.0.1:1/exec:1";
    engine.docker(&format!("tag {IMAGE} {image}"));
    create(&manager, "--name web --user 4321 --env WORD=hello", &[image]);
    let task = await_task(&manager, "web", "RUNNING");
    let target = ExecTarget { manager: &manager, task: task["id"].as_str().expect("an ID") };
    assert_eq!(target.run(&["sh", "-c", "echo $WORD $(id -u)"], "").1, ["hello 4321\n", ""]);
    check_commands(&target, "100975");

    // This output looks like the head of a frame.
    let (_running, mut terminal) = target.shell();
    terminal.expect("sleep 0.1; printf '\\1\\0\\0\\0\\1\\0\\0\\0'; echo $((6 * 7))x\r", "42x");
    clear(&manager, &engine);
}

/// Engines before version 23 ignore the size with which a command is created.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn terminal_has_its_size_before_the_first_input() {
    let engine = Engine::isolated();
    let proxy = Proxy::start(engine.socket());
    proxy.set(Fault::LateResize);
    let mut manager = Daemon::at(Place { engine: proxy.host(), ..Place::here("node-1") });
    manager.launch();
    create(&manager, "--name web", &[IMAGE]);
    let task = await_task(&manager, "web", "RUNNING");
    let target = ExecTarget { manager: &manager, task: task["id"].as_str().expect("an ID") };
    let (_running, mut terminal) = target.shell();
    terminal.expect("stty size\r", "31 97");
    clear(&manager, &engine);
}
