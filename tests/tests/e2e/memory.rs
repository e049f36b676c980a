//! A node that is short of memory, and the order in which the kernel would kill its processes.

use std::{fs, process::Command};

use crate::{
    checks::require,
    daemon::{Daemon, Place, eventually},
    monitoring::await_text,
    volumes::await_output,
};

/// Starts a daemon after a shell command, in a mount namespace of its own.
fn spawn_after(daemon: &mut Daemon, preparation: &str) {
    let usual = daemon.command();
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &format!(r#"{preparation} && exec "$0" "$@""#)]);
    command.arg(usual.get_program()).args(usual.get_args());

    daemon.spawn_command(command);
    await_output(daemon, "node ls", "READY");
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn node_reports_a_shortage_while_it_lasts() {
    let mut daemon = Daemon::at(Place { metrics: true, ..Place::here("m1") });
    let file = daemon.state().with_file_name("meminfo");
    let set_available = |kib: u64| {
        let real = fs::read_to_string("/proc/meminfo").expect("it is readable");
        let others = real.replace("MemAvailable:", "Hidden:");
        fs::write(&file, format!("{others}MemAvailable: {kib} kB\n")).expect("a file");
    };

    set_available(1);
    spawn_after(&mut daemon, &format!("mount --bind {} /proc/meminfo", file.display()));
    await_output(&daemon, "node ls", "memory low");
    await_text(&daemon, "/metrics", "swarm_memory_available_bytes 1024");

    set_available(8 << 20);
    eventually("the end of the condition", || {
        let nodes = daemon.try_swarmctl("node ls")?;
        require(!nodes.contains("memory low"), nodes)
    });
}

fn score_of(pid: i32) -> String {
    let text = fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).expect("it runs");
    text.trim().to_owned()
}

/// Root may lack the right to a negative score, so positive ones show what is set and what is inherited.
#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn daemon_lowers_its_oom_score_and_tasks_do_not_inherit_it() {
    let trial = Command::new("choom").args(["-n", "-900", "true"]).output().expect("it starts");
    let lowest = if trial.status.success() { "-900" } else { "0" };
    let mut daemon = Daemon::idle();

    spawn_after(&mut daemon, "echo 500 >/proc/self/oom_score_adj");
    assert_eq!(score_of(daemon.pid()), lowest);

    fs::write(format!("/proc/{}/oom_score_adj", daemon.pid()), "7").expect("it can rise");
    daemon.swarmctl("service create --name web host sleep 1000");
    daemon.await_replicas("web", "1/1");

    assert_eq!(score_of(daemon.shims()[0]), "7");
    assert_eq!(score_of(daemon.tasks()[0]), "0");
}
