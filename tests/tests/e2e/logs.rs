//! The logs of processes: on several nodes, of ended tasks, and while the leader changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Child,
};

use prost_types::Timestamp;
use tempfile::NamedTempFile;

use crate::{
    daemon::{Daemon, Place, eventually, swarmctl},
    fleet::{lasting, tasks},
    swarm::{self, Swarm},
};

/// How many lines a task writes while its logs are followed, four per second.
const LINES: u32 = 80;

/// How many tasks write them, on four nodes.
const TASKS: usize = 20;

/// Creates a service whose tasks run a script. It contains no comma.
#[track_caller]
pub(crate) fn create(manager: &Daemon, flags: &str, script: &str) {
    let line = format!("service create --image host --command sh --args -c {flags} --args");
    let words: Vec<_> = line.split_whitespace().chain([script]).collect();
    let created = manager.run_words(&words);
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
}

/// Runs `swarmctl`, which must succeed, and returns its standard output and standard error.
#[track_caller]
pub(crate) fn logs(manager: &Daemon, line: &str) -> [String; 2] {
    let output = manager.run_words(&line.split_whitespace().collect::<Vec<_>>());
    let text = |said: Vec<u8>| String::from_utf8_lossy(&said).into_owned();
    let said = [output.stdout, output.stderr].map(text);
    assert!(output.status.success(), "{line}: {said:?}");
    said
}

/// The ID of a task of a service in this state.
#[track_caller]
pub(crate) fn task_in_state(manager: &Daemon, service: &str, state: &str) -> String {
    eventually(&format!("a task of {service} that is {state}"), || {
        let tasks = tasks(manager, service)?;
        let found = tasks.iter().find(|task| task["status"]["state"] == state);
        let id = found.and_then(|task| task["id"].as_str());
        id.map(str::to_owned).ok_or_else(|| format!("{tasks:?}"))
    })
}

#[test]
fn logs_come_from_all_nodes_that_can_be_reached() {
    let swarm = Swarm::of(1);
    let mut worker = swarm.worker(Place::here("w1"));
    let manager = &swarm.managers[0];
    create(manager, "--name web --mode global", "echo out; echo err >&2; exec sleep 100961");
    eventually("the lines of both tasks", || match logs(manager, "service logs web --raw") {
        [out, err] if out == "out\nout\n" && err == "err\nerr\n" => Ok(()),
        said => Err(format!("{said:?}")),
    });

    let [out, _] = logs(manager, "service logs web");
    let origins: BTreeSet<_> = out.lines().filter_map(|line| line.split_once('@')).collect();
    assert_eq!(origins, BTreeSet::from([("web.0", "m1❯ out"), ("web.0", "w1❯ out")]));
    let last = logs(manager, "service logs web --raw --tail 1").concat();
    assert_eq!(last.lines().count(), 2, "one of each task: {last}");
    assert_eq!(logs(manager, "service logs web --tail 0"), ["", ""]);
    let [out, _] = logs(manager, "service logs web --raw --timestamps --since 1h");
    for line in out.lines() {
        let (time, line) = line.split_once(' ').expect("two words");
        assert!(time.parse::<Timestamp>().is_ok() && line == "out", "{out}");
    }

    let follower = LogFollower::begin(manager, "web");
    worker.kill();
    let lost = swarm::node_id(&worker);
    follower.await_error(&format!("Warning: node {lost} is not available"));
    eventually("the lines of one task and a warning", || {
        let [out, err] = logs(manager, "service logs web --raw");
        let (warnings, lines): (Vec<_>, Vec<_>) =
            err.lines().partition(|line| line.starts_with("Warning: incomplete log stream"));
        let is_named = matches!(warnings[..], [warning] if warning.contains(&lost));
        if is_named && out == "out\n" && lines == ["err"] { Ok(()) } else { Err(out + &err) }
    });
}

#[test]
fn logs_of_ended_tasks_remain_and_tasks_that_never_started_have_none() {
    let daemon = Daemon::start();
    create(&daemon, "--name once --restart-condition none", "echo last words; exit 3");
    let ended = task_in_state(&daemon, "once", "FAILED");
    let expected = "once.1@node-1❯ last words\n";
    assert_eq!(logs(&daemon, &format!("task logs {ended}")), [expected, ""]);
    assert_eq!(logs(&daemon, "service logs once"), [expected, ""]);
    let whole = format!("once.1.{ended}@node-1❯ last words\n");
    assert_eq!(logs(&daemon, &format!("task logs --no-trunc {ended}")), [whole.as_str(), ""]);

    create(&daemon, "--name never --constraint node.hostname==nowhere", "echo never");
    let pending = task_in_state(&daemon, "never", "PENDING");
    assert_eq!(logs(&daemon, "service logs never"), ["", ""]);
    let [out, err] = logs(&daemon, &format!("task logs {pending}"));
    assert!(out.is_empty() && err.contains("has not been scheduled"), "{out}{err}");

    assert_eq!(LogFollower::run(&daemon, &["task", "logs", "-f", &ended]).await_end(), expected);
    following_ends_with_its_subject(&daemon);
    long_lines_stay_whole_and_separate(&daemon);
    text_of_users_is_escaped(&daemon);
}

fn following_ends_with_its_subject(daemon: &Daemon) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let go = folder.path().join("go");
    let script =
        format!("echo first; until [ -e {} ]; do sleep 0.1; done; printf last", go.display());
    create(daemon, "--name job --mode replicated-job --replicas 2", &script);
    create(daemon, "--name web", "echo first; exec sleep 100963");
    let task = task_in_state(daemon, "web", "RUNNING");
    let mut followers = [
        LogFollower::begin(daemon, "job"),
        LogFollower::begin(daemon, "web"),
        LogFollower::run(daemon, &["task", "logs", "-f", &task]),
    ];
    eventually("the first lines", || {
        let counts = followers.each_ref().map(|follower| follower.lines().len());
        if counts == [2, 1, 1] { Ok(()) } else { Err(format!("{counts:?} tasks")) }
    });
    fs::write(go, "").expect("it can be written");
    daemon.swarmctl("service remove web");
    let counts = followers.each_mut().map(|follower| follower.await_end().lines().count());
    assert_eq!(counts, [4, 1, 1]);
    assert!(followers[0].lines().values().all(|lines| *lines == ["first", "last"]));
}

fn long_lines_stay_whole_and_separate(daemon: &Daemon) {
    let script = "printf %01048576d 1; echo; printf %040000d 2";
    create(daemon, "--name long --mode replicated-job --replicas 2", script);
    let lengths = |text: &str| {
        let lines = text.lines().map(|line| line.split_once("❯ ").map_or(line, |(_, data)| data));
        let mut lengths: Vec<_> = lines.map(str::len).collect();
        lengths.sort_unstable();
        lengths
    };
    let followed = LogFollower::begin(daemon, "long").await_end();
    assert_eq!(lengths(&followed), [40_000, 40_000, 1 << 20, 1 << 20]);
    assert_eq!(lengths(&logs(daemon, "service logs long --raw --tail 1")[0]), [40_000; 2]);
}

fn text_of_users_is_escaped(daemon: &Daemon) {
    let (text, escaped) = ("a\u{1b}[2J\nb", r"a\x1b[2J\nb");
    let label = format!("key={text}");
    assert!(daemon.run_words(&["node", "update", "node-1", "--label", &label]).status.success());
    for words in [["node", "inspect", "node-1"], ["service", "inspect", text]] {
        let output = daemon.run_words(&words);
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(said.contains(escaped) && !said.contains('\u{1b}'), "{said}");
    }
}

/// A `swarmctl` that follows the logs of a service. Dropping it ends it.
pub(crate) struct LogFollower {
    child: Child,
    output: NamedTempFile,
    errors: NamedTempFile,
}

impl LogFollower {
    pub(crate) fn begin(manager: &Daemon, service: &str) -> Self {
        Self::run(manager, &["service", "logs", "--follow", service])
    }

    /// Starts any command that follows.
    pub(crate) fn run(manager: &Daemon, words: &[&str]) -> Self {
        let [output, errors] = [(); 2].map(|()| NamedTempFile::new().expect("a temporary file"));
        let [out, err] = [&output, &errors].map(|file| file.reopen().expect("it can be opened"));
        let child = swarmctl(&manager.socket(), words).stdout(out).stderr(err).spawn();
        Self { child: child.expect("swarmctl starts"), output, errors }
    }

    /// Waits until it has printed a text on standard error.
    #[track_caller]
    pub(crate) fn await_error(&self, text: &str) {
        eventually(text, || {
            let said = fs::read_to_string(self.errors.path()).unwrap_or_default();
            if said.contains(text) { Ok(()) } else { Err(said) }
        });
    }

    /// Waits until it has succeeded, and returns its standard output.
    #[track_caller]
    pub(crate) fn await_end(&mut self) -> String {
        let status = eventually("the end of the logs", || {
            let status = self.child.try_wait().map_err(|error| error.to_string())?;
            status.ok_or_else(|| "they are followed".to_owned())
        });
        assert!(status.success(), "{:?}", fs::read_to_string(self.errors.path()));
        fs::read_to_string(self.output.path()).expect("it can be read")
    }

    /// What it has printed, by task.
    pub(crate) fn lines(&self) -> BTreeMap<String, Vec<String>> {
        let text = fs::read(self.output.path()).expect("it can be read");
        let mut lines = BTreeMap::<_, Vec<_>>::new();
        for line in String::from_utf8_lossy(&text).lines() {
            let (task, line) = line.split_once("❯ ").unwrap_or(("no task", line));
            lines.entry(task.to_owned()).or_default().push(line.to_owned());
        }
        lines
    }
}

impl Drop for LogFollower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn followed_logs_lose_and_repeat_no_line_when_the_leader_is_killed() {
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let _worker = swarm.worker(Place::here("w1"));
    let leader = swarm.await_reachable(3);
    let script = format!(
        "i=0; while [ $i -lt {LINES} ]; do echo $i; i=$((i+1)); sleep 0.25; done; exec sleep 100962"
    );
    create(&swarm.managers[leader], &format!("--name web --replicas {TASKS}"), &script);
    // One of them loses its own manager, the others only the leader.
    let followers = swarm.managers.iter().map(|manager| LogFollower::begin(manager, "web"));
    let followers: Vec<_> = followers.collect();
    eventually("lines of all tasks", || {
        let counts: Vec<_> = followers.iter().map(|follower| follower.lines().len()).collect();
        if counts == [TASKS; 3] { Ok(()) } else { Err(format!("{counts:?} tasks")) }
    });
    swarm.managers[leader].kill();
    swarm.await_reachable(2);
    swarm.managers[leader].launch();

    let expected: Vec<_> = (0..LINES).map(|number| number.to_string()).collect();
    for follower in &followers {
        eventually("each line of each task, once and in order", || {
            let lines = follower.lines();
            if lines.len() == TASKS && lines.values().all(|lines| *lines == expected) {
                return Ok(());
            }
            let wrong = lines.iter().find(|(_, lines)| **lines != expected);
            Err(format!("{} tasks, for example {wrong:?}", lines.len()))
        });
    }
}
