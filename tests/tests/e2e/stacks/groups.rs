//! Transfers of the volumes of a group, one of whose members is not ready.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use super::{Project, assert_has};
use crate::daemon::Daemon;

const FILE: &str = r#"
name: shop
volumes: {data: }
x-member: &member
  image: host
  command: [sleep, "7342"]
  x-swarm: {group: etcd}
  deploy: {update_config: {monitor: 1s}}
services:
  a: {<<: *member, volumes: ["data:/data"]}
  b: *member
"#;

/// Runs a command that stops `a` while `b` is stopped, and starts `b` once the command has warned.
fn check_waits_for_the_other_member(project: &Project<'_>, line: &str, operation: &str) {
    project.run("stop b");
    let task_before = project.run("ps --quiet a");

    let mut command = project.command(line);
    let mut client =
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(client.stderr.take().expect("it is piped")).lines();
    let mut said = lines.by_ref().map(|line| line.expect("it is text"));
    let warning = said.find(|line| line.contains("group etcd")).expect("a warning");

    assert_has(&warning, &format!("the {operation} stops shop_a while shop_b is not ready"));
    assert_eq!(project.run("ps --quiet a"), task_before, "{operation}");

    project.run("start b");
    assert!(client.wait().expect("it ends").success(), "{operation}");
    project.run("start");
    assert_ne!(project.run("ps --quiet a"), task_before, "{operation}");
}

#[test]
fn export_and_backup_stop_a_member_only_when_the_other_is_ready() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    project.write("compose.yml", FILE);
    project.write("passphrase", "correct horse battery staple");
    project.run("up");

    let export = "volume export shop_data --stop --output data.tar";
    check_waits_for_the_other_member(&project, export, "export");

    let backup = "cluster backup --volumes --stop --passphrase-file passphrase backup";
    check_waits_for_the_other_member(&project, backup, "backup");
}
