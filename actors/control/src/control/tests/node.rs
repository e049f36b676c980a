//! Updates, demotion and removal of nodes.

use std::sync::Arc;

use actors_state::{
    raft::{self, GroupMember},
    store::{self, CHANGES_PER_TRANSACTION, Transaction},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Cluster, Node, Task},
    wire::{
        self, BlacklistedCertificate, ContainerSpec, ManagerStatus, NodeRole, NodeSpec, NodeStatus,
        TaskSpec, node_status::State, raft_member_status::Reachability, task_spec::Runtime,
    },
};

use super::{NOW, View, named, refusal, write};
use crate::control::{
    Error,
    logic::{
        node::{self, ManagerStatuses},
        task,
    },
};

fn spec(role: NodeRole) -> NodeSpec {
    NodeSpec { desired_role: role.into(), ..NodeSpec::default() }
}

/// A cluster with the nodes n1, n2 and so on, in these roles and states.
fn cluster(nodes: &[(NodeRole, State)]) -> View {
    let old = |seconds| BlacklistedCertificate {
        expiry: Some(Timestamp { seconds: NOW.seconds - seconds, nanos: 0 }),
    };
    let week = 7 * 24 * 60 * 60;
    let cluster = wire::Cluster {
        id: "c1".to_owned(),
        spec: Some(wire::ClusterSpec { annotations: Some(named("default")), ..Default::default() }),
        blacklisted_certificates: [
            ("forgotten".to_owned(), old(week + 1)),
            ("remembered".to_owned(), old(week)),
            ("endless".to_owned(), BlacklistedCertificate::default()),
        ]
        .into(),
        ..wire::Cluster::default()
    };
    write(&View::default(), |transaction| {
        transaction.create(Cluster::from(cluster))?;
        for (number, (role, state)) in (1..).zip(nodes) {
            transaction.create(Node::from(wire::Node {
                id: format!("n{number}"),
                spec: Some(spec(*role)),
                role: (*role).into(),
                status: Some(NodeStatus { state: (*state).into(), ..NodeStatus::default() }),
                ..wire::Node::default()
            }))?;
        }
        Ok::<_, store::Error>(())
    })
    .unwrap()
}

/// The raft status of n1, n2 and so on: n1 is the leader, and each node is reachable or not.
fn managers(reachable: &[bool]) -> ManagerStatuses {
    let status = |(number, reachable): (usize, &bool)| {
        let reachability = match reachable {
            true => Reachability::Reachable,
            false => Reachability::Unreachable,
        };
        let status = ManagerStatus {
            leader: number == 0,
            reachability: reachability.into(),
            ..ManagerStatus::default()
        };
        (format!("n{}", number + 1).into(), status)
    };
    reachable.iter().enumerate().map(status).collect()
}

fn update(
    view: &View,
    id: &str,
    version: u64,
    role: NodeRole,
    known: &ManagerStatuses,
) -> Result<View, Error> {
    write(view, |transaction| node::update(transaction, id, version, spec(role), known))
}

fn remove(view: &View, id: &str, force: bool, known: &ManagerStatuses) -> Result<View, Error> {
    write(view, |transaction| node::remove(transaction, id, force, known, NOW))
}

#[track_caller]
fn check(outcome: Result<View, Error>, expected: &str) {
    assert_eq!(outcome.map_or_else(|error| refusal(&error), |_| "done".to_owned()), expected);
}

use NodeRole::{Manager, Worker};
use State::{Disconnected, Down, Ready, Unknown};

#[test]
fn nodes_are_found_and_updated_by_id_and_version() {
    let view = cluster(&[(Worker, Ready)]);
    let none = ManagerStatuses::new();
    check(node::get(&view, "").map(|_| view.clone()), "IA: invalid argument");
    check(node::get(&view, "n9").map(|_| view.clone()), "NF: node n9 not found");
    check(update(&view, "n9", 1, Worker, &none), "NF: node n9 not found");
    check(update(&view, "n1", 9, Worker, &none), "UK: update out of sequence");
    let view = update(&view, "n1", 1, Manager, &none).unwrap();
    let stored = node::get(&view, "n1").unwrap();
    assert_eq!(stored.spec.desired_role(), Manager);
    assert_eq!(stored.role, i32::from(Worker), "a role changes when its certificate does");
}

#[test]
fn demotion_cannot_cost_the_last_manager_or_the_quorum() {
    let three = cluster(&[(Manager, Ready), (Manager, Ready), (Manager, Ready)]);
    let last = "FP: attempting to demote the last manager of the swarm";
    check(update(&cluster(&[(Manager, Ready)]), "n1", 1, Worker, &managers(&[true])), last);
    // n3 is a learner, or was never a member.
    check(update(&three, "n3", 1, Worker, &managers(&[true, true])), "done");
    check(update(&three, "n3", 1, Worker, &managers(&[true, false])), "done");
    check(update(&three, "n3", 1, Worker, &managers(&[true, true, true])), "done");
    check(update(&three, "n3", 1, Worker, &managers(&[true, true, false])), "done");
    check(
        update(&three, "n2", 1, Worker, &managers(&[true, true, false])),
        "FP: can't remove member from the raft: this would result in a loss of quorum",
    );
}

#[test]
fn last_node_that_should_be_a_manager_cannot_be_demoted() {
    let last = "FP: attempting to demote the last manager of the swarm";
    let known = managers(&[true, true, true]);
    let three = cluster(&[(Manager, Ready), (Manager, Ready), (Manager, Ready)]);
    // Roles change later: all three nodes are still managers.
    let two = update(&three, "n3", 1, Worker, &known).unwrap();
    let one = update(&two, "n2", 1, Worker, &known).unwrap();
    check(update(&one, "n1", 1, Worker, &known), last);
    let back = update(&one, "n3", 2, Manager, &known).unwrap();
    check(update(&back, "n1", 1, Worker, &known), "done");
    // A node without a vote may never join the raft group, even if it should be a manager.
    check(update(&two, "n1", 1, Worker, &managers(&[true])), last);
}

/// Members ignore a removed node, but raft counts its vote until it has left the group.
#[test]
fn a_demoted_manager_whose_vote_is_needed_is_not_removed() {
    let refused = "FP: the raft group needs the vote of node n1 until it has left, and a majority of the \
                   other managers for that: try again in a few seconds";
    let (stays, leaves) = ((Manager, Ready), (Worker, Ready));
    let rows: [(&[_], &[bool], &str); 4] = [
        (&[leaves, stays], &[true, true], refused),
        (&[leaves, stays, stays], &[true, true, true], "done"),
        (&[leaves, stays, stays], &[true, true, false], refused),
        // n3 is being demoted as well, and may leave the group first.
        (&[leaves, stays, leaves], &[true, true, true], refused),
    ];
    for (nodes, reachable, expected) in rows {
        check(remove(&cluster(nodes), "n1", true, &managers(reachable)), expected);
    }
    // n2 has left the group.
    check(remove(&cluster(&[stays, leaves]), "n2", true, &managers(&[true])), "done");
}

#[test]
fn reachable_learner_counts_when_its_node_is_removed() {
    let member =
        |raft_id| GroupMember { raft_id, node_id: format!("n{raft_id}"), address: String::new() };
    let status = raft::Status {
        raft_id: 1,
        term: 1,
        leader: Some(1),
        committed: 1,
        applied: 1,
        last: 1,
        voters: vec![1],
        learners: vec![2, 3],
        membership_index: 1,
        removed: Vec::new(),
        members: [1, 2, 3].map(member).into(),
        reachable: vec![2],
    };
    let ids = |managers: ManagerStatuses| {
        managers.into_keys().map(|id| id.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(ids(node::managers(&status)), ["n1"]);
    assert_eq!(ids(node::managers_with(&status, "n2")), ["n1", "n2"]);
    assert_eq!(ids(node::managers_with(&status, "n3")), ["n1"], "it cannot be promoted");
}

#[test]
fn raft_members_and_ready_nodes_cannot_be_removed() {
    let view = cluster(&[(Manager, Ready), (Worker, Ready), (Manager, Down)]);
    let known = managers(&[true]);
    check(remove(&view, "", false, &known), "IA: invalid argument");
    check(remove(&view, "n9", false, &known), "NF: node n9 not found");
    let member = "FP: node n1 is a cluster manager and is a member of the raft cluster. It must \
                  be demoted to worker before removal";
    check(remove(&view, "n1", true, &known), member);
    check(remove(&view, "n2", false, &known), "FP: node n2 is not down and can't be removed");
    check(remove(&view, "n2", true, &known), "done");
    check(remove(&view, "n3", false, &known), "done");
    for state in [Unknown, Down, Disconnected] {
        check(remove(&cluster(&[(Worker, state)]), "n1", false, &ManagerStatuses::new()), "done");
    }
}

#[test]
fn certificate_of_a_removed_node_is_blocked() {
    let view = remove(&cluster(&[(Worker, Down)]), "n1", false, &ManagerStatuses::new()).unwrap();
    assert_eq!(view.nodes().count(), 0);
    let kept_out = &view.default_cluster().unwrap().rest.blacklisted_certificates;
    let ninety_days = 90 * 24 * 60 * 60;
    let expiry = Timestamp { seconds: NOW.seconds + ninety_days, ..NOW };
    assert_eq!(kept_out["n1"].expiry, Some(expiry), "no certificate of its lasts longer");
    let ids: Vec<_> = kept_out.keys().map(String::as_str).collect();
    assert_eq!(ids, ["endless", "n1", "remembered"]);
}

/// Without a limit, the list would outgrow a log entry.
#[test]
fn oldest_removed_nodes_are_dropped_beyond_the_limit() {
    let view = cluster(&[(Worker, Down), (Worker, Down)]);
    let listed = |number: usize| {
        let seconds = NOW.seconds + i64::try_from(number).expect("a small number");
        let expiry = Some(Timestamp { seconds, nanos: 0 });
        (format!("listed-{number:05}"), BlacklistedCertificate { expiry })
    };
    let view = write(&view, |transaction| {
        let mut cluster = Cluster::clone(transaction.default_cluster().expect("there is one"));
        let rest = Arc::make_mut(&mut cluster.rest);
        rest.blacklisted_certificates = (0..40_000).map(listed).collect();
        transaction.update(cluster)
    });
    let one = remove(&view.unwrap(), "n1", false, &ManagerStatuses::new()).unwrap();
    let two = remove(&one, "n2", false, &ManagerStatuses::new()).unwrap();
    let removed = &two.default_cluster().unwrap().rest.blacklisted_certificates;
    assert_eq!(removed.len(), node::REMOVED_NODES_MAX);
    assert!(["n1", "n2", "listed-39999"].iter().all(|id| removed.contains_key(*id)));
    assert!(!removed.contains_key("listed-00000"));
}

#[test]
fn a_node_with_more_tasks_than_one_transaction_takes_can_be_removed() {
    let container = ContainerSpec { dir: "x".repeat(9 << 10), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let spec = Arc::new(TaskSpec { runtime, ..Default::default() });
    let view = write(&cluster(&[(Worker, Down)]), |transaction| {
        (0..2 * CHANGES_PER_TRANSACTION).try_for_each(|number| {
            let id = TaskId::from(number.to_string().as_str());
            let (node_id, spec) = ("n1".into(), spec.clone());
            transaction.create(Task { id, node_id, spec, ..Task::default() })
        })
    });
    let mut transaction = Transaction::begin(&view.unwrap());
    node::remove(&mut transaction, "n1", false, &ManagerStatuses::new(), NOW).unwrap();
    assert_eq!(transaction.len(), 2, "the cluster and the node");
}

#[test]
fn responses_contain_the_raft_status() {
    let view = cluster(&[(Manager, Ready), (Worker, Ready)]);
    let known = managers(&[true]);
    let shown = |id: &str| node::to_response(node::get(&view, id).unwrap(), &known).manager_status;
    assert!(shown("n1").is_some_and(|status| status.leader));
    assert_eq!(shown("n2"), None);
}

#[test]
fn tasks_are_found_and_removed_by_id() {
    let create = |transaction: &mut Transaction| {
        transaction.create(Task { id: "t1".into(), ..Task::default() })
    };
    let view = write(&View::default(), create).unwrap();
    check(task::get(&view, "").map(|_| view.clone()), "IA: invalid argument");
    check(task::get(&view, "t9").map(|_| view.clone()), "NF: task t9 not found");
    check(write(&view, |transaction| task::remove(transaction, "t9")), "NF: task t9 not found");
    let view = write(&view, |transaction| task::remove(transaction, "t1")).unwrap();
    assert_eq!(view.tasks().count(), 0);
}
