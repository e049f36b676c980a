//! Command lines that users of Docker type, and the warnings and refusals for input that would be lost.

use std::fs;

use crate::{daemon::Daemon, volume_data::assert_has};

#[test]
fn command_lines_of_docker_work() {
    let daemon = Daemon::start();
    let file = daemon.state().with_extension("data");
    fs::write(&file, "data").unwrap();
    daemon.swarmctl(&format!("secret create key {}", file.display()));
    daemon.swarmctl("network create -d overlay back");
    daemon.swarmctl("service create --name web --secret key host sleep 100977");
    daemon.await_replicas("web", "1/1");
    let task = daemon.swarmctl("task ls -q");
    for (line, expected) in [
        ("secret list --format {{.Name}}", "key"),
        ("network ls --filter name=back --format {{.Name}}", "back"),
        ("service ls --format {{.Name}}:{{.Replicas}}", "web:1/1"),
        ("service ps web --format {{.Name}}:{{.DesiredState}}", "web.1:Running"),
        ("service inspect web --format {{.Spec.TaskTemplate.ContainerSpec.Image}}", "host"),
        ("node ls --format {{.Hostname}}:{{.ManagerStatus}}", "node-1:Leader"),
        ("node inspect self --format {{.Spec.Role}}", "manager"),
        ("task inspect web.1 --format {{.ID}}", task.trim()),
        ("task exec web.1 echo hello", "hello"),
    ] {
        assert_eq!(daemon.swarmctl(line), format!("{expected}\n"), "{line}");
    }
    join_token_is_printed_and_rotated(&daemon);
    lost_input_causes_warnings(&daemon);
    ambiguous_variables_are_refused(&daemon);
    assert_eq!(daemon.swarmctl("service delete web"), "web\n");
}

fn join_token_is_printed_and_rotated(daemon: &Daemon) {
    let stored =
        || daemon.swarmctl("cluster inspect default --format {{.RootCA.JoinTokens.Worker}}");
    let token = stored();
    let address = daemon.swarmctl("node inspect self --format {{.ManagerStatus.Addr}}");
    let command = format!("swarmd --join-addr {} --join-token {token}", address.trim());
    assert!(daemon.swarmctl("cluster join-token worker").ends_with(&command));
    let rotated = daemon.swarmctl("cluster join-token --rotate -q worker");
    assert!(rotated != token && rotated == stored());
}

fn lost_input_causes_warnings(daemon: &Daemon) {
    daemon.swarmctl("service update web --replicas 0 --env-add OLD=1 --network-add back");
    let line = "service update web --env OLD=2,NEW=1 --network= --secret-rm key";
    let output = daemon.run_words(&line.split(' ').collect::<Vec<_>>());
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    for warning in [
        "for one value write --env '\"OLD=2,NEW=1\"'",
        "Warning: --network replaces the whole list and drops back: use --network-add",
    ] {
        assert!(said.contains(warning), "{said}");
    }
}

/// Expects that `web` has the variables `OLD=2` and `NEW=1`.
fn ambiguous_variables_are_refused(daemon: &Daemon) {
    let variables =
        || daemon.swarmctl("service inspect web --format {{.Spec.TaskTemplate.ContainerSpec.Env}}");

    let dropping = daemon.refused("service update web --env NEW=2");
    let splitting = daemon.refused("service update web --env-add BASE=dc=a,dc=b");
    assert_has(&dropping, "write --env-add NEW=2, to drop them write --env-add NEW=2 --env-rm OLD");
    assert_has(
        &splitting,
        "write --env-add '\"BASE=dc=a,dc=b\"', for several write --env-add BASE",
    );
    assert_eq!(variables(), "[OLD=2 NEW=1]\n");

    daemon.swarmctl("service update web --env-add \"BASE=dc=a,dc=b\" --env-rm OLD");
    assert_eq!(variables(), "[NEW=1 BASE=dc=a,dc=b]\n");
}
