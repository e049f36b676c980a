//! Updates of a group whose members have no health checks.

use super::project_machine::Machine;
use crate::{daemon::eventually, volume_data::assert_has};

const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

fn write_members(machine: &Machine, script: &str) {
    let keys = format!("<<: *quick, command: [sh, -c, '{script}'], x-swarm: {{group: ensemble}}");
    machine.write_services(&MEMBERS.map(|member| format!("{member}: {{{keys}}}")).join(", "));
}

/// Deploys members that listen on port 2181.
fn start_group() -> Machine {
    let machine = Machine::start();
    write_members(&machine, "exec httpd -f -p 2181");
    machine.run("up");

    eventually("the ports of all members", || {
        let tasks = machine.try_run("ps --format json")?;
        let reports = tasks.matches("listening").count();
        if reports == MEMBERS.len() { Ok(()) } else { Err(tasks) }
    });
    machine
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn next_member_stops_only_after_a_slow_one_listens() {
    let machine = start_group();
    write_members(&machine, "date +%s >/started; sleep 4; exec httpd -f -p 2181");

    machine.run("up");

    let started = |member| machine.shell(member, "cat /started").trim().parse::<u64>().unwrap();
    let mut times = MEMBERS.map(started);
    times.sort_unstable();
    assert!(times[0] + 4 <= times[1] && times[1] + 4 <= times[2], "{times:?}");
    for member in MEMBERS {
        assert_has(&machine.shell(member, "netstat -ltn"), ":2181");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn member_that_never_listens_holds_the_update_and_asks_for_a_check() {
    let machine = start_group();
    let before = MEMBERS.map(|member| machine.present_run(member));
    write_members(&machine, "exec sleep 1000");

    machine.try_run("up --wait-timeout 15s").unwrap_err();

    let advice = eventually("the advice", || {
        let errors = machine.try_run("ps --format {{.Error}}")?;
        if errors.contains("port 2181") { Ok(errors) } else { Err(errors) }
    });
    assert_has(&advice, "add a `healthcheck`");
    let untouched = MEMBERS.iter().filter(|member| before.contains(&machine.present_run(member)));
    assert_eq!(untouched.count(), 2);
}
