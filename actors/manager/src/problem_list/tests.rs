//! The problems that only the leader knows. The crate `problems` tests those of a summary.

use std::collections::{BTreeMap, BTreeSet};

use actors_sessions::dispatcher::PartitionStatus;
use actors_state::store::Transaction;
use problems::effects_text;
use prost_types::Timestamp;
use protocol::{
    condition::{ConditionKind, NodeCondition},
    id::NodeId,
    objects::{Cluster, Node, Service, Task, TaskState},
    release::Release,
    state::NOTIFICATIONS_KEY,
    swarm::{
        HostCertificate, HttpSettings, HttpTraffic, NodeVitals, NotificationLedger, Problem,
        ProxyStatus, Stack, StackRevision,
        problem::{Cause, Severity},
    },
    swarm::{RevisionKind, TightDisk, stack_revision},
    wire::{self, node_status::State},
};
use rollout::NAMESPACE_LABEL;

use super::*;

const MINUTE: i64 = 60;
const DAY: i64 = 24 * 60 * MINUTE;

/// A healthy cluster with the node `n`, and the service `web` of the project `shop` with one task and one route. All of it was
/// written at the time 0.
struct TestCluster {
    store: Transaction,
    vitals: NodeVitals,
    mute_nodes: BTreeSet<NodeId>,
    partition: Option<PartitionStatus>,
    now: i64,
}

impl TestCluster {
    fn new() -> Self {
        Self::with("host=a.example.com,tls=off", TaskState::RUNNING)
    }

    fn with(route: &str, task_state: TaskState) -> Self {
        let mut store = Transaction::begin(&View::default());
        let named = |name: &str| wire::Annotations { name: name.into(), ..Default::default() };

        let acme = "https://acme.test/directory".to_owned();
        let http = Some(HttpSettings { acme, ..Default::default() });
        let annotations = Some(named("default"));
        let spec = Some(wire::ClusterSpec { annotations, http, ..Default::default() });
        store
            .create(Cluster::from(wire::Cluster { id: "c".into(), spec, ..Default::default() }))
            .unwrap();

        store.create(node("n", State::Ready)).unwrap();

        let mut annotations = named("web");
        annotations.labels.insert(NAMESPACE_LABEL.into(), "shop".into());
        let mode =
            Some(wire::service_spec::Mode::Replicated(wire::ReplicatedService { replicas: 1 }));
        let mut spec =
            wire::ServiceSpec { annotations: Some(annotations), mode, ..Default::default() };
        spec.set_http(vec![route.parse().unwrap()]);
        let service = wire::Service { id: "s".into(), spec: Some(spec), ..Default::default() };
        store.create(Service::from(service)).unwrap();

        let mut task = Task {
            id: "t".into(),
            service_id: "s".into(),
            node_id: "n".into(),
            slot: 1,
            desired_state: TaskState::RUNNING,
            ..Default::default()
        };
        task.status.state = task_state;
        store.create(task).unwrap();

        let vitals = NodeVitals { proxy: Some(ProxyStatus::default()), ..Default::default() };
        Self { store, vitals, mute_nodes: BTreeSet::new(), partition: None, now: MINUTE }
    }

    fn proxy(&mut self) -> &mut ProxyStatus {
        self.vitals.proxy.as_mut().unwrap()
    }

    fn problems(&self) -> Vec<Problem> {
        let mut summary = summary::summarize(&self.store);
        let now = Timestamp { seconds: self.now, nanos: 0 };
        summary::add_restarts(&mut summary, &Default::default(), now);

        let list = logic::find(&ProblemFacts {
            view: &self.store,
            summary: &summary,
            vitals: &[("n".into(), self.vitals.clone())].into(),
            mute_nodes: self.mute_nodes.clone(),
            partition: self.partition.clone(),
            now: self.now,
        });
        list.problems
    }

    #[track_caller]
    fn only_problem(&self, cause: Cause) -> Problem {
        let mut problems = self.problems();

        assert_eq!(Vec::from_iter(problems.iter().map(Problem::cause)), [cause], "{problems:?}");
        problems.remove(0)
    }

    fn begin_rollout(&mut self) {
        let revisions = vec![StackRevision { number: 4, ..Default::default() }];
        let stack = Stack { name: "shop".into(), revisions, ..Default::default() };
        self.store.put_state("shop", &stack).unwrap();
    }
}

fn node(id: &str, state: State) -> Node {
    let mut node = Node::from(wire::Node { id: id.into(), ..Default::default() });
    node.status.set_state(state);
    node
}

#[test]
fn healthy_cluster_has_no_problem() {
    let mut cluster = TestCluster::new();
    cluster.now = DAY;
    cluster.vitals = NodeVitals {
        disk_available_bytes: 6,
        disk_size_bytes: 100,
        certificate_expires_at: 20 * DAY,
        root_expires_at: 200 * DAY,
        log_syncs: 5_000,
        slow_log_syncs: 40,
        ..cluster.vitals
    };

    assert_eq!(cluster.problems(), []);
}

#[test]
fn each_bad_vital_sign_is_a_problem() {
    let none = NodeVitals::default;

    for (vitals, cause) in [
        (NodeVitals { disk_available_bytes: 4, disk_size_bytes: 100, ..none() }, Cause::StateDisk),
        (NodeVitals { is_disk_stalled: true, ..none() }, Cause::SlowDisk),
        (NodeVitals { log_syncs: 500, slow_log_syncs: 10, ..none() }, Cause::SlowDisk),
        (NodeVitals { memory_kills: 1, ..none() }, Cause::MemoryKills),
        (NodeVitals { lost_audit_lines: 1, ..none() }, Cause::AuditLog),
        (NodeVitals { certificate_expires_at: 6 * DAY, ..none() }, Cause::NodeCertificate),
        (NodeVitals { root_expires_at: 20 * DAY, ..none() }, Cause::RootCertificate),
    ] {
        let problem = TestCluster { vitals, ..TestCluster::new() }.only_problem(cause);

        assert!(problems::needs_attention(&problem), "{problem:?}");
    }
}

#[test]
fn shared_disk_has_one_problem_with_one_cause_while_it_fills_up() {
    let disk = TightDisk {
        has_state: true,
        has_engine: true,
        has_volumes: true,
        available_bytes: 4 << 20,
        size_bytes: 100 << 30,
        largest_volume: "shop_db".into(),
        largest_volume_bytes: 80 << 30,
    };
    let mut cluster = TestCluster::new();
    cluster.vitals.tight_disks = vec![disk];
    cluster.vitals.disk_size_bytes = 100 << 30;
    assert_eq!(cluster.only_problem(Cause::EngineDisk).severity(), Severity::Warning);

    let mut description = wire::NodeDescription::default();
    for kind in [ConditionKind::EngineDiskFull, ConditionKind::VolumeDiskFull] {
        description.set_condition(NodeCondition::new(kind, "it is full"));
    }
    let mut full = Node::clone(cluster.store.node(&"n".into()).unwrap());
    full.description = Some(description.into());
    cluster.store.update(full).unwrap();

    let problem = cluster.only_problem(Cause::EngineDisk);
    assert_eq!(problem.reason, "it is full; 4.0 MiB of 100 GiB are free");
    assert!(problem.full_reason.ends_with("is shop_db, with at least 80 GiB"), "{problem:?}");
}

#[test]
fn failed_deployment_is_advice_until_the_next_one() {
    let mut cluster = TestCluster::new();
    let revision = |state: stack_revision::State, kind: RevisionKind| {
        let mut revision = StackRevision { state: state.into(), ..Default::default() };
        revision.set_kind(kind);
        revision
    };
    let mut stack = Stack { name: "shop".into(), ..Default::default() };
    stack.revisions = vec![
        revision(stack_revision::State::Completed, RevisionKind::AutomaticRollback),
        revision(stack_revision::State::Failed, RevisionKind::default()),
    ];
    cluster.store.put_state("shop", &stack).unwrap();
    assert_eq!(cluster.only_problem(Cause::FailedDeployment).severity(), Severity::Advice);

    stack.revisions.insert(0, revision(stack_revision::State::Completed, RevisionKind::default()));
    cluster.store.put_state("shop", &stack).unwrap();
    assert_eq!(cluster.problems(), []);
}

#[test]
fn failing_requests_are_a_problem_although_all_tasks_run() {
    let mut cluster = TestCluster::new();
    let traffic = HttpTraffic { errors: 9, buckets: vec![9], ..Default::default() };
    cluster.proxy().recent.insert("s".into(), traffic);

    let problem = cluster.only_problem(Cause::HttpErrors);

    assert!(problem.reason.starts_with("9 of 9 "), "{problem:?}");
}

#[test]
fn failing_requests_of_a_service_that_is_down_are_no_second_problem() {
    let mut cluster = TestCluster::with("host=a.example.com,tls=off", TaskState::FAILED);
    let traffic = HttpTraffic { errors: 9, buckets: vec![9], ..Default::default() };
    cluster.proxy().recent.insert("s".into(), traffic);

    assert_eq!(cluster.only_problem(Cause::ServiceHealth).condition, "down");
}

#[test]
fn proxy_that_cannot_listen_is_a_problem() {
    let mut cluster = TestCluster::new();
    cluster.proxy().error = "port 80 is taken".into();

    assert_eq!(cluster.only_problem(Cause::HttpProxy).reason, "port 80 is taken");
}

#[test]
fn order_of_a_certificate_is_a_problem_once_it_has_failed() {
    let mut cluster = TestCluster::with("a.example.com", TaskState::RUNNING);
    let mut stored =
        HostCertificate { pem: "pem".into(), expires_at: 90 * DAY, ..Default::default() };
    cluster.store.put_state("a.example.com", &stored).unwrap();
    assert_eq!(cluster.problems(), []);

    stored.last_error = "no such name".into();
    cluster.store.put_state("a.example.com", &stored).unwrap();
    let problem = cluster.only_problem(Cause::HostCertificate);

    assert_eq!(problem.severity(), Severity::Warning);
    assert!(problem.reason.ends_with("no such name"), "{problem:?}");
}

#[test]
fn start_that_does_not_advance_is_one_problem_also_in_a_rollout() {
    let mut cluster = TestCluster::with("host=a.example.com,tls=off", TaskState::PREPARING);
    cluster.begin_rollout();
    assert_eq!(cluster.problems(), []);

    cluster.now = 6 * MINUTE;

    assert_eq!(cluster.only_problem(Cause::ServiceHealth).condition, "stuck");
}

#[test]
fn rollout_that_stands_still_is_a_problem() {
    let mut cluster = TestCluster::new();
    cluster.begin_rollout();
    assert_eq!(cluster.problems(), []);

    cluster.now = 6 * MINUTE;

    assert!(cluster.only_problem(Cause::StuckDeployment).reason.starts_with("revision 4 "));
}

#[test]
fn silent_nodes_of_a_partition_are_one_problem() {
    let mut cluster = TestCluster::new();
    for id in ["x", "y"] {
        cluster.store.create(node(id, State::Unknown)).unwrap();
    }
    cluster.partition =
        Some(PartitionStatus { since: Timestamp::default(), ready: 3, responding: 1 });

    let problem = cluster.only_problem(Cause::Partition);

    assert_eq!(effects_text(&problem), "x (not responding), y (not responding)");
}

#[test]
fn undelivered_message_is_a_problem() {
    let mut cluster = TestCluster::new();
    let ledger =
        NotificationLedger { message_error: "it answers 404".into(), ..Default::default() };
    cluster.store.put_state(NOTIFICATIONS_KEY, &ledger).unwrap();

    assert!(cluster.only_problem(Cause::NotifyUrl).reason.ends_with("404"));
}

#[test]
fn update_whose_new_task_never_gets_its_image_is_a_problem() {
    let mut cluster = TestCluster::new();
    let mut service = Service::clone(cluster.store.service(&"s".into()).unwrap());
    let state = wire::update_status::UpdateState::Updating.into();
    service.update_status = Some(wire::UpdateStatus { state, ..Default::default() });
    cluster.store.update(service).unwrap();

    let old = Task::clone(cluster.store.task(&"t".into()).unwrap());
    let mut new = Task { id: "new".into(), desired_state: TaskState::PREPARING, ..old };
    new.status.state = TaskState::PREPARING;
    cluster.store.create(new).unwrap();
    cluster.now = 6 * MINUTE;

    assert_eq!(cluster.only_problem(Cause::ServiceHealth).condition, "stuck");
}

#[test]
fn earlier_rollback_does_not_hide_failing_requests() {
    let mut cluster = TestCluster::new();
    let mut service = Service::clone(cluster.store.service(&"s".into()).unwrap());
    let state = wire::update_status::UpdateState::RollbackCompleted.into();
    service.update_status = Some(wire::UpdateStatus { state, ..Default::default() });
    cluster.store.update(service).unwrap();

    let traffic = HttpTraffic { errors: 9, buckets: vec![9], ..Default::default() };
    cluster.proxy().recent.insert("s".into(), traffic);

    assert_eq!(cluster.problems()[0].cause(), Cause::HttpErrors);
}

#[test]
fn single_failure_among_few_requests_is_no_problem() {
    let mut cluster = TestCluster::new();
    let traffic = HttpTraffic { errors: 1, buckets: vec![9], ..Default::default() };
    cluster.proxy().recent.insert("s".into(), traffic);

    assert_eq!(cluster.problems(), []);
}

#[test]
fn routes_without_any_proxy_are_a_problem() {
    let mut cluster = TestCluster::new();
    let mut stored = Cluster::clone(cluster.store.default_cluster().unwrap());
    let mut spec = wire::ClusterSpec::clone(&stored.spec);
    spec.http = Some(HttpSettings { nodes: "node.labels.typo==true".into(), ..Default::default() });
    stored.spec = spec.into();
    cluster.store.update(stored).unwrap();

    assert_eq!(cluster.only_problem(Cause::HttpProxy).condition, "no HTTP proxy");
}

#[test]
fn ready_node_that_misses_a_question_keeps_its_last_answer() {
    let cluster = TestCluster::new();
    let mut survey = VitalsSurvey::default();
    survey.record([("n".into(), Some(NodeVitals::default()))].into(), &cluster.store);

    survey.record([("n".into(), None)].into(), &cluster.store);
    assert_eq!(survey.vitals().len(), 1);

    survey.record(BTreeMap::new(), &View::default());
    assert_eq!(survey.vitals().len(), 0);
}

#[test]
fn ready_node_without_vitals_does_not_count_as_healthy() {
    let mut cluster = TestCluster::new();
    cluster.mute_nodes.insert("n".into());

    cluster.only_problem(Cause::NoReport);
}

#[test]
fn absurd_date_in_vitals_does_not_end_the_list() {
    let mut cluster = TestCluster::new();
    cluster.vitals.root_expires_at = i64::MIN;

    cluster.only_problem(Cause::RootCertificate);
}

/// Returns the cluster with another node `old`.
fn cluster_with_release(number: &str, state: State) -> TestCluster {
    let description = wire::NodeDescription::of_swarmd(Release::of(number));

    let mut cluster = TestCluster::new();
    cluster
        .store
        .create(Node { description: Some(description.into()), ..node("old", state) })
        .unwrap();
    cluster
}

#[test]
fn retired_node_is_a_problem_until_it_is_upgraded() {
    let problem = cluster_with_release("0.5.0", State::Ready).only_problem(Cause::OldRelease);
    assert!(problem.remedy.contains(&format!("swarmd {}", Release::own())), "{problem:?}");

    assert_eq!(cluster_with_release(&Release::own().to_string(), State::Ready).problems(), []);
}

#[test]
fn retired_node_that_is_down_has_only_its_outage() {
    cluster_with_release("0.5.0", State::Down).only_problem(Cause::NodeOutage);
}
