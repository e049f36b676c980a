//! The dashboard, over plain HTTP and in a browser.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, Command, Stdio},
};

use crate::{
    daemon::{Daemon, binary, eventually, swarmctl},
    metrics::ask,
    operators::Context,
    swarm::Swarm,
};

/// A running dashboard.
pub(crate) struct Ui {
    pub(crate) process: Option<Child>,
    pub(crate) url: String,
}

impl Ui {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut process =
            command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
        let mut url = String::new();
        BufReader::new(process.stdout.take().expect("a pipe")).read_line(&mut url).expect("a line");
        Self { process: Some(process), url: url.trim().to_owned() }
    }

    fn address_and_token(&self) -> (&str, &str) {
        self.url.trim_start_matches("http://").split_once("/?token=").expect("an address")
    }

    fn request(&self, line: &str) -> String {
        let (address, token) = self.address_and_token();
        let mut stream = TcpStream::connect(address).expect("it listens");
        let port = stream.peer_addr().expect("it is connected").port();
        let headers = format!(
            "host: {address}\r\norigin: http://{address}\r\ncookie: swarm-ui-{port}={token}"
        );
        stream
            .write_all(
                format!("{line} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n").as_bytes(),
            )
            .expect("taken");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers in text");
        answer
    }

    #[track_caller]
    pub(crate) fn await_text(&self, path: &str, text: &str) -> String {
        eventually(text, || {
            let page = self.request(&format!("GET {path}"));
            if page.contains(text) { Ok(page) } else { Err(page) }
        })
    }
}

impl Drop for Ui {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

#[test]
fn dashboard_has_the_rights_of_its_operator_until_that_is_removed() {
    let (manager, folder) = (Daemon::start(), tempfile::tempdir().expect("a folder"));
    manager.swarmctl("service create --name web --restart-condition none host /planted-program");
    assert!(manager.refused("ui --listen 0.0.0.0:0").contains("only on loopback"));
    let ui = Ui::start(Context::create(&manager, folder.path(), "viewer", "").command("ui"));
    assert!(ask(ui.address_and_token().0, "GET /").starts_with("HTTP/1.1 403 "), "another host");
    let page = ui.await_text("/", "Needs attention");
    assert!(page.contains("content-security-policy: default-src 'none'"), "{page}");
    assert!(!ui.await_text("/services/web", "web.1").contains("/restart"));
    assert!(ui.request("POST /nodes/node-1/drain").starts_with("HTTP/1.1 403 "));
    assert!(ui.request("GET /services/none").starts_with("HTTP/1.1 404 "));
    manager.swarmctl("cluster operator rm viewer");
    assert!(!ui.await_text("/", "Permission denied").contains("/services/web"));
}

/// A stack with something for every page. No page may show the word `planted`.
const APPLICATION: &str = r#"
secrets: {key: {file: key}}
services:
  web:
    image: host
    command: [sh, -c, 'printf "\033[31mre\033[0md $$SLOT\n"; seq 200; exec sleep 1000']
    environment: {PASSWORD: planted, SLOT: "{{.Task.Slot}}"}
    secrets: [key]
    deploy: {replicas: 2, labels: {team: first, plain: ""}}
    x-swarm: {http: web.localhost, canary: {tasks: 1, promote: manual}}
  crash: {image: host, command: ["false"], deploy: {restart_policy: {delay: 2s}}}
  stuck: {image: host, command: ["true"], deploy: {placement: {constraints: [node.labels.a == b]}}}
  job:
    image: host
    command: ["true"]
    deploy: {labels: {team: first}}
    x-swarm: {schedule: "@yearly"}
"#;

#[test]
fn pages_show_configuration_logs_and_failures_and_restore_versions() {
    let manager = Daemon::start();
    deploy_two_revisions(&manager);
    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));

    // Each task of `web` prints `red` and its slot, with a colour code inside the word. The search
    // in logs ignores case and colour codes.
    let page = ui.await_text("/services/a_web?search=RED", "a_web.2</span> red 2<");
    let task = first_linked_task(&page);

    pages_show_their_facts_and_no_secret(&ui, task);
    log_of_one_task_can_be_downloaded(&ui, task);
    earlier_versions_can_be_restored(&ui);

    // An update of `web` starts a canary that waits for a manual promotion.
    manager.swarmctl("service update a_web --force --wait");
    confirm_action(&ui, "/services/a_web/promote");
    ui.await_text("/services/a_web", "canary-promoted");
}

/// Deploys [`APPLICATION`] with the label `team=first`, and then with `team=second`.
fn deploy_two_revisions(manager: &Daemon) {
    fs::write(manager.state().with_file_name("key"), "planted").expect("a file");
    // No proxy may open the ports 80 and 443 of this machine.
    manager.swarmctl("cluster update default --http-nodes node.id==none");

    let file = manager.state().with_file_name("a.yml");
    for team in ["first", "second"] {
        fs::write(&file, APPLICATION.replace("first", team)).expect("a file");
        manager.swarmctl(&format!("stack deploy -c {} a", file.display()));
    }
}

/// Returns the ID of the first task to which a page links.
fn first_linked_task(page: &str) -> &str {
    const ID_BYTES: usize = 25;
    let (_, rest) = page.split_once("/tasks/").expect("a link");
    &rest[..ID_BYTES]
}

/// Checks that each page shows its part of `APPLICATION`, and never `planted`, which is the value
/// of the secret and of the variable `PASSWORD`. `task` is the ID of a task of `web`.
fn pages_show_their_facts_and_no_secret(ui: &Ui, task: &str) {
    for (path, text) in [
        // The label `plain` has an empty value.
        ("/services/a_web", "plain=</code>"),
        (&format!("/tasks/{task}"), "PASSWORD=(hidden)"),
        ("/services/a_crash", "Waits for its restart."),
        ("/services/a_job", "Next: "),
        ("/nodes", "a_stuck: 1 pending"),
        ("/nodes", "a_crash.1: restarting"),
        // The repeated failures of `crash` share a row with a count, such as "3 times".
        ("/events?search=failed", " times<"),
        ("/routes", "web.localhost"),
        ("/secrets?search=a_web", "a_key"),
        ("/schedules", "@yearly"),
        ("/stacks/a", "restore?to=1"),
    ] {
        assert!(!ui.await_text(path, text).contains("planted"), "{path}");
    }
}

fn log_of_one_task_can_be_downloaded(ui: &Ui, task: &str) {
    // Each of the two tasks of `web` prints a line with `red`, and then the numbers up to 200.
    let last_line = " 200\n";
    let response = ui.await_text(&format!("/services/a_web/logs?task={task}"), last_line);

    assert!(response.contains("attachment"), "{response}");
    assert_eq!(response.matches(" red ").count(), 1, "each task prints this once: {response}");
}

/// Restores the first version of one service, and then the first revision of the whole stack. Both
/// have the label `team=first`, which the second deployment has changed.
fn earlier_versions_can_be_restored(ui: &Ui) {
    confirm_action(ui, "/services/a_web/restore?to=0");
    ui.await_text("/services/a_web", "team=first");

    confirm_action(ui, "/stacks/a/restore?to=1");
    ui.await_text("/services/a_job", "team=first");
}

/// Opens the page that shows the plan of an action, and submits its form twice, as a double click does. Both submissions
/// redirect (303). The same form from another tab is refused (409), because the plan is then outdated.
#[track_caller]
pub(crate) fn confirm_action(ui: &Ui, path: &str) {
    let plan = ui.await_text(path, "Confirm").replace("&amp;", "&");
    let (_, rest) = plan.split_once("action=\"").expect("a form");
    let (target, _) = rest.split_once('"').expect("the end of the attribute");

    let submit = format!("POST {target}");
    for _click in 0..2 {
        assert!(ui.request(&submit).starts_with("HTTP/1.1 303 "), "{submit}");
    }

    let (action, _) = submit.split_once("confirmation=").expect("a number");
    assert!(
        ui.request(&format!("{action}confirmation=1")).starts_with("HTTP/1.1 409 "),
        "{submit}"
    );
}

#[test]
fn rollback_after_a_restart_returns_to_the_version_before() {
    let manager = Daemon::start();
    manager.swarmctl(
        "service create --name web --env V=good --update-monitor 1s --wait host sleep 1000",
    );
    manager.swarmctl("service update web --env-add V=broken --wait");
    manager.swarmctl("service update web --force --wait");
    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));

    confirm_action(&ui, "/services/web/rollback");

    assert!(manager.swarmctl("service inspect web").contains("V=good"));
}

#[test]
fn pages_do_not_grow_with_the_cluster() {
    let manager = Daemon::start();
    let words =
        "bench --agents 70 --tasks 3500 --singles 0 --settle 0s --heartbeats 0s --keep --socket";
    let output = Command::new(binary("swarmd"))
        .args(words.split(' '))
        .arg(manager.socket())
        .output()
        .expect("it starts");
    assert!(output.status.success(), "{output:?}");
    let ui = Ui::start(swarmctl(&manager.socket(), &["ui"]));
    let service = format!("/services/{}", manager.swarmctl("service ls -q").trim());
    for (path, bytes_max) in [("/nodes", 500_000), (&service, 100_000), ("/events", 100_000)] {
        assert!(ui.await_text(path, "Page 1 of ").len() < bytes_max, "{path}");
        ui.await_text(&format!("{path}?page=2"), "Page 2 of ");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs Chromium: --features tests/engine")]
fn browser_follows_the_cluster_and_changes_it() {
    let swarm = Swarm::of(3);
    let leader = swarm.await_reachable(3);
    let [leader, follower, third] = [0, 1, 2].map(|offset| &swarm.managers[(leader + offset) % 3]);
    let ui = Ui::start(swarmctl(&follower.socket(), &["ui"]));
    let output = Command::new("python3")
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/clients/dashboard.py"), &ui.url])
        .arg(binary("swarmctl"))
        .args([leader, third].map(|manager| manager.pid().to_string()))
        .env("SWARM_SOCKET", follower.socket())
        .output()
        .expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
