//! Runs the same Compose commands under Docker Compose and under `swarmctl`, and checks their effects.
//!
//! The cases in `cases/` follow the behaviours that `pkg/e2e` of docker/compose tests. Compose is the control: it shows
//! that a case expects the right effects. Under `swarmctl`, a case must differ exactly as `exceptions.tsv` says.
//! `SWARM_COMPOSE_SUITE` selects the cases, as `all` or as fragments of names.
//! The whole suite needs Docker Engine 28 or later, and `SWARM_TEST_BUILDX` with the path of `docker-buildx`.

mod figures;
mod side;

use std::{env, process::Command, sync::Arc};

use self::side::{Side, Tool};
use crate::{
    daemon::binary, docker_engine::Engine, network::Network, operators::Context, routers::Hosts,
    swarm::Swarm,
};

const RUN_CASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/compose_cases/run-case.sh");

/// The machine that runs the containers.
const SERVER: usize = 0;
const LAPTOP: usize = 1;

/// The cases that run unless the variable asks for others. They work on Docker Engine 20.10 without buildx.
const DEFAULT_CASES: [&str; 3] = [
    "hook_post_start_runs",
    "own_cluster_starts_no_second_server",
    "scale_adds_and_removes_replicas",
];

/// More cases that work on that engine.
const FURTHER_CASES: [&str; 13] = [
    "config_resolves_paths_and_names",
    "cp_copies_in_both_directions",
    "env_file_reaches_a_run",
    "hook_pre_start_repeats_after_a_change",
    "hook_pre_stop_runs",
    "own_kill_ends_a_service_until_start",
    "own_cluster_gives_a_run_the_edits_of_a_sent_folder",
    "own_hook_runs_after_the_old_server_has_stopped",
    "own_restart_shows_edited_files_but_no_other_change",
    "run_starts_only_its_dependencies",
    "start_includes_dependencies_and_stop_does_not",
    "stop_hides_the_project_until_start",
    "wait_returns_when_its_service_ends",
];

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn selected_checks_pass_under_compose() {
    run_under_compose(selected_cases());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn selected_cases_differ_only_as_listed() {
    run_under_swarmctl(&selected_cases());
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn further_checks_pass_under_compose() {
    run_under_compose(FURTHER_CASES.map(str::to_owned).to_vec());
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn further_cases_differ_only_as_listed() {
    run_under_swarmctl(&FURTHER_CASES.map(str::to_owned));
}

#[test]
fn the_named_cases_exist() {
    let cases = all_cases();
    for name in DEFAULT_CASES.into_iter().chain(FURTHER_CASES) {
        assert!(cases.iter().any(|case| case == name), "there is no case {name}");
    }
}

fn run_under_compose(mut cases: Vec<String>) {
    let program = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
    cases.retain(|case| !case.starts_with("own_cluster_"));

    let hosts = start_engines(&[SERVER]);
    let compose =
        Side::new("compose", Tool::Compose, &hosts, SERVER, SERVER).with("CASE_PROGRAM", program);

    assert_no_failures(&compose.run_all(&cases));
}

fn run_under_swarmctl(cases: &[String]) {
    let mut hosts = start_engines(&[SERVER, LAPTOP]);
    let swarm = Swarm::on(vec![hosts.place(SERVER)]);
    hosts.nodes.extend(swarm.managers);
    let keys = tempfile::tempdir().expect("a temporary folder");
    Context::create(hosts.manager(), keys.path(), "admin", "");

    let swarmctl = |name, workplace| {
        Side::new(name, Tool::Swarmctl, &hosts, workplace, SERVER)
            .with("CASE_PROGRAM", binary("swarmctl"))
    };
    let manager = swarmctl("manager", SERVER).with("SWARM_SOCKET", hosts.manager().socket());
    let context = swarmctl("context", LAPTOP).with("SWARM_CONTEXT", keys.path().join("admin"));

    let mut failures = manager.run_all(cases);
    failures.extend(context.run_all(cases));
    assert_no_failures(&failures);
}

#[track_caller]
fn assert_no_failures(failures: &[String]) {
    assert!(failures.is_empty(), "{} cases failed:\n{}", failures.len(), failures.join("\n"));
}

/// Starts machines that have an engine each, and no cluster yet.
fn start_engines(machines: &[usize]) -> Hosts {
    let network = Arc::new(Network::of(machines.len()));
    let engines = machines.iter().map(|machine| Engine::on(&network, *machine)).collect();
    Hosts { nodes: Vec::new(), engines, network }
}

fn all_cases() -> Vec<String> {
    let output = Command::new(RUN_CASE).arg("--list").output().expect("run-case.sh starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

fn selected_cases() -> Vec<String> {
    let selection = env::var("SWARM_COMPOSE_SUITE").unwrap_or_default().replace(',', " ");
    let is_selected = |case: &String| match selection.trim() {
        "" => DEFAULT_CASES.contains(&case.as_str()),
        "all" => true,
        fragments => fragments.split_whitespace().any(|fragment| case.contains(fragment)),
    };

    let cases = Vec::from_iter(all_cases().into_iter().filter(is_selected));
    assert!(!cases.is_empty(), "SWARM_COMPOSE_SUITE={selection} selects no case");
    cases
}
