//! Operators, who call managers over the network with a credential file.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{
    daemon::{Daemon, binary, eventually},
    fleet::lasting,
    root_rotation::await_root,
    swarm::{self, Swarm},
    volume_data::assert_has,
    workloads::shell,
};

/// The credential file of an operator.
pub(crate) struct Context(pub(crate) PathBuf);

impl Context {
    /// Creates an operator whose name is its role, with all projects.
    pub(crate) fn create(manager: &Daemon, folder: &Path, role: &str, flags: &str) -> Self {
        let path = folder.join(role);
        manager.swarmctl(&format!(
            "cluster operator create {role} --role {role} --all-projects --output {} {flags}",
            path.display()
        ));
        Self(path)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary("swarmctl"));
        command.arg("--context").arg(&self.0).args(line.split_whitespace());
        command
    }

    pub(crate) fn run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output().expect("swarmctl starts");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs a command again while the cluster has no leader.
    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        eventually(line, || self.run(line))
    }

    #[track_caller]
    pub(crate) fn denied(&self, line: &str, reason: &str) {
        let is_denied = |error: &String| error.contains("Permission denied");
        let outcome = eventually(line, || match self.run(line) {
            Err(error) if !is_denied(&error) => Err(error),
            outcome => Ok(outcome),
        });
        assert!(outcome.as_ref().is_err_and(|error| error.contains(reason)), "{line}: {outcome:?}");
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&fs::read(&self.0).expect("a file")).expect("JSON")
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn roles_limit_what_operators_read_and_change_also_through_a_follower() {
    let swarm = Swarm::of(2);
    let (manager, folder) = (&swarm.managers[0], tempfile::tempdir().expect("a folder"));
    let follower = format!("--manager {}", swarm::address(&swarm.managers[1]));
    let [admin, deployer, viewer] = ["admin", "deployer", "viewer"]
        .map(|role| Context::create(manager, folder.path(), role, &follower));
    assert_eq!(admin.ok("cluster operator ls -q"), "admin\ndeployer\nviewer\n");
    admin.ok("service create --name agent --env KEY=hunter2 host sleep 103402");
    manager.await_replicas("agent", "1/1");
    assert_eq!(admin.ok("task exec agent.1 echo hello"), "hello\n");

    let stack = folder.path().join("stack.yml");
    fs::write(
        &stack,
        "services:\n  web:\n    image: nginx\n    volumes: [data:/data]\nvolumes:\n  data:\n",
    )
    .expect("a file");
    deployer
        .ok(&format!("stack deploy --detach --resolve-image never -c {} shop", stack.display()));
    deployer.ok("service update shop_web --replicas 0");
    deployer.denied("service create --name root host true", "cannot use host processes");
    deployer.denied(
        "service update shop_web --mount-add type=bind,source=/,target=/host",
        "cannot use bind mounts",
    );
    for line in ["service scale agent=2", "service rm agent", "task exec agent.1 id"] {
        deployer.denied(line, "service agent, which has host processes");
    }
    let backup = format!("cluster backup --passphrase-file {0}.pass {0}.age", stack.display());
    fs::write(stack.with_added_extension("pass"), "x").expect("a file");
    for line in [
        "node drain m1",
        "cluster update default --exec",
        "cluster unlock-key",
        "cluster operator ls",
        &backup,
    ] {
        deployer.denied(line, "needs the role admin");
    }
    deployer.ok("service update shop_web --env-add HIDDEN=1");
    deployer.ok("service update shop_web --env-add HIDDEN=2");
    viewer.denied("service rollback shop_web", "needs the role deployer");
    viewer.denied("service rm shop_web", "needs the role deployer");
    viewer.denied("stack rm missing", "needs the role deployer");
    viewer.denied("service update missing --env-add A= --wait", "needs the role deployer");
    for (context, has_token, has_value) in
        [(&admin, true, true), (&deployer, false, true), (&viewer, false, false)]
    {
        let lines =
            ["cluster inspect default", "service inspect agent", "task ls", "events --since 1h"];
        let shown = lines.map(|line| context.ok(&format!("{line} --format json"))).concat();
        assert_eq!(
            (shown.contains("SWMTKN"), shown.contains("hunter2")),
            (has_token, has_value),
            "{shown}"
        );
    }
    deployer.ok("stack rm shop");
}

#[test]
#[ignore = "long: --include-ignored"]
fn operator_survives_lost_managers_and_root_rotations_until_it_is_removed() {
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let folder = tempfile::tempdir().expect("a folder");
    let admin = Context::create(&swarm.managers[0], folder.path(), "admin", "");
    let viewer = Context::create(&swarm.managers[0], folder.path(), "viewer", "");
    admin.ok("cluster ca --rotate");
    let root = admin.ok("cluster ca --rotate");
    swarm.running().for_each(|manager| await_root(manager, &root));
    let is_first = |manager: &&mut Daemon| viewer.json()["managers"][0] == swarm::address(manager);
    swarm.managers.iter_mut().find(is_first).expect("it names the managers").kill();
    assert_ne!(viewer.json()["root"], root);
    viewer.ok("node ls");
    assert_eq!(viewer.json()["root"], root, "the old roots no longer count");

    // The name of an admin with another key.
    let manager = swarm.running().next().expect("two run");
    let other = Daemon::start();
    let mut forged = Context::create(&other, other.state().as_path(), "admin", "").json();
    for field in ["root", "managers"] {
        forged[field] = viewer.json()[field].take();
    }
    let path = folder.path().join("forged");
    fs::write(&path, forged.to_string()).expect("a file");
    Context(path).denied("node ls", "no operator with this key");

    let mut events = viewer
        .command("events --follow --since 1h")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut lines =
        BufReader::new(events.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    admin.ok("service create --name before --replicas 0 host true");
    assert!(lines.any(|line| line.contains("before")));
    manager.swarmctl("cluster operator rm viewer");
    viewer.denied("node ls", "no operator with this key");
    eventually("a closed connection", || {
        let logs = String::from_iter(swarm.running().map(Daemon::log));
        if logs.contains("connection closed, operator removed") { Ok(()) } else { Err(logs) }
    });
    admin.ok("service create --name after --replicas 0 host true");
    assert!(!lines.any(|line| line.contains("after")));
    let said = events.wait_with_output().expect("it ends").stderr;
    assert!(String::from_utf8_lossy(&said).contains("no operator with this key"), "{said:?}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn key_keeps_to_its_stack_through_a_follower() {
    let swarm = Swarm::of(2);
    let manager = &swarm.managers[0];
    let folder = tempfile::tempdir().expect("a folder");
    let limited = Context(folder.path().join("ci"));
    let follower = swarm::address(&swarm.managers[1]);
    manager.swarmctl(&format!("cluster operator create ci --role deployer --project shop --manager {follower} --output {}", limited.0.display()));

    let file = folder.path().join("stack.yml");
    fs::write(&file, "services: {web: {image: nginx, deploy: {replicas: 0}}}").expect("a file");
    let deploy = format!("stack deploy --detach --resolve-image never -c {}", file.display());
    manager.swarmctl(&format!("{deploy} law"));
    manager.swarmctl("image share nginx shop");
    limited.ok(&format!("{deploy} shop"));

    let listed = limited.ok("service ls");
    assert!(listed.contains("shop_web") && !listed.contains("law"), "{listed}");
    limited.denied(&format!("{deploy} law"), "may not use project law");
}

#[test]
fn refused_command_of_a_deployer_changes_nothing() {
    let manager = &Daemon::start();
    let folder = tempfile::tempdir().expect("a folder");
    let deployer = Context::create(manager, folder.path(), "deployer", "");
    let create = "service create --replicas 0 --label com.docker.stack.namespace=shop";
    manager.swarmctl(&format!("{create} --name shop_worker host true"));

    let file = folder.path().join("stack.yml");
    let deploy = format!("stack deploy --detach --resolve-image never -c {}", file.display());
    let service = "services:\n  web:\n    image: nginx\n    deploy: {replicas: 0}\n";
    fs::write(&file, service).expect("a file");
    deployer.ok(&format!("{deploy} blog"));
    manager.await_replicas("blog_web", "0/0");
    let objects = || ["service ls -q", "network ls -q"].map(|line| manager.swarmctl(line));
    let before = objects();

    for line in [
        "stack rm blog shop",
        "service rm blog_web shop_worker",
        "service scale blog_web=1 shop_worker=1",
    ] {
        deployer.denied(line, "service shop_worker, which has host processes");
    }

    let networks = "    networks: [a, b]\nnetworks:\n  a:\n  b:\n    driver_opts: {parent: x}\n";
    fs::write(&file, [service, networks].concat()).expect("a file");
    deployer.denied(&format!("{deploy} other"), "options of a network driver");

    assert_eq!(objects(), before);
    manager.await_replicas("blog_web", "0/0");
}

#[test]
fn viewer_reads_programs_without_their_arguments_and_no_output_of_an_attached_run() {
    let manager = Daemon::start();
    let folder = tempfile::tempdir().expect("a folder");
    let [deployer, viewer] =
        ["deployer", "viewer"].map(|role| Context::create(&manager, folder.path(), role, ""));
    let script = "
        swarmctl service create --wait --name db --health-cmd 'test hunter2' --health-interval 100ms \
            host sh -c 'echo ready; exec sleep 1000' hunter2
        swarmctl service run db echo hunter2";
    assert_has(&shell(&manager, script), "hunter2");
    let job = shell(&manager, "swarmctl service ls | grep -o 'db-run-[a-z0-9]*'");

    for line in ["service inspect db", "service ls", "task ls --all", "events --since 1h"] {
        let shown = viewer.ok(&format!("{line} --format json"));
        assert!(!shown.contains("hunter2"), "{line}: {shown}");
    }
    let service = viewer.ok("service inspect db --format json");
    assert!(service.contains(r#""sh""#) && service.contains(r#""test""#), "{service}");

    let logs = format!("service logs --raw db {job}");
    assert_has(&deployer.ok(&logs), "hunter2");
    let output = viewer.command(&logs).output().expect("swarmctl starts");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "ready\n");
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        "cannot read the output of an attached run",
    );
}
