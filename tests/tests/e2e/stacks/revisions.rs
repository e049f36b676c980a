//! Revisions: overlapping deployments, rollbacks, large stacks, and what operators see. Also the pruning of
//! secrets, and the removal of stacks that share a network.
//!
//! The stack is called `a`, so its service `web` is `a_web`. Services with `scale: 0` run no task,
//! so their image `x` need not exist.

use std::process::{Child, Stdio};

use super::{Project, assert_has};
use crate::{
    checks::require,
    daemon::{Daemon, eventually},
    operators::Context,
    swarm::Swarm,
};

/// Starts a `swarmctl` that deploys a version of the stack, and returns the process once the
/// history lists a revision with the number `version`. The deployment cannot finish before the file
/// `go` exists, because `web` depends on a job that waits for that file.
fn begin_deployment(project: &Project<'_>, version: u32) -> Child {
    // The version is part of both commands, so that each version changes both services.
    // `Project::write` replaces `HERE` with the folder of the project.
    let job = format!("command: sh -c 'until test -e HERE/go; do sleep 0.1; done' {version}");
    let web = format!(
        "command: sleep 10481{version}, \
         depends_on: {{job: {{condition: service_completed_successfully}}}}"
    );
    let file = format!("services: {{job: {{image: host, {job}}}, web: {{image: host, {web}}}}}");
    project.write("a.yml", &file);

    let mut command = project.command("stack deploy -c a.yml a");
    let client = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");

    eventually("the revision", || {
        let history = project.manager.try_swarmctl("stack history a")?;
        require(history.contains(&format!("\n{version} ")), history)
    });
    client
}

#[test]
fn later_deployment_wins_although_its_client_and_the_leader_are_killed() {
    let mut swarm = Swarm::of(3);
    let mut leader = swarm.managers.remove(swarm.await_reachable(3));
    let project = Project::new(&swarm.managers[0]);
    // The leader is killed below, and no task is to be lost with it.
    project.run(&format!("node drain {}", leader.hostname()));

    let first = begin_deployment(&project, 1);
    let mut second = begin_deployment(&project, 2);
    let output = first.wait_with_output().unwrap();
    assert!(!output.status.success());
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "Error: superseded by revision 2 from node ",
    );

    // The next leader finishes the second deployment on its own.
    second.kill().unwrap();
    second.wait().unwrap();
    leader.kill();
    project.write("go", "");
    project.manager.await_replicas("a_web", "1/1");
    // `begin_deployment` gives `web` the command `sleep 10481{version}`.
    let argument_of_version_2 = "104812";
    assert_has(&project.run("service inspect a_web"), argument_of_version_2);
}

/// Writes `a.yml` with the service `web` and with `other_services`, which is a line of YAML. `web`
/// uses the secret `key`, whose content is `secret`.
fn write_stack(project: &Project<'_>, secret: &str, other_services: &str) {
    let web = "image: x, secrets: [key], environment: [PW=hunter2], scale: 0";
    let file = format!(
        "secrets: {{key: {{content: {secret}}}}}\nservices:\n web: {{{web}}}\n {other_services}"
    );
    project.write("a.yml", &file);
}

const DEPLOY: &str = "stack deploy -c a.yml --resolve-image never --prune --wait a";

#[test]
fn rollback_restores_secrets_and_services_and_inspect_shows_changes_by_hand() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write_stack(&project, "one", "old: {image: x, scale: 0}");
    project.run(DEPLOY);
    write_stack(&project, "two", "new: {image: x, scale: 0}");
    project.run(DEPLOY);

    rollback_restores_the_first_revision(&project);
    failed_deployment_rolls_itself_back(&project);
    automatic_rollback_spares_services_that_its_deployment_spared(&project);
    inspect_shows_a_change_by_hand(&project);
    roles_limit_what_operators_see_and_restore(&project);
}

/// Revision 2 has replaced the service `old` with `new`, and has changed the secret of `web`.
fn rollback_restores_the_first_revision(project: &Project<'_>) {
    let plan = project.run("stack rollback a --dry-run");
    assert_has(&plan, "remove service a_new\ncreate service a_old\nupdate service a_web\n");

    let progress = project.run("stack rollback a --wait");
    assert_has(&progress, "Removing service a_new\nCreating service a_old\n");
    assert_has(&project.run("stack inspect a --revision 1"), "No differences");

    assert_has(&project.error_of("stack rollback a --to 9"), "has no revision 9");
}

fn failed_deployment_rolls_itself_back(project: &Project<'_>) {
    write_stack(project, "three", "bad: {image: host, command: /no/program, restart: 'no'}");

    let said = project.error_of(&format!("{DEPLOY} --rollback-on-failure"));

    // Revision 3 is the earlier rollback, so it equals revision 1.
    assert_has(&said, "/no/program");
    assert!(said.ends_with("rollback to revision 3: completed\n"), "{said}");
    assert_has(&project.run("stack inspect a --revision 1"), "No differences");
}

fn automatic_rollback_spares_services_that_its_deployment_spared(project: &Project<'_>) {
    project.run("service update a_old --label-add by=hand");

    // `a.yml` still has the failing service of the previous step, and lacks `old`. Without
    // `--prune` the deployment leaves `old` alone, so its rollback must keep the label.
    project.error_of(&DEPLOY.replace("--prune", "--rollback-on-failure"));

    assert_has(&project.run("service inspect a_old"), "hand");
}

fn inspect_shows_a_change_by_hand(project: &Project<'_>) {
    // `write_stack` has set `PW=hunter2`.
    project.run("service update a_web --env-add PW=hunter3");
    assert_has(&project.run("stack inspect a"), r#"["PW=hunter2"] -> ["PW=hunter3"]"#);
}

fn roles_limit_what_operators_see_and_restore(project: &Project<'_>) {
    let viewer = Context::create(project.manager, project.folder.path(), "viewer", "");
    let seen = viewer.ok("stack inspect a --format json") + &viewer.ok("stack history a");
    // A viewer sees the name of a variable, but neither its values (`hunter2`, `hunter3`) nor the
    // command of the failed deployment.
    assert_has(&seen, "PW=");
    for hidden in ["hunter", "/no/program"] {
        assert!(!seen.contains(hidden), "{seen}");
    }
    viewer.denied("stack rollback a", "needs the role deployer");

    // Revision 4 is the failed deployment, which has a process on the host.
    let deployer = Context::create(project.manager, project.folder.path(), "deployer", "");
    deployer.denied("stack rollback a --to 4", "cannot use host processes");
}

#[test]
fn only_secrets_that_nothing_names_are_pruned() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    let deploy_and_list_removals = |version: u32| -> Vec<String> {
        write_stack(&project, &format!("v{version}"), "");
        let progress = project.run(&format!("{DEPLOY} --prune-secrets"));
        progress.lines().filter(|line| line.starts_with("Removing")).map(str::to_owned).collect()
    };

    // A service keeps its current spec and ten earlier specs, which is one more than the ten
    // revisions of a stack. A rollback to any of these specs needs its secret.
    let remembered_versions = 11;
    for version in 1..=remembered_versions {
        let removals = deploy_and_list_removals(version);
        assert!(removals.is_empty(), "version {version}: {removals:?}");
    }

    // `a_key` is the secret of version 1, which is now forgotten.
    assert_eq!(deploy_and_list_removals(remembered_versions + 1), ["Removing secret a_key"]);
}

/// Returns a compose file of 5.7 MB, which is too large for one request: 250 services of 20 kB and
/// one of 700 kB. `filler` is one character, and another filler changes every service.
fn large_stack(filler: &str) -> String {
    let anchor =
        format!("x-a: &a {{image: x, scale: 0, environment: [A={}]}}\n", filler.repeat(20_000));
    let services = String::from_iter((0..250).map(|number| format!(" s{number}: *a\n")));
    let huge = format!(" huge: {{image: x, scale: 0, labels: [a={}]}}", filler.repeat(700_000));
    format!("{anchor}services:\n{services}{huge}")
}

#[test]
fn stack_larger_than_a_request_exists_when_detach_returns() {
    let manager = Daemon::start();
    let project = Project::new(&manager);

    // The first round creates all services, and the second one changes them.
    for filler in ["x", "y"] {
        project.write("a.yml", &large_stack(filler));
        let (_, warnings) =
            project.run_with("stack deploy -c a.yml --resolve-image never --detach a", 0);
        assert_eq!(warnings, "");
        assert_has(&project.run("stack inspect a"), "No differences");
    }

    // `large_stack` has 250 equal services and a huge one.
    assert_eq!(project.json("stack ls")[0]["services"], 251);
}

/// The stack `b` uses the network of `a`. So `stack rm a b` can remove that network only if it
/// first removes the services of both stacks.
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
    assert_has(&project.error_of("stack history a"), "has no revision");
}

#[test]
fn revision_shows_its_commit_and_images_also_after_a_rollback() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    let git = |line: &str| {
        let mut command = std::process::Command::new("git");
        command.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]).args(line.split(' '));

        let output = command.current_dir(project.folder.path()).output().expect("Git starts");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    git("init");

    let mut commits = Vec::new();
    for image in ["x:1", "x:2"] {
        project.write("a.yml", &format!("services: {{web: {{image: '{image}', scale: 0}}}}"));
        git("add a.yml");
        git("commit -m next");
        commits.push(git("rev-parse --short=12 HEAD"));
        project.run("stack deploy --compose -c a.yml a");
    }
    project.run("stack rollback a");

    let history = project.run("stack history a");
    let rows = Vec::from_iter(history.lines().skip(2));
    for (row, commit, image) in [(0, 0, "x:1"), (1, 1, "x:2"), (2, 0, "x:1")] {
        assert_has(rows[row], &commits[commit]);
        assert_has(rows[row], image);
    }
    assert_has(&project.run("stack inspect a"), &commits[0]);
}
