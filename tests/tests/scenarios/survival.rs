//! `sim -c FILE`, as a user runs it.

use std::{fs, process::Command};

use serde_json::{Value, json};
use tempfile::NamedTempFile;

const GUIDE: &str = include_str!("../../../docs/guides/simulator.md");

const GIB: u64 = 1 << 30;

/// A compose file whose service needs 2 GiB on a node with the label `disk=ssd`.
const DEMANDING: &str = "services: {a: {image: a, deploy: {\
    resources: {reservations: {memory: 2g}}, placement: {constraints: [node.labels.disk==ssd]}}}}";

/// Runs `sim` in the root of the repository, and returns its output followed by its errors.
fn sim(arguments: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .args(arguments.split(' '))
        .output()
        .expect("it starts");

    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn temporary_file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file can be made");
    fs::write(&file, text).expect("it can be written");
    file
}

/// Checks that `sim` prints a text for a compose file and further flags.
#[track_caller]
fn assert_reports(compose: &str, flags: &str, expected: &str) {
    let file = temporary_file(compose);
    let report = sim(&format!("-c {} {flags}", file.path().display()));
    assert!(report.contains(expected), "{report}");
}

/// Checks the report on the example stack. One test makes all checks, because the report takes a
/// dozen simulations.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn report_is_that_of_the_guide_and_its_commands_replay_it() {
    let report = sim("-c docs/examples/shop.yml --nodes 5");
    let blocks = Vec::from_iter(report.split("\n\n"));
    // `shop.yml` has three services: `db` is pinned to a node, `queue` has one task that can be
    // replaced elsewhere, and `web` has three replicas. The guide shows the block of `db`.
    let [summary, db, queue, web, caveats, ..] = blocks[..] else {
        panic!("three services are expected: {report}")
    };

    assert_guide_shows(&format!("{summary}\n\n{db}"));
    // `queue` loses its only task, but its outage does not last "as long as the fault".
    assert!(queue.contains("0 of 1"), "{report}");
    assert!(!queue.contains("as long as"), "{report}");
    assert!(web.contains("longest outage: none"), "{report}");
    assert!(caveats.starts_with("Not modelled"), "{report}");

    for service in [db, queue, web] {
        assert_command_replays(service);
    }
}

/// Checks that the simulator's guide contains an excerpt of a report. Digits are ignored, because
/// times and placements change with the order of events.
fn assert_guide_shows(excerpt: &str) {
    let without_digits =
        |text: &str| text.replace(|character: char| character.is_ascii_digit(), "");
    assert!(without_digits(GUIDE).contains(&without_digits(excerpt)), "{excerpt}");
}

/// Runs the `replay:` command in a service's block of a report, and checks that the command prints
/// the same findings as the block.
fn assert_command_replays(block: &str) {
    let (findings, rest) = block.split_once("replay: just sim ").expect("it has a command");
    let arguments = rest.lines().next().expect("the command has arguments");

    assert!(sim(arguments).contains(findings), "{block}");
}

/// A database whose only data is a named volume.
const DATABASE: &str =
    "{name: p, services: {db: {image: db, volumes: [data:/data]}}, volumes: {data: {}}}";

#[test]
fn database_that_only_prefers_its_data_is_said_to_leave_it() {
    let preferring = DATABASE.replace("image: db", "image: db, x-swarm: {sticky: prefer}");

    assert_reports(&preferring, "--trial update", "data: volume p_data stays behind");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn database_of_a_project_waits_for_its_node() {
    let file = temporary_file(DATABASE);

    let report = sim(&format!("--compose -c {}", file.path().display()));

    assert!(report.contains("longest outage: at least as long as the fault"), "{report}");
    assert!(!report.contains("stays behind"), "{report}");
    assert_command_replays(report.split("\n\n").nth(1).unwrap());
}

#[test]
fn bind_mount_ties_a_service_of_a_project_to_the_first_manager() {
    let project = "{name: p, services: {web: {build: ., volumes: [./site:/site]}}}";
    assert_reports(project, "--compose --trial lose:node-1", "at least as long as the fault");
}

/// Returns a node with the label `disk=ssd`, as `swarmctl node ls --format json` prints it.
fn listed_node(hostname: &str, role: &str, memory_bytes: u64) -> Value {
    json!({
        "spec": {"desired_role": role, "annotations": {"labels": {"disk": "ssd"}}},
        "description": {"hostname": hostname, "resources": {"memory_bytes": memory_bytes}},
    })
}

#[test]
fn labels_and_sizes_come_from_a_list_of_nodes() {
    // `DEMANDING` needs 2 GiB and the label `disk=ssd`. Both nodes have the label.
    let small = listed_node("small", "MANAGER", GIB);
    let large = listed_node("large", "WORKER", 4 * GIB);
    let nodes = temporary_file(&format!("[{small},{large}]"));

    let flags = format!("--nodes {}", nodes.path().display());
    assert_reports(DEMANDING, &flags, "cause: the loss of large; no suitable node");
}

#[test]
fn stack_that_fits_no_default_node_gets_no_trial() {
    // The default nodes lack the label `disk=ssd`, which `DEMANDING` needs.
    assert_reports(DEMANDING, "--nodes 3", "does not run even without a fault");
}

#[test]
fn cluster_without_nodes_is_refused() {
    assert_reports(DEMANDING, "--nodes 0", "use 1 to 100 nodes");
}

#[test]
fn file_that_is_no_list_of_nodes_is_refused() {
    let wrong_file = temporary_file(DEMANDING);

    let flags = format!("--nodes {}", wrong_file.path().display());
    assert_reports(DEMANDING, &flags, "as the output of `swarmctl node ls");
}

#[test]
fn trial_of_an_unknown_node_is_refused() {
    assert_reports(DEMANDING, "--trial lose:x", "there is no node");
}

#[test]
fn task_that_waits_for_its_data_names_the_volume() {
    let service = "{image: a, volumes: ['data:/data'], x-swarm: {sticky: require}}";
    let compose = format!("name: a\nservices: {{db: {service}}}\nvolumes: {{data: }}");

    assert_reports(&compose, "--nodes 3", "volume a_data");
}
