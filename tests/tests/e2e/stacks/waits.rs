//! `depends_on`, and the wait for the services of a stack.

use std::{
    fs::{self, File},
    io::Read,
    net::TcpListener,
    process::Stdio,
};

use nix::pty::openpty;

use super::{Project, assert_has};
use crate::daemon::eventually;

/// `job` and `db` go on only when the test creates their files.
const ORDERED: &str = "
services:
  job:
    image: host
    command: sh -c 'until test -e HERE/done; do sleep 0.1; done'
    deploy: {mode: replicated-job}
  db:
    image: host
    command: sleep 100803
    healthcheck: {test: test -e HERE/healthy, interval: 100ms, retries: 10000}
    depends_on: {job: {condition: service_completed_successfully}}
  early: {image: host, command: sleep 100803, depends_on: [db]}
  app: {image: host, command: sleep 100803, depends_on: {db: {condition: service_healthy}}}
";

pub(super) fn check_order(project: &Project<'_>) {
    project.write("a.yml", ORDERED);
    let (out, said) = project.run_with("stack deploy -c a.yml --detach o", 0);
    assert_eq!(out.replace("Creating service ", ""), "o_job\no_db\no_app\no_early\n");
    assert_has(&said, "with --detach, depends_on only sets the order in which services");
    project.run("stack rm o");

    let (_, said) = project.run_with("stack deploy -c a.yml --wait-timeout 1s o", 255);
    assert_has(&said, "timed out after 1 s");
    assert_has(&said, "not deployed yet: o_db, o_app, o_early");
    let mut deploy = project
        .command("stack deploy -c a.yml o")
        .stdout(Stdio::null())
        .spawn()
        .expect("it starts");
    fs::write(project.path("done"), "").expect("a file");
    project.manager.await_replicas("o_early", "1/1");
    assert_eq!(project.versions("o").len(), 3, "app waits until db is healthy");
    fs::write(project.path("healthy"), "").expect("a file");
    let status = eventually("the end", || deploy.try_wait().ok().flatten().ok_or(String::new()));
    assert!(status.success());
    project.manager.await_replicas("o_app", "1/1");
    project.run("stack rm o");
}

pub(super) fn check_failures(project: &Project<'_>) {
    let job = "image: host, command: sh -c 'exit 3', restart: 'no'";
    let app = "image: host, command: sleep 100804, depends_on: {job: {condition: service_completed_successfully}}";
    project.write("a.yml", &format!("services: {{job: {{{job}}}, app: {{{app}}}}}"));
    // The second time, the job is unchanged and has failed before.
    for _ in 0..2 {
        let (_, said) = project.run_with("stack deploy -c a.yml f", 255);
        assert_has(&said, "Error: service f_job: ");
        assert_has(&said, "non-zero exit (3)");
        assert_has(&said, "not deployed yet: f_app");
    }
    project.run("stack rm f");
}

pub(super) fn check_closed_port(project: &Project<'_>) {
    let holder = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = holder.local_addr().expect("its address").port();
    let keys = "image: host, command: sleep 100806, environment: [SWARM_PORT_80=]";
    project.write("a.yml", &format!("services: {{a: {{{keys}, ports: ['{port}:80']}}}}"));
    let warning = format!("Warning: service p_a: port {port}/tcp has a problem on node");
    eventually("a warning", || {
        let (_, said) = project.run_with("stack deploy -c a.yml p", 0);
        if said.contains(&warning) && said.contains("not open") { Ok(()) } else { Err(said) }
    });
    project.run("stack rm p");
}

pub(super) fn check_terminal(project: &Project<'_>) {
    let deploy = |text: &str| {
        project.write("a.yml", text);
        let terminal = openpty(None, None).expect("a terminal");
        let errors = terminal.slave.try_clone().expect("a descriptor");
        let child = project
            .command("stack deploy -c a.yml t")
            .env("TERM", "xterm")
            .stdout(terminal.slave)
            .stderr(errors)
            .spawn();
        let mut shown = Vec::new();
        // Reading ends with an error once the command has closed the terminal.
        File::from(terminal.master).read_to_end(&mut shown).ok();
        let status = child.and_then(|mut child| child.wait()).expect("it ends");
        (status.success(), String::from_utf8_lossy(&shown).into_owned())
    };
    let (is_success, shown) =
        deploy("services: {a: {image: host, command: sleep 100805, scale: 2}}");
    assert!(is_success, "{shown}");
    assert_has(&shown, "t_a     2/2 [====================] ");
    assert_has(&shown, "verifying that they are stable");
    let (is_success, shown) =
        deploy("services: {b: {image: host, command: /no/program, restart: 'no'}}");
    assert!(!is_success, "{shown}");
    assert_has(&shown, "Error: service t_b: ");
    assert_has(&shown, "/no/program");
    project.run("stack rm t");
}
