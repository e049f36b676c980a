//! Revisions: overlapping deployments, rollbacks, large stacks, and what operators see.

use std::process::{Child, Stdio};

use super::{Project, assert_has};
use crate::{
    daemon::{Daemon, eventually},
    operators::Context,
    swarm::Swarm,
};

/// Starts the deployment of a version whose migration waits for the file `go`.
fn begin(project: &Project<'_>, version: u32) -> Child {
    let job = format!("command: sh -c 'until test -e HERE/go; do sleep 0.1; done' {version}");
    let web = format!(
        "command: sleep 10481{version}, depends_on: {{job: {{condition: service_completed_successfully}}}}"
    );
    project.write(
        "a.yml",
        &format!("services: {{job: {{image: host, {job}}}, web: {{image: host, {web}}}}}"),
    );
    let child = project
        .command("stack deploy -c a.yml a")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    eventually("the revision", || {
        let listed = project.manager.try_swarmctl("stack history a")?;
        listed.contains(&format!("\n{version} ")).then_some(()).ok_or(listed)
    });
    child.expect("it starts")
}

#[test]
fn later_deployment_wins_although_its_client_and_the_leader_are_killed() {
    let mut swarm = Swarm::of(3);
    let mut leader = swarm.managers.remove(swarm.await_reachable(3));
    let project = Project::new(&swarm.managers[0]);
    project.run(&format!("node drain {}", leader.hostname()));
    let (first, mut second) = (begin(&project, 1), begin(&project, 2));
    let output = first.wait_with_output().unwrap();
    assert!(!output.status.success());
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "Error: superseded by revision 2 from node ",
    );
    second.kill().and_then(|()| second.wait()).unwrap();
    leader.kill();
    project.write("go", "");
    project.manager.await_replicas("a_web", "1/1");
    assert_has(&project.run("service inspect a_web"), "104812");
}

fn write(project: &Project<'_>, key: &str, more: &str) {
    let web = "image: x, secrets: [key], environment: [PW=hunter2], scale: 0";
    project.write(
        "a.yml",
        &format!("secrets: {{key: {{content: {key}}}}}\nservices:\n web: {{{web}}}\n {more}"),
    );
}

const DEPLOY: &str = "stack deploy -c a.yml --resolve-image never --prune --wait a";

#[test]
fn rollback_restores_secrets_and_services_and_inspect_shows_changes_by_hand() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write(&project, "one", "old: {image: x, scale: 0}");
    project.run(DEPLOY);
    write(&project, "two", "new: {image: x, scale: 0}");
    project.run(DEPLOY);
    assert_has(
        &project.run("stack rollback a --dry-run"),
        "remove service a_new\ncreate service a_old\nupdate service a_web\n",
    );
    assert_has(
        &project.run("stack rollback a --wait"),
        "Removing service a_new\nCreating service a_old\n",
    );
    assert_has(&project.run("stack inspect a --revision 1"), "No differences");
    assert_has(&project.run_with("stack rollback a --to 9", 255).1, "has no revision 9");

    write(&project, "three", "bad: {image: host, command: /no/program, restart: 'no'}");
    let said = project.run_with(&format!("{DEPLOY} --rollback-on-failure"), 255).1;
    assert!(
        said.contains("/no/program") && said.ends_with("rollback to revision 3: completed\n"),
        "{said}"
    );
    assert_has(&project.run("stack inspect a --revision 1"), "No differences");

    // An automatic rollback leaves the services alone that its deployment has left alone.
    project.run("service update a_old --label-add by=hand");
    project.run_with(&DEPLOY.replace("--prune", "--rollback-on-failure"), 255);
    assert_has(&project.run("service inspect a_old"), "hand");

    project.run("service update a_web --env-add PW=hunter3");
    assert_has(&project.run("stack inspect a"), r#"["PW=hunter2"] -> ["PW=hunter3"]"#);
    let viewer = Context::create(&manager, project.folder.path(), "viewer", "");
    let seen = viewer.ok("stack inspect a --format json") + &viewer.ok("stack history a");
    assert!(
        seen.contains("PW=") && !seen.contains("hunter") && !seen.contains("/no/program"),
        "{seen}"
    );
    viewer.denied("stack rollback a", "needs the role deployer");
    let deployer = Context::create(&manager, project.folder.path(), "deployer", "");
    deployer.denied("stack rollback a --to 4", "cannot use host processes");
}

#[test]
fn only_secrets_that_nothing_names_are_pruned() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    for version in 1..=12 {
        write(&project, &format!("v{version}"), "");
        // The service remembers one version more than the stack.
        let out = project.run(&format!("{DEPLOY} --prune-secrets"));
        let removed = Vec::from_iter(out.lines().filter(|line| line.starts_with("Removing")));
        assert_eq!(removed, Vec::from_iter((version == 12).then_some("Removing secret a_key")));
    }
}

#[test]
fn stack_larger_than_a_request_exists_when_detach_returns() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    for letter in ["x", "y"] {
        let anchor =
            format!("x-a: &a {{image: x, scale: 0, environment: [A={}]}}\n", letter.repeat(20_000));
        let services = String::from_iter((0..250).map(|number| format!(" s{number}: *a\n")));
        let huge = format!(" huge: {{image: x, scale: 0, labels: [a={}]}}", letter.repeat(700_000));
        project.write("a.yml", &format!("{anchor}services:\n{services}{huge}"));
        assert_eq!(
            project.run_with("stack deploy -c a.yml --resolve-image never --detach a", 0).1,
            ""
        );
        assert_has(&project.run("stack inspect a"), "No differences");
    }
    assert_eq!(project.json("stack ls")[0]["services"], 251);
}

#[test]
fn stacks_that_share_a_network_are_removed_together() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    for (name, network) in [("a", "{}"), ("b", "{external: true, name: a_default}")] {
        project.write(
            "a.yml",
            &format!("services: {{s: {{image: x, scale: 0}}}}\nnetworks: {{default: {network}}}"),
        );
        project.run(&format!("stack deploy -c a.yml --resolve-image never {name}"));
    }
    assert_has(&project.run("stack rm a b"), "Removing network a_default");
    assert_has(&project.run_with("stack history a", 255).1, "has no revision");
}
