//! The problems of small summaries.

use protocol::{
    swarm::{
        JobRuns, MemberSummary, NodeSummary, RaftSummary, ServiceSummary, problem::Cause,
        problem_subject::Kind,
    },
    wire::{NodeStatus, node_status::State},
};

use super::*;

const NOW: i64 = 1_000;

fn node(name: &str, state: State) -> NodeSummary {
    NodeSummary {
        id: format!("{name}-id"),
        name: name.to_owned(),
        status: Some(NodeStatus { state: state.into(), ..Default::default() }),
        ..Default::default()
    }
}

fn member(name: &str, is_reachable: bool) -> MemberSummary {
    let node_id = format!("{name}-id");
    MemberSummary { node_id, is_voter: true, is_reachable, ..Default::default() }
}

fn failed_service(name: &str, lost_node: &str) -> ServiceSummary {
    ServiceSummary {
        id: format!("{name}-id"),
        name: name.to_owned(),
        desired: 1,
        lost_node: lost_node.to_owned(),
        ..Default::default()
    }
}

/// Three managers, of which `c` sends no raft messages, and is in this state as a node.
fn cluster_without_c(state: State) -> ClusterSummary {
    let members = vec![member("a", true), member("b", true), member("c", false)];

    ClusterSummary {
        nodes: vec![node("a", State::Ready), node("b", State::Ready), node("c", state)],
        raft: Some(RaftSummary { members, ..Default::default() }),
        ..Default::default()
    }
}

fn list(summary: &ClusterSummary) -> Vec<Problem> {
    listed(attribute_to_nodes(of_summary(summary, NOW), summary, |_| None)).problems
}

fn only_problem(summary: &ClusterSummary) -> Problem {
    let mut problems = list(summary);

    assert_eq!(problems.len(), 1, "{problems:?}");
    problems.remove(0)
}

#[test]
fn dead_manager_with_a_database_is_one_problem() {
    let mut summary = cluster_without_c(State::Down);
    summary.services.push(failed_service("db", "c"));

    let problem = only_problem(&summary);

    assert_eq!((subject_id(&problem), problem.condition.as_str()), ("c-id", "down"));
    assert!(problem.reason.contains("manager"), "{problem:?}");
    assert_eq!(effects_text(&problem), "db (down)");
}

#[test]
fn manager_that_a_recovery_has_left_out_is_removed_instead_of_started() {
    let mut summary = cluster_without_c(State::Down);
    summary.nodes[2].set_role(protocol::wire::NodeRole::Manager);
    summary.raft.as_mut().unwrap().members.truncate(1);

    let problem = only_problem(&summary);

    assert!(problem.remedy.contains("keep the server off"), "{problem:?}");
    assert!(problem.remedy.contains("`swarmctl node rm --force c-id`"), "{problem:?}");
}

#[test]
fn only_a_node_that_is_down_is_advised_to_be_replaced() {
    let remedy = |state| only_problem(&cluster_without_c(state)).remedy;

    assert!(remedy(State::Down).contains("`swarmctl node replace c`"));
    assert!(!remedy(State::Unknown).contains("replace"));
}

#[test]
fn dying_manager_stays_the_same_problem() {
    for state in [State::Ready, State::Unknown, State::Down] {
        let problem = only_problem(&cluster_without_c(state));

        assert_eq!((problem.cause(), subject_id(&problem)), (Cause::NodeOutage, "c-id"));
        assert_eq!(problem.severity(), Severity::Bad);
    }
}

#[test]
fn service_that_fails_for_another_reason_keeps_its_entry() {
    let mut summary = cluster_without_c(State::Down);
    summary.services.push(failed_service("web", ""));

    let kinds = list(&summary).into_iter().map(|problem| problem.subject.unwrap().kind());

    assert_eq!(Vec::from_iter(kinds), [Kind::Node, Kind::Service]);
}

#[test]
fn crash_is_not_blamed_on_a_node_that_has_taken_another_replica() {
    let mut summary = cluster_without_c(State::Down);
    let error = "task: non-zero exit (1)".to_owned();
    summary.services.push(ServiceSummary {
        desired: 3,
        waiting: 3,
        unplaced: 1,
        error,
        ..failed_service("web", "c")
    });

    assert_eq!(list(&summary)[1].cause(), Cause::ServiceHealth);
}

#[test]
fn project_that_has_lost_its_database_suffers_from_that_node() {
    let mut summary = cluster_without_c(State::Down);
    for (name, lost_node, project) in
        [("db", "c", "shop"), ("web", "", "shop"), ("blog", "", "blog")]
    {
        summary
            .services
            .push(ServiceSummary { stack: project.into(), ..failed_service(name, lost_node) });
    }

    let effects = Vec::from_iter(list(&summary).iter().map(effects_text));

    assert_eq!(effects, ["db (down), web (down)", ""]);
}

#[test]
fn crash_is_not_blamed_on_the_node_of_another_service_in_its_project() {
    let mut summary = cluster_without_c(State::Down);
    let error = "task: non-zero exit (1)".to_owned();
    summary.services = vec![
        ServiceSummary { stack: "shop".into(), ..failed_service("db", "c") },
        ServiceSummary { stack: "shop".into(), error, ..failed_service("web", "") },
    ];

    let problems = list(&summary);

    assert_eq!(effects_text(&problems[0]), "db (down)");
    assert_eq!(problems[1].reason, "0 of 1 tasks run; task: non-zero exit (1)");
}

#[test]
fn service_is_judged_by_a_problem_that_is_listed_as_an_effect() {
    let mut summary = cluster_without_c(State::Down);
    let data_left_behind = "its volume is on c".to_owned();
    let service = ServiceSummary { running: 1, data_left_behind, ..failed_service("db", "") };
    summary.services.push(service);
    let mut problems = list(&summary);
    let of_service = problems.remove(1);
    add_effect(&mut problems[0], of_service);

    let verdicts = ServiceVerdicts::new(&listed(problems));

    assert_eq!(verdicts.of(&summary.services[0]).label, "without its data");
}

#[test]
fn service_on_a_stopped_engine_is_an_effect() {
    let mut blocking = node("a", State::Ready);
    blocking.condition_messages.insert("engine_stopped".into(), "no socket".into());
    let services = vec![failed_service("db", "")];
    let summary = ClusterSummary { nodes: vec![blocking], services, ..Default::default() };

    let problems = attribute_to_nodes(of_summary(&summary, NOW), &summary, |_| Some("a".into()));

    assert_eq!(Vec::from_iter(problems.iter().map(effects_text)), ["db (down)"]);
}

#[test]
fn ready_node_with_a_condition_is_a_problem() {
    for (name, severity, condition) in [
        ("engine_stopped", Severity::Bad, "engine stopped"),
        ("engine_disk_low", Severity::Warning, "engine disk low"),
    ] {
        let mut ailing = node("a", State::Ready);
        ailing.condition_messages.insert(name.into(), "details".into());

        let problem = only_problem(&ClusterSummary { nodes: vec![ailing], ..Default::default() });

        assert_eq!((problem.severity(), problem.condition.as_str()), (severity, condition));
        assert_eq!(problem.reason, "details");
    }
}

#[test]
fn two_managers_are_only_advice() {
    let members = vec![member("a", true), member("b", true)];
    let raft = Some(RaftSummary { members, ..Default::default() });

    let problem = only_problem(&ClusterSummary { raft, ..Default::default() });

    assert_eq!(problem.cause(), Cause::TwoManagers);
    assert!(!needs_attention(&problem));
}

#[test]
fn cause_of_an_error_is_only_in_the_full_reason() {
    let error = "health check failed: password=planted".to_owned();
    let services = vec![ServiceSummary { error, ..failed_service("db", "") }];

    let problem = only_problem(&ClusterSummary { services, ..Default::default() });

    assert_eq!(problem.reason, "0 of 1 tasks run; health check failed");
    assert!(detailed_reason(&problem).ends_with("planted"));
}

#[test]
fn hanging_run_of_a_schedule_is_a_problem() {
    let with_deadline = |success_due_at| {
        let runs = JobRuns { next_at: NOW + 60, success_due_at, ..Default::default() };
        let job = ServiceSummary { is_job: true, runs: Some(runs), ..Default::default() };
        ClusterSummary { services: vec![job], ..Default::default() }
    };

    assert_eq!(list(&with_deadline(NOW + 1)), []);
    assert_eq!(only_problem(&with_deadline(NOW - 1)).condition, "overdue");
}

#[test]
fn command_names_a_node_with_an_odd_name_by_its_id() {
    for (name, expected) in [("server-1.example", "server-1.example"), ("a;b", "id"), ("-f", "id")]
    {
        assert_eq!(node_argument(&subject::new(Kind::Node, "id", name)), expected);
    }
}

#[test]
fn limit_omits_the_least_severe_problems() {
    let advice = Problem { severity: Severity::Advice.into(), ..Default::default() };
    let mut problems = vec![advice; PROBLEMS_MAX];
    problems.push(no_leader());

    let list = listed(problems);

    assert_eq!((list.problems[0].cause(), list.omitted), (Cause::NoLeader, 1));
}
