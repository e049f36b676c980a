//! Mistakes on the command line. Each prints one clear error line, exits with the code of a failure, and
//! changes nothing.

use std::{ffi::OsString, os::unix::ffi::OsStringExt, process::Output};

use crate::daemon::{Daemon, eventually};

/// The arguments, and the expected error line. If that ends with `...`, it is only the beginning.
type Row = (&'static str, &'static str);

const FLAGS: &[Row] = &[
    ("bogus", "unknown command \"bogus\" for \"swarmctl\""),
    ("serv", "unknown command \"serv\" for \"swarmctl\""),
    ("node drian node-1", "unknown command \"drian\" for \"swarmctl node\""),
    ("service ls --x", "unknown flag: --x"),
    ("service ls -z", "unknown shorthand flag: 'z' in -z"),
    ("service create --name", "flag needs an argument: --name"),
    ("service ls -s", "flag needs an argument: --socket"),
    ("service ls more", "ls command takes no arguments"),
    ("node ls more", "ls command takes no arguments"),
    ("task ls more", "ls command takes no arguments"),
    ("cluster ls more", "ls command takes no arguments"),
    ("version more", "version command takes no arguments"),
    ("service create --name a --image host more", "create command takes no arguments"),
    ("service create", "--name and --image are mandatory"),
    ("service create --name a", "--name and --image are mandatory"),
    ("service create --image host", "--name and --image are mandatory"),
    ("service inspect", "service ID missing"),
    ("service explain", "service ID missing"),
    ("service update", "service ID missing"),
    ("service remove", "service ID missing"),
    ("service logs", "missing service IDs"),
    ("service explain a b", "explain command takes exactly 1 argument"),
    ("task inspect", "task ID missing"),
    ("task logs", "task ID missing"),
    ("task remove", "task ID missing"),
    ("task explain a b", "explain command takes exactly 1 argument"),
    ("node inspect", "node ID missing"),
    ("node update", "node ID missing"),
    ("node drain", "missing node ID"),
    ("node promote", "missing node ID"),
    ("node drain a b", "drain command takes exactly 1 argument"),
    ("cluster inspect", "cluster name missing"),
    ("completion", "completion command takes exactly 1 argument"),
    ("completion tcsh", "invalid argument \"tcsh\": must be one of bash, fish, zsh"),
    ("man", "man command takes exactly 1 argument"),
    ("man /nonexistent", "writing manual pages to /nonexistent: ..."),
    (
        "service logs web --tail x",
        "invalid argument \"x\" for \"--tail\" flag: it is not a whole number",
    ),
    (
        "service logs web --since x",
        "invalid argument \"x\" for \"--since\" flag: use a time (2026-11-23T01:35:14Z), or an age \
         (10m)",
    ),
    (
        "service ls --format yaml",
        "invalid argument \"yaml\" for \"--format\" flag: must be one of table, json",
    ),
    (
        "service ls --filter name",
        "invalid argument \"name\" for \"--filter\" flag: a filter has the form key=value",
    ),
    (
        "service ls --filter x=y",
        "unknown filter \"x\": must be one of id, label, mode, name, runtime",
    ),
    ("cluster ls --filter role=x", "unknown filter \"role\": must be one of id, label, name"),
    (
        "node ls --filter role=boss",
        "invalid value \"boss\" for filter role: must be manager or worker",
    ),
    (
        "node ls --filter membership=x",
        "invalid value \"x\" for filter membership: must be accepted or pending",
    ),
    (
        "task ls --filter desired-state=x",
        "invalid value \"x\" for filter desired-state: must be a state of tasks, such as running \
         or shutdown",
    ),
    ("task ls --filter up-to-date=x", "invalid value \"x\" for filter up-to-date: must be true"),
    ("task ls --filter service=missing", "service missing not found"),
];

/// Flags of an update of the service `web`.
const UPDATES: &[Row] = &[
    ("--replicas x", "invalid argument \"x\" for \"--replicas\" flag: it is not a whole number"),
    (
        "--replicas=-1",
        "invalid argument \"-1\" for \"--replicas\" flag: the number must not be negative",
    ),
    (
        "--replicas 99999999999999999999",
        "invalid argument \"99999999999999999999\" for \"--replicas\" flag: the number is too large",
    ),
    ("--replicas 9223372036854775808", "Number of replicas must be non-negative"),
    ("--label x", "malformed label: x"),
    ("--memory-limit abc", "invalid size: 'abc'"),
    ("--memory-limit 0.5", "invalid memory value 0.5: Must be at least 4MiB, as in 64m"),
    ("--memory-reservation 1m", "invalid memory value 1048576: Must be at least 4MiB, as in 64m"),
    ("--cpu-limit 1/0", "invalid cpu: 1/0"),
    ("--cpu-limit 1/3", "CPU value cannot have more than 9 decimal places: 1/3"),
    ("--cpu-reservation 0.0001", "invalid cpu value 0.0001: Must be at least 0.001"),
    ("--generic-resources gpu=a", "invalid argument for resource gpu"),
    (
        "--generic-resources gpu=-1",
        "could not parse GenericResource: cannot ask for negative resource gpu",
    ),
    ("--ulimit nofile", "invalid ulimit argument: nofile"),
    ("--ulimit files=1", "invalid ulimit type: files"),
    ("--ulimit cpu=2:1", "ulimit soft limit must be less than or equal to hard limit: 2 > 1"),
    ("--ports http", "insufficient parameters in port configuration"),
    ("--ports a:x", "failed to parse port: x is not a port from 0 to 65535"),
    ("--ports a:1:99999", "failed to parse node port: 99999 is not a port from 0 to 65535"),
    ("--ports a:80:81/udp", "protocol mismatch"),
    ("--ports a:1:80,b:2:80", "EndpointSpec: duplicate published ports provided"),
    ("--bind /a", "bind format \"/a\" not supported"),
    ("--volume /a:/b", "volume format \"/a:/b\" not supported"),
    ("--volume /a,/a", "ContainerSpec: duplicate mount point: /a"),
    ("--npipe a", "npipe format \"a\" not supported"),
    ("--tmpfs a", "invalid mount spec: a"),
    ("--tmpfs /a:suid", "unsupported flag suid"),
    ("--tmpfs /a:size=x", "invalid size format: x"),
    (
        "--update-delay 10",
        "time: invalid duration \"10\": use a number and a unit (ns, us, ms, s, m, h or d)",
    ),
    ("--update-delay -1s", "TaskSpec: update-delay cannot be negative"),
    ("--update-max-failure-ratio 2", "--update-max-failure-ratio value must be from 0 to 1"),
    ("--max-concurrent 2", "--max-concurrent can only be specified in --mode replicated-job"),
    (
        "--update-on-failure x",
        "--update-failure-action or --update-on-failure value must be pause, continue or rollback",
    ),
    ("--update-order x", "--update-order value must be stop-first or start-first"),
    (
        "--rollback-on-failure rollback",
        "--rollback-failure-action or --rollback-on-failure value must be pause or continue",
    ),
    ("--rollback-order x", "--rollback-order value must be stop-first or start-first"),
    ("--restart-condition x", "invalid restart condition: x"),
    ("--restart-delay -1s", "TaskSpec: restart-delay cannot be negative"),
    ("--restart-window -1s", "TaskSpec: restart-window cannot be negative"),
    ("--constraint x", "constraint expected one operator from ==, !="),
    ("--constraint 1==1", "key '1' is invalid"),
    ("--constraint node.id==", "value '' is invalid"),
    (
        "--constraint rack==large",
        "constraint rack==large can never match: nodes have no attribute rack, use node.labels.rack",
    ),
    ("--image Red", "ContainerSpec: \"Red\" is not a valid repository/tag"),
    ("--env A={{", "..."),
    ("--hostname {{.Nothing}}", "..."),
    ("--name other", "renaming services is not supported"),
    ("--name -x", "name must be valid as a DNS name component"),
    ("--network missing", "network missing not found"),
    ("--add-secret missing", "secret not found: missing"),
    ("--force --secret-rm a", "--secret-rm a matches nothing: the list has no items"),
    ("--force --config-rm a", "--config-rm a matches nothing: the list has no items"),
    ("--force --network-rm a", "--network-rm a matches nothing: the list has no items"),
    ("--add-secret :x", "invalid secret name provided"),
    ("--add-config a:", "invalid presentation name provided"),
    ("--replicas 0", "no changes detected"),
    (
        "--wait-timeout -1s",
        "invalid argument \"-1s\" for \"--wait-timeout\" flag: the time must not be negative",
    ),
    ("--dry-run --replicas 9223372036854775808", "Number of replicas must be non-negative"),
];

/// Unknown names and IDs, and changes that the cluster rejects.
const OBJECTS: &[Row] = &[
    ("service inspect missing", "service missing not found"),
    ("service inspect a b", "service a not found; service b not found"),
    ("service explain missing", "service missing not found"),
    ("service update missing --replicas 1", "service missing not found"),
    ("service remove missing", "service missing not found"),
    ("service rollback web", "service web does not have a previous spec"),
    ("service rollback web --to 7", "service web has no earlier version 7: ..."),
    ("service pause-update web", "service ..."),
    ("service resume-update web", "the update of service ..."),
    ("service logs missing", "service missing not found"),
    ("task inspect missing", "task missing not found"),
    ("task explain missing", "task missing not found"),
    ("task logs missing", "task missing not found"),
    ("task remove missing", "task missing not found"),
    ("task inspect web.1", "task web.1 not found"),
    ("task logs missing.1", "task missing.1 not found: service missing not found"),
    ("node inspect missing", "node missing not found"),
    ("node drain missing", "node missing not found"),
    ("node remove missing", "node missing not found"),
    ("cluster inspect missing", "cluster missing not found"),
    ("cluster update missing --taskhistory 1", "cluster missing not found"),
    ("node activate node-1", "Node node-1 is already active"),
    ("node promote node-1", "Node node-1 is already a manager"),
    ("node demote node-1", "attempting to demote the last manager of the swarm"),
    ("node update node-1", "No change for node node-1"),
    ("node update node-1 --label x", "malformed label for node x"),
    ("node remove node-1 --force", "node ..."),
    ("service create --name WEB --image host", "name conflicts with an existing object: ..."),
    ("service create --name a.b --image host", "name must be valid as a DNS name component"),
    (
        "service create --name a --image host --mode global --replicas 2",
        "--replicas can only be specified in --mode replicated",
    ),
    (
        "service create --name a --image host --mode replicated-job --update-delay 1s",
        "--update-* flags can only be specified in --mode replicated or global",
    ),
    (
        "service create --name a --image host --mode job",
        "invalid argument \"job\" for \"--mode\" flag: must be one of replicated, global, \
         replicated-job, global-job",
    ),
];

/// Flags of an update of the cluster.
const CLUSTER: &[Row] = &[
    (
        "--certexpiry xyz",
        "invalid argument \"xyz\" for \"--certexpiry\" flag: time: invalid duration \"xyz\": ...",
    ),
    ("--certexpiry 29m59s", "minimum certificate expiry time is: 30m0s"),
    (
        "--heartbeatperiod 1ms",
        "invalid argument \"1ms\" for \"--heartbeatperiod\" flag: the period must be at least 100ms",
    ),
    ("--heartbeatperiod -1s", "heartbeat time period cannot be a negative duration"),
    (
        "--taskhistory x",
        "invalid argument \"x\" for \"--taskhistory\" flag: it is not a whole number",
    ),
    ("--external-ca protocol=acme,url=x", "invalid argument \"protocol=acme,url=x\" for ..."),
    (
        "--external-ca url=x",
        "invalid argument \"url=x\" for \"--external-ca\" flag: the external-ca option needs a \
         protocol= parameter",
    ),
    (
        "--rotate-join-token both",
        "--rotate-join-token flag must be followed by 'worker' or 'manager'",
    ),
    ("--rotate-unlock-key", "the cluster has no unlock key to rotate: turn autolock on"),
    (
        "--external-ca protocol=cfssl,url=http://x",
        "invalid external CA \"http://x\": its URL must begin with https:// and a host",
    ),
];

#[track_caller]
fn check(what: &str, output: &Output, expected: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(255), "swarmctl {what}: {said}");
    assert!(output.stdout.is_empty(), "{what}: an error prints nothing on standard output");
    let errors: Vec<_> = said.lines().filter(|line| line.starts_with("Error")).collect();
    assert_eq!(errors.len(), 1, "{what}: one error, one line: {said}");
    assert!(said.starts_with("Error: "), "{what}: the error comes first: {said}");
    let lines: Vec<_> = said.lines().filter(|line| !line.is_empty()).collect();
    let is_suggestion = lines.get(1).is_some_and(|line| *line == "Did you mean this?");
    assert!(lines.len() <= 2 || is_suggestion, "{what}: only a pointer follows: {said}");
    let line = errors[0].strip_prefix("Error: ").unwrap_or_default();
    match expected.strip_suffix("...") {
        Some(beginning) => assert!(line.starts_with(beginning), "{what}: {line}"),
        None => assert_eq!(line, expected, "{what}"),
    }
    assert!(!said.contains("panicked"), "{what}: {said}");
}

/// All objects that a mistake could have changed, with their versions.
fn everything(daemon: &Daemon) -> String {
    let kinds = ["cluster", "node", "service"];
    kinds.map(|kind| daemon.swarmctl(&format!("{kind} ls --format json"))).join("\n")
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn every_mistake_prints_one_error_line_and_changes_nothing() {
    let daemon = Daemon::start();
    eventually("a node that is ready", || {
        let listing = daemon.swarmctl("node ls");
        if listing.contains("READY") { Ok(()) } else { Err(listing) }
    });
    daemon.swarmctl("service create --name web --image host --command true --replicas 0");
    let before = everything(&daemon);
    let row = |line: &str, expected: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        check(line, &daemon.run_words(&words), expected);
    };
    for (line, expected) in FLAGS.iter().chain(OBJECTS) {
        row(line, expected);
    }
    for (flags, expected) in UPDATES {
        row(&format!("service update web {flags}"), expected);
    }
    for (flags, expected) in CLUSTER {
        row(&format!("cluster update default {flags}"), expected);
    }
    assert_eq!(everything(&daemon), before, "nothing has changed");
    let rows = [FLAGS, UPDATES, OBJECTS, CLUSTER].map(<[Row]>::len).iter().sum::<usize>();
    assert!(rows >= 80, "{rows} rows");
}

#[test]
fn a_mistake_points_to_the_help_of_its_command() {
    let daemon = Daemon::start();
    for (line, expected) in [
        ("service create --x", "See 'swarmctl service create --help'."),
        ("svc inspect missing", "See 'swarmctl service inspect --help'."),
        ("frobnicate", "See 'swarmctl --help'."),
    ] {
        let output = daemon.run_words(&line.split_whitespace().collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.lines().collect::<Vec<_>>()[1..], [expected], "swarmctl {line}");
    }
}

#[test]
fn unusable_socket_paths_are_connection_errors() {
    let daemon = Daemon::start();
    let folder = daemon.state();
    let file = folder.with_extension("file");
    std::fs::write(&file, "no socket").unwrap();
    let long = format!("/tmp/{}", "x".repeat(200));
    let dialing = "cannot connect to swarmd at /...";
    for path in ["/nonexistent/sock", &folder.to_string_lossy(), &file.to_string_lossy(), &long] {
        check(path, &daemon.run_words(&["-s", path, "node", "ls"]), dialing);
    }
    let expected = "cannot connect to swarmd at /nonexistent/sock: no such file or directory; start \
                    swarmd as a manager on this machine, or name its socket with --socket or \
                    SWARM_SOCKET";
    check("", &daemon.run_words(&["-s", "/nonexistent/sock", "node", "ls"]), expected);
}

#[test]
fn arguments_with_invalid_utf8_are_rejected() {
    let daemon = Daemon::start();
    let garbage = OsString::from_vec(vec![0xff]);
    let inspect = ["service".into(), "inspect".into(), garbage.clone()];
    check("service inspect", &daemon.run_words(&inspect), "an argument is not valid UTF-8");
    let unknown = [OsString::from("-s"), garbage, "service".into(), "ls".into(), "--x".into()];
    check("-s", &daemon.run_words(&unknown), "unknown flag: --x");
}

#[test]
fn command_without_a_subcommand_prints_its_help() {
    let daemon = Daemon::idle();
    for line in ["", "service", "-n service", "--help", "node --help"] {
        let output = daemon.run_words(&line.split_whitespace().collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "swarmctl {line}");
        assert!(said.contains("Usage:") && output.stderr.is_empty(), "swarmctl {line}: {said}");
    }
}
