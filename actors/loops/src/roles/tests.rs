//! The decisions as tables, and the role manager with a simulated raft group.

use std::{cell::RefCell, rc::Rc, sync::Arc};

use actix::ResponseFuture;
use actors_runtime::supervision::{ActorRegistry, RestartBudget, Tree};
use actors_state::{
    raft::{GetStatus, GroupMember, RemoveMember, Status},
    store::{TRANSACTION_BYTES_MAX, Transaction, View, testing},
};
use protocol::{
    objects::{Kind, Node},
    wire::{self, NodeRole, NodeSpec},
};
use tokio::{
    task::LocalSet,
    time::{Instant, sleep},
};

use super::{
    logic::{
        MemberNodes, RoleAction, affected_nodes, all_mismatched, apply, members_to_remove, next,
    },
    *,
};

const SECOND: Duration = Duration::from_secs(1);

fn role(letter: Option<char>) -> NodeRole {
    match letter {
        Some('m') => NodeRole::Manager,
        _ => NodeRole::Worker,
    }
}

/// A node from a word such as `a:wm`: its ID, its current role and its desired role.
fn node(word: &str) -> Node {
    let (id, roles) = word.split_once(':').expect("id and roles");
    let mut roles = roles.chars();
    let has = role(roles.next()).into();
    let desired_role = role(roles.next()).into();
    let spec = Some(NodeSpec { desired_role, ..NodeSpec::default() });
    wire::Node { id: id.to_owned(), role: has, spec, ..wire::Node::default() }.into()
}

fn view(words: &str) -> View {
    let mut transaction = Transaction::begin(&View::default());
    words.split_whitespace().for_each(|word| transaction.create(node(word)).unwrap());
    transaction.seal(1, Default::default()).view
}

/// Formats all nodes in the syntax that [`node`] parses.
fn words(view: &View) -> String {
    let letter = |role: NodeRole| if role == NodeRole::Manager { 'm' } else { 'w' };
    let word = |node: &Node| {
        let (has, desired) = (NodeRole::try_from(node.role).unwrap(), node.spec.desired_role());
        format!("{}:{}{}", node.id, letter(has), letter(desired))
    };
    view.nodes().map(|node| word(node)).collect::<Vec<_>>().join(" ")
}

/// The members from words such as `1:a`. The first one is the leader.
fn members(words: &str) -> MemberNodes {
    let member = |word: &str| {
        let (raft_id, node) = word.split_once(':').expect("raft id and node");
        (raft_id.parse().expect("a number"), NodeId::from(node))
    };
    let nodes: Vec<(u64, NodeId)> = words.split_whitespace().map(member).collect();
    let own = nodes.first().map_or(0, |(raft_id, _)| *raft_id);
    MemberNodes { own, nodes: nodes.into_iter().collect() }
}

/// Runs one pass over all nodes.
#[track_caller]
fn check(before: &str, group: Option<&str>, after: &str, waiting: &str, left: &[u64]) {
    let before = view(before);
    let group = group.map(members);
    let mut tx = Transaction::begin(&before);
    let found = apply(&mut tx, all_mismatched(&before), group.as_ref()).unwrap();
    let view = tx.seal(2, Default::default()).view;
    assert_eq!(words(&view), after);
    let waits: Vec<_> = found.waiting.iter().map(|id| id.as_str()).collect();
    assert_eq!((waits.join(" ").as_str(), &found.leaving[..]), (waiting, left));
}

#[test]
fn worker_is_promoted_at_once() {
    check("a:mm b:wm", Some("1:a"), "a:mm b:mm", "", &[]);
    check("a:mm b:wm", None, "a:mm b:mm", "", &[]);
    check("a:mm b:ww", Some("1:a"), "a:mm b:ww", "", &[]);
}

#[test]
fn manager_leaves_the_group_before_it_becomes_a_worker() {
    check("a:mm b:mw", Some("1:a 2:b"), "a:mm b:mw", "b", &[2]);
    check("a:mm b:mw", Some("1:a"), "a:mm b:ww", "", &[]);
    // The members are unknown.
    check("a:mm b:mw", None, "a:mm b:mw", "b", &[]);
}

#[test]
fn the_leader_leaves_after_all_others() {
    check("a:mw b:mw c:mw", Some("2:b 1:a 3:c"), "a:mw b:mw c:mw", "a b c", &[1, 3, 2]);
}

#[test]
fn members_whose_node_is_no_manager_are_removed() {
    // The node was deleted, or it rejoined before it became a worker.
    check("a:mm", Some("1:a 2:b"), "a:mm", "", &[2]);
    check("a:mm b:ww", Some("1:a 2:b"), "a:mm b:ww", "", &[2]);
    // The node is being promoted.
    check("a:mm b:wm", Some("1:a 2:b"), "a:mm b:mm", "", &[]);
}

#[test]
fn members_of_deleted_nodes_are_removed_first() {
    check("a:mm b:mw", Some("1:a 2:b 3:c"), "a:mm b:mw", "b", &[3]);
    check("b:mm c:mw", Some("1:a 2:b 3:c 4:d"), "b:mm c:mw", "c", &[4, 1]);
}

#[test]
fn managers_that_are_not_members_stay_unchanged() {
    check("a:mm b:mm c:mm", Some("1:a"), "a:mm b:mm c:mm", "", &[]);
}

#[test]
fn pass_decides_on_the_speculative_state() {
    // In the meantime, b was promoted again and c was deleted.
    let before = view("a:mm b:mm");
    let mut tx = Transaction::begin(&before);
    let due = ["b".into(), "c".into()].into();
    let found = apply(&mut tx, due, Some(&members("1:a 2:b"))).unwrap();
    assert!(tx.is_empty());
    assert!(found.waiting.is_empty() && found.leaving.is_empty());
}

#[test]
fn unknown_role_counts_as_worker() {
    let odd = Node { role: 7, ..node("a:ww") };
    assert_eq!(next(&odd, None), RoleAction::Keep);
    assert_eq!(members_to_remove(&view("a:mm"), &members("1:a")), [0; 0]);
}

#[test]
fn only_mismatched_and_deleted_nodes_are_affected() {
    let before = view("a:mm b:ww c:mm");
    let concerned = |write: &dyn Fn(&mut Transaction)| {
        let mut transaction = Transaction::begin(&before);
        write(&mut transaction);
        let touched = affected_nodes(&transaction.seal(2, Default::default()).changes);
        touched.iter().map(|id| id.to_string()).collect::<Vec<_>>()
    };
    let set = |word: &'static str| {
        move |tx: &mut Transaction| {
            let meta = tx.node(&node(word).id).unwrap().meta;
            tx.update(Node { meta, ..node(word) }).unwrap();
        }
    };
    assert_eq!(concerned(&set("b:ww")), [""; 0]);
    assert_eq!(concerned(&set("b:wm")), ["b"]);
    assert_eq!(concerned(&set("c:mw")), ["c"]);
    assert_eq!(concerned(&|tx| tx.remove(Kind::Node, &"c".into()).unwrap()), ["c"]);
}

/// A simulated raft group. It grants every removal unless a test configures otherwise.
#[derive(Clone, Default)]
struct Group(Rc<RefCell<GroupState>>);

#[derive(Default)]
struct GroupState {
    members: MemberNodes,
    refuses: BTreeMap<u64, MembershipError>,
    answers_after: Duration,
    is_silent: bool,
    /// Joins right after the members have been read.
    joins_late: Option<(u64, NodeId)>,
    asked: Vec<u64>,
}

impl Actor for Group {
    type Context = Context<Self>;
}

supervised!(Group, mailbox = 16);

impl Handler<GetStatus> for Group {
    type Result = Option<Status>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        let state = &mut *self.0.borrow_mut();
        if state.is_silent {
            return None;
        }
        let joins = state.joins_late.take();
        let (raft_id, nodes) = (state.members.own, &state.members.nodes);
        let member = |(raft_id, node): (&u64, &NodeId)| GroupMember {
            raft_id: *raft_id,
            node_id: node.to_string(),
            address: String::new(),
        };
        let status = Status {
            raft_id,
            term: 2,
            leader: Some(raft_id),
            committed: 1,
            applied: 1,
            last: 1,
            voters: nodes.keys().copied().collect(),
            learners: Vec::new(),
            membership_index: 1,
            removed: Vec::new(),
            members: nodes.iter().map(member).collect(),
            reachable: Vec::new(),
        };
        state.members.nodes.extend(joins);
        Some(status)
    }
}

impl Handler<RemoveMember> for Group {
    type Result = ResponseFuture<Result<MemberRemoval, MembershipError>>;

    fn handle(
        &mut self,
        RemoveMember { raft_id }: RemoveMember,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let group = self.clone();
        Box::pin(async move {
            let answers_after = group.0.borrow().answers_after;
            sleep(answers_after).await;
            let state = &mut *group.0.borrow_mut();
            state.asked.push(raft_id);
            if let Some(error) = state.refuses.get(&raft_id) {
                return Err(*error);
            }
            if raft_id == state.members.own {
                return Ok(MemberRemoval::LeadershipTransferred { to: 9 });
            }
            let known = state.members.nodes.remove(&raft_id);
            known.map(|_| MemberRemoval::Removed).ok_or(MembershipError::UnknownMember)
        })
    }
}

struct Rig {
    store: Store,
    group: Group,
}

/// Runs a test with a store, a raft group and a role manager that has just started.
fn run(nodes: &str, group: &str, test: impl AsyncFnOnce(&Rig)) {
    run_over(view(nodes), group, test);
}

fn run_over(nodes: View, group: &str, test: impl AsyncFnOnce(&Rig)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start(&tree, nodes);
        testing::wait_for_leader(&store).await;
        let rig = Rig { store: store.clone(), group: Group::default() };
        rig.group.0.borrow_mut().members = members(group);
        let of_tree = rig.group.clone();
        let peer = tree.child("group", move |_| of_tree.clone());
        let raft = RaftClient::default();
        raft.bind(peer.recipient(), peer.recipient());
        tree.child_with_address("roles", move |_, own| {
            RoleManager::new(store.clone(), raft.clone(), own)
        });
        test(&rig).await;
        tree.stop().await;
    });
}

impl Rig {
    fn raft(&self) -> std::cell::RefMut<'_, GroupState> {
        self.group.0.borrow_mut()
    }

    fn words(&self) -> String {
        words(&self.store.view())
    }

    async fn write(&self, write: impl FnOnce(&mut Transaction) + Send + 'static) {
        let written = self.store.transact(|tx| {
            write(tx);
            Ok::<_, ()>(())
        });
        written.await.expect("written");
    }

    /// Sets the desired role of a node, from a word that [`node`] parses.
    async fn want(&self, word: &'static str) {
        self.write(move |tx| {
            let wanted = node(word);
            let stored = tx.node(&wanted.id).expect("there").as_ref().clone();
            tx.update(Node { spec: wanted.spec, ..stored }).expect("updated");
        })
        .await;
    }

    /// Waits until the nodes are as expected, and returns the elapsed time.
    async fn until(&self, expected: &str) -> Duration {
        let began = Instant::now();
        while self.words() != expected {
            assert!(began.elapsed() < 60 * SECOND, "{} is not {expected}", self.words());
            sleep(SECOND / 100).await;
        }
        began.elapsed()
    }
}

#[test]
fn promotion_and_demotion_are_immediate() {
    run("a:mm b:ww c:mm", "1:a 3:c", async |rig| {
        sleep(SECOND).await;
        rig.want("b:wm").await;
        assert!(rig.until("a:mm b:mm c:mm").await < SECOND / 10);
        rig.want("c:mw").await;
        assert!(rig.until("a:mm b:mm c:ww").await < SECOND / 10);
        assert_eq!(rig.raft().asked, [3]);
    });
}

#[test]
fn new_leader_completes_pending_role_changes() {
    run("a:mm b:wm c:mw", "1:a 3:c 4:gone", async |rig| {
        assert!(rig.until("a:mm b:mm c:ww").await < SECOND / 10);
        sleep(SECOND).await;
        let group = rig.raft();
        assert_eq!((&group.asked[..], group.members.nodes.len()), (&[4, 3][..], 1));
    });
}

#[test]
fn removal_that_would_cost_the_quorum_is_retried() {
    run("a:mm b:mm c:mm", "1:a 2:b 3:c", async |rig| {
        rig.raft().refuses.insert(3, MembershipError::QuorumLoss);
        sleep(SECOND).await;
        rig.want("c:mw").await;
        sleep(12 * SECOND).await;
        assert_eq!((rig.words().as_str(), rig.raft().asked.len()), ("a:mm b:mm c:mw", 3));
        // Other nodes are still promoted and demoted.
        rig.want("b:mw").await;
        assert!(rig.until("a:mm b:ww c:mw").await < 6 * SECOND);
        rig.raft().refuses.clear();
        assert!(rig.until("a:mm b:ww c:ww").await < 6 * SECOND);
    });
}

#[test]
fn slow_removal_does_not_delay_promotions() {
    run("a:mm b:ww c:mw", "1:a 3:c", async |rig| {
        rig.raft().answers_after = 8 * SECOND;
        sleep(SECOND).await;
        rig.want("b:wm").await;
        assert!(rig.until("a:mm b:mm c:mw").await < SECOND / 10, "while raft is asked");
        // The member is removed, although the call timed out.
        assert!(rig.until("a:mm b:mm c:ww").await < 12 * SECOND);
    });
}

#[test]
fn a_removed_node_leaves_the_group() {
    run("a:mm b:mm", "1:a 2:b", async |rig| {
        sleep(SECOND).await;
        rig.write(|tx| tx.remove(Kind::Node, &"b".into()).expect("removed")).await;
        sleep(SECOND / 10).await;
        assert_eq!(rig.raft().asked, [2]);
        sleep(20 * SECOND).await;
        assert_eq!(rig.raft().asked, [2], "once is enough");
    });
}

#[test]
fn node_that_joins_during_its_demotion_is_removed_at_once() {
    run("a:mm b:mw", "1:a 2:b", async |rig| {
        sleep(SECOND / 10).await;
        assert_eq!((rig.words().as_str(), rig.raft().asked.clone()), ("a:mm b:ww", vec![2]));
    });
    run("a:mm b:mw", "1:a", async |rig| {
        rig.raft().joins_late = Some((5, "b".into()));
        sleep(SECOND / 10).await;
        assert_eq!((rig.words().as_str(), rig.raft().asked.clone()), ("a:mm b:ww", vec![5]));
    });
}

#[test]
fn only_node_with_desired_role_manager_may_join() {
    let view = view("a:mm b:wm c:mw d:ww");
    let may_join = |node: &str| may_join(&view, &node.into());
    assert_eq!(["a", "b", "c", "d", "gone"].map(may_join), [true, true, false, false, false]);
}

#[test]
fn demoted_leader_stays_a_manager_until_another_leader_removes_it() {
    run("a:mw b:mm", "1:a 2:b", async |rig| {
        sleep(SECOND).await;
        assert_eq!((rig.words().as_str(), rig.raft().asked.clone()), ("a:mw b:mm", vec![1]));
    });
    run("a:mw b:mm", "2:b 1:a", async |rig| {
        assert!(rig.until("a:ww b:mm").await < SECOND / 10);
    });
}

#[test]
fn managers_are_not_demoted_while_raft_does_not_respond() {
    run("a:mm b:wm c:mw", "1:a 3:c", async |rig| {
        rig.raft().is_silent = true;
        assert!(rig.until("a:mm b:mm c:mw").await < SECOND / 10);
        sleep(20 * SECOND).await;
        assert_eq!((rig.words().as_str(), rig.raft().asked.len()), ("a:mm b:mm c:mw", 0));
        rig.raft().is_silent = false;
        assert!(rig.until("a:mm b:mm c:ww").await < 6 * SECOND);
    });
}

#[test]
fn worker_that_joins_after_its_demotion_is_removed_by_the_next_poll() {
    run("a:mm c:mw", "1:a", async |rig| {
        assert!(rig.until("a:mm c:ww").await < SECOND / 10);
        // One poll finds no pending work before the node joins.
        sleep(6 * SECOND).await;
        rig.raft().members.nodes.insert(3, "c".into());
        sleep(5 * SECOND).await;
        assert_eq!(rig.raft().asked, [3]);
    });
}

#[test]
fn nodes_too_large_for_one_transaction_are_promoted_in_several() {
    let names: Vec<_> =
        (100..100 + NODES_PER_TRANSACTION_MAX).map(|number| format!("n{number}")).collect();
    let all = |roles: &str| {
        names.iter().map(|name| format!("{name}:{roles}")).collect::<Vec<_>>().join(" ")
    };
    let hostname = "x".repeat(TRANSACTION_BYTES_MAX / 10);
    let description = Arc::new(wire::NodeDescription { hostname, ..Default::default() });
    let mut large = Transaction::begin(&View::default());
    for word in all("wm").split_whitespace() {
        large.create(Node { description: Some(description.clone()), ..node(word) }).unwrap();
    }
    run_over(large.seal(1, Default::default()).view, "1:a", async |rig| {
        assert!(rig.until(&all("mm")).await < SECOND);
    });
}

#[test]
fn many_nodes_are_promoted_a_few_at_a_time() {
    let names: Vec<_> =
        (100..100 + 3 * NODES_PER_TRANSACTION_MAX).map(|number| format!("n{number}")).collect();
    let all = |roles: &str| {
        names.iter().map(|name| format!("{name}:{roles}")).collect::<Vec<_>>().join(" ")
    };
    run(&all("wm"), "1:a", async |rig| {
        assert!(rig.until(&all("mm")).await < SECOND / 2);
        assert!(rig.store.view().index() > 3, "in several transactions");
    });
}
