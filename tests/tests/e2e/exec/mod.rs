//! Commands in tasks that are processes: through a follower to a worker, and while things fail.

pub(crate) mod client;

use nix::{sys::signal::Signal, unistd::geteuid};

use self::client::ExecTarget;
use crate::{
    daemon::{Place, eventually},
    fleet::lasting,
    logs::{create, task_in_state},
    swarm::Swarm,
};

/// Checks what commands in processes and in containers have in common. `marker` is a number of
/// seconds that no other test sleeps.
pub(crate) fn check_commands(target: &ExecTarget<'_>, marker: &str) {
    // Several times what the buffers and windows hold.
    let input = "a line of input\n".repeat(200_000);
    let (code, [out, err]) = target.run(&["sh", "-c", "cat; echo err >&2; exit 7"], &input);
    assert_eq!((code, out.len(), err.as_str()), (7, input.len(), "err\n"));
    assert!(out == input);
    let (code, said) = target.run(&["nope"], "");
    assert!(code == 127 && said.concat().contains("\"nope\""), "{code} {said:?}");
    assert_eq!(target.run(&["/dev/null"], "").0, 126);

    // These scripts read none of their endless input.
    let script = format!("trap 'exit 42' TERM; echo ready; sleep {marker} & wait");
    let running = target.begin_script(&script);
    running.signal(Signal::SIGTERM);
    assert_eq!(running.end().0, 42);
    target.manager.await_processes(marker, 0);
    let running = target.begin_script(&format!("sleep {marker} & echo ready; sleep {marker}; :"));
    target.manager.await_processes(marker, 2);
    drop(running);
    target.manager.await_processes(marker, 0);

    let (running, mut terminal) = target.shell();
    terminal.expect("echo $TERM $(stty size)\r", "vt220 31 97");
    terminal.resize(40, 120);
    running.signal(Signal::SIGWINCH);
    let resized = "until [ \"$(stty size)\" = '40 120' ]; do sleep 0.1; done; echo $((6 * 7))x\r";
    terminal.expect(resized, "42x");
    terminal.expect(&format!("sleep {marker}\r"), marker);
    target.manager.await_processes(marker, 1);
    terminal.expect("\x03", "^C");
    target.manager.await_processes(marker, 0);
    terminal.expect("exit 5\r", "exit 5");
    assert_eq!((running.end().0, terminal.is_raw()), (5, false));
    let (running, terminal) = target.shell();
    running.signal(Signal::SIGTERM);
    assert_eq!((running.end().0, terminal.is_raw()), (143, false));
}

/// Waits until commands run again.
#[track_caller]
fn await_command(target: &ExecTarget<'_>) {
    eventually("a command that runs", || match target.run(&["echo", "again"], "") {
        (0, [out, _]) if out == "again\n" => Ok(()),
        ended => Err(format!("{ended:?}")),
    });
}

#[track_caller]
fn assert_error((code, [_, err]): (i32, [String; 2]), text: &str) {
    assert!(code == 255 && err.starts_with("Error: ") && err.contains(text), "{code} {err}");
}

#[test]
fn commands_run_in_a_task_on_a_worker_through_a_follower() {
    const MARKER: &str = "100971";
    let swarm = Swarm::of(2);
    let mut worker = swarm.worker(Place::here("w1"));
    let leader = swarm.await_reachable(2);
    let (leader, manager) = (&swarm.managers[leader], &swarm.managers[1 - leader]);
    let user = if geteuid().is_root() { "--user 4321 --group 4322" } else { "" };
    let flags = format!(
        "--name web --constraint node.hostname==w1 --env WORD=hello --workdir usr {user} \
         --limit-pids 500"
    );
    let whoami = "id; pwd; echo $WORD $SWARM_TASK_ID; cat /proc/self/cgroup";
    create(manager, &flags, &format!("{whoami}; exec sleep 100972"));
    let task = &task_in_state(manager, "web", "RUNNING");
    let target = ExecTarget { manager, task };
    let (code, [out, _]) = target.run(&["sh", "-c", whoami], "");
    assert!(code == 0 && out.contains(&format!("/usr\nhello {task}\n")), "{out}");
    eventually("the same output from the task", || {
        let logs = manager.try_swarmctl("service logs web --raw")?;
        if logs == out { Ok(()) } else { Err(format!("{logs}\n{out}")) }
    });
    assert_eq!(target.run(&["cat", "/dev/stdin"], "private").1[0], "private");
    check_commands(&target, MARKER);
    let log = leader.log();
    assert!(log.contains("exec session opened") && log.contains("exit code 7"), "{log}");
    assert!(!log.contains("private") && !log.contains("/dev/stdin"), "{log}");
    assert!(manager.refused(&format!("task exec {task}")).contains("command missing"));
    assert!(manager.refused(&format!("task exec -it {task} sh")).contains("not a terminal"));

    let script = format!("setsid sleep {MARKER} & echo ready; wait");
    let begin = || {
        let running = target.begin_script(&script);
        manager.await_processes(MARKER, 1);
        running
    };
    let running = begin();
    manager.swarmctl("cluster update default --exec=false");
    assert_error(running.end(), "exec is switched off");
    manager.await_processes(MARKER, 0);
    assert_error(target.run(&["true"], ""), "exec is switched off");
    assert!(manager.swarmctl("cluster inspect default").contains("Exec in tasks: off"));
    manager.swarmctl("cluster update default --exec");

    let running = begin();
    worker.kill();
    assert_error(running.end(), "exec interrupted");
    manager.await_processes(MARKER, 0);
    worker.spawn();
    await_command(&target);

    let running = begin();
    manager.swarmctl("service update web --env WORD=other");
    let (code, [_, err]) = running.end();
    assert_eq!((code, err.as_str()), (137, "exec: the task has ended\n"));
    manager.await_processes(MARKER, 0);
    assert_error(target.run(&["true"], ""), "select a running task");
}

#[test]
fn change_of_leader_ends_the_session_and_restores_the_terminal() {
    const MARKER: &str = "100973";
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let leader = swarm.await_reachable(3);
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let flags = format!("--name web --constraint node.hostname==m{}", other + 1);
    create(&swarm.managers[follower], &flags, "exec sleep 100974");
    let task = &task_in_state(&swarm.managers[follower], "web", "RUNNING");
    let (running, mut terminal) = ExecTarget { manager: &swarm.managers[follower], task }.shell();
    terminal.expect(&format!("sleep {MARKER}\r"), MARKER);
    swarm.managers[other].await_processes(MARKER, 1);
    swarm.managers[leader].kill();
    terminal.expect("", "Error: exec interrupted");
    assert_eq!((running.end().0, terminal.is_raw()), (255, false));
    swarm.managers[other].await_processes(MARKER, 0);

    swarm.await_reachable(2);
    await_command(&ExecTarget { manager: &swarm.managers[follower], task });
}
