//! Runs the same Compose commands under Docker Compose and under `swarmctl`, and checks their effects.
//!
//! The cases in `cases/` follow the behaviours that `pkg/e2e` of docker/compose tests. Compose is the control: it shows
//! that a case expects the right effects. `SWARM_COMPOSE_SUITE` selects the cases, as `all` or as fragments of names.
//! The whole suite needs Docker Engine 28 or later, and `SWARM_TEST_BUILDX` with the path of `docker-buildx`.

#![expect(clippy::print_stderr, reason = "the suite reports its cases as they end")]

mod exceptions;
mod side;

use std::{env, process::Command, sync::Arc};

use self::{
    exceptions::Exceptions,
    side::{Side, Tool, Verdict},
};
use crate::{
    daemon::binary, docker_engine::Engine, network::Network, operators::Context, routers::Hosts,
    swarm::Swarm,
};

const RUN_CASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/compose_cases/run-case.sh");

const MANAGER: usize = 0;
const LAPTOP: usize = 1;
const COMPOSE_HOST: usize = 2;

/// The cases that run unless the variable asks for others. They work on Docker Engine 20.10 without buildx.
const DEFAULT_CASES: [&str; 16] = [
    "config_resolves_paths_and_names",
    "cp_copies_in_both_directions",
    "env_file_reaches_a_run",
    "hook_post_start_runs",
    "hook_pre_start_repeats_after_a_change",
    "hook_pre_stop_runs",
    "own_kill_ends_a_service_until_start",
    "own_cluster_keeps_a_sent_folder_from_a_run",
    "own_cluster_starts_no_second_server",
    "own_hook_runs_after_the_old_server_has_stopped",
    "own_restart_shows_edited_files_but_no_other_change",
    "run_starts_only_its_dependencies",
    "scale_adds_and_removes_replicas",
    "start_includes_dependencies_and_stop_does_not",
    "stop_hides_the_project_until_start",
    "wait_returns_when_its_service_ends",
];

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn commands_have_the_effects_that_they_have_under_compose() {
    let all_cases = all_cases();
    let exceptions = Exceptions::read(&all_cases);
    let cases = selected_cases(&all_cases);

    let hosts = start_hosts();
    let keys = tempfile::tempdir().expect("a temporary folder");
    Context::create(hosts.manager(), keys.path(), "admin", "");

    let mut sides = Vec::new();
    match env::var_os("SWARM_TEST_COMPOSE") {
        Some(program) => {
            let compose = Side::new("compose", Tool::Compose, &hosts, COMPOSE_HOST, COMPOSE_HOST);
            sides.push(compose.with("CASE_PROGRAM", program));
        }
        None => eprintln!("== no control: SWARM_TEST_COMPOSE names no program"),
    }
    let swarmctl = |name, workplace| {
        Side::new(name, Tool::Swarmctl, &hosts, workplace, MANAGER)
            .with("CASE_PROGRAM", binary("swarmctl"))
    };
    sides.push(swarmctl("manager", MANAGER).with("SWARM_SOCKET", hosts.manager().socket()));
    sides.push(swarmctl("context", LAPTOP).with("SWARM_CONTEXT", keys.path().join("admin")));

    let failures = Vec::from_iter(sides.iter().flat_map(|side| check(side, &cases, &exceptions)));
    assert!(failures.is_empty(), "{} cases failed: {}", failures.len(), failures.join("\n"));
}

#[test]
fn exceptions_and_defaults_name_existing_cases() {
    let cases = all_cases();
    Exceptions::read(&cases);
    for name in DEFAULT_CASES {
        assert!(cases.iter().any(|case| case == name), "there is no case {name}");
    }
}

/// Starts three machines with engines, and a cluster of one node.
fn start_hosts() -> Hosts {
    let machines = [MANAGER, LAPTOP, COMPOSE_HOST];
    let network = Arc::new(Network::of(machines.len()));
    let engines = Vec::from(machines.map(|machine| Engine::on(&network, machine)));
    let mut hosts = Hosts { nodes: Vec::new(), engines, network };

    let swarm = Swarm::on(vec![hosts.place(MANAGER)]);
    hosts.nodes.extend(swarm.managers);
    hosts
}

fn all_cases() -> Vec<String> {
    let output = Command::new(RUN_CASE).arg("--list").output().expect("run-case.sh starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

fn selected_cases(all_cases: &[String]) -> Vec<&str> {
    let selection = env::var("SWARM_COMPOSE_SUITE").unwrap_or_default().replace(',', " ");
    let is_selected = |case: &&str| match selection.trim() {
        "" => DEFAULT_CASES.contains(case),
        "all" => true,
        fragments => fragments.split_whitespace().any(|fragment| case.contains(fragment)),
    };

    let cases = Vec::from_iter(all_cases.iter().map(String::as_str).filter(is_selected));
    assert!(!cases.is_empty(), "SWARM_COMPOSE_SUITE={selection} selects no case");
    cases
}

/// Runs the cases on one side, prints the counts, and describes each unexpected outcome.
fn check(side: &Side, cases: &[&str], exceptions: &Exceptions) -> Vec<String> {
    let applies = |case: &&str| side.tool == Tool::Swarmctl || !case.starts_with("own_cluster_");
    let outcomes = side.run_all(&Vec::from_iter(cases.iter().copied().filter(applies)));

    let of_suite = outcomes.iter().filter(|outcome| !outcome.case.starts_with("own_"));
    let count =
        |verdict: Verdict| of_suite.clone().filter(|outcome| outcome.verdict == verdict).count();
    eprintln!(
        "== {}, without own cases: {} passed, {} refused, {} differed, {} did not finish",
        side.name,
        count(Verdict::Passed),
        count(Verdict::Refused),
        count(Verdict::Differed),
        count(Verdict::Unfinished),
    );

    let mut failures = Vec::new();
    for outcome in &outcomes {
        let expected = exceptions.expectation(&outcome.case, side.tool);
        if outcome.verdict == expected.verdict
            && expected.text.is_none_or(|text| outcome.has_said(text))
        {
            continue;
        }
        failures.push(format!(
            "{}: {} must meet {expected:?}: {:?}\n{}",
            side.name, outcome.case, outcome.verdict, outcome.report
        ));
    }
    failures
}
