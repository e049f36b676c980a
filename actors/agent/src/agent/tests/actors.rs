//! Agent, session, reporter and tasks together, on the paused clock.

use std::time::Duration;

use actors_runtime::supervision::Tree;
use protocol::{
    id::TaskId,
    wire::{self, TaskState, task_status::RuntimeStatus},
};
use tokio::{task::LocalSet, time::sleep};

use super::manager::{Node, task};
use crate::agent::{
    simulated::{MemoryDatabase, SimulatedExecutor},
    traits::{ExecutorError, SessionUpdate},
};

/// Runs a test on one thread with the paused clock, as the agent runs on its own thread.
pub(super) fn simulate(test: impl AsyncFnOnce()) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    LocalSet::new().block_on(&runtime, test());
}

fn a() -> TaskId {
    TaskId::from("a")
}

fn b() -> TaskId {
    TaskId::from("b")
}

/// A node with one assigned task.
fn with_a() -> Node {
    let node = Node::default();
    node.manager.assign(&[task(&a(), TaskState::Running)]);
    node
}

#[test]
fn a_task_runs_to_its_end_and_every_state_is_stored() {
    simulate(async || {
        let node = with_a();
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.machine.exit(&a(), 0);
        node.until_reported(&a(), TaskState::Complete).await;
        let status = node.manager.statuses(&a()).pop().expect("reported");
        assert_eq!((status.message.as_str(), status.err.as_str()), ("finished", ""));
        let stored = node.database.stored(&a()).expect("stored");
        assert_eq!(stored.status, Some(status));
        let all = ["resolve", "prepare", "start", "wait"];
        assert_eq!(node.machine.operations(&a()), all);
    });
}

#[test]
fn non_zero_exit_code_fails_the_task_and_is_reported() {
    simulate(async || {
        let node = with_a();
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.machine.exit(&a(), 3);
        node.until_reported(&a(), TaskState::Failed).await;
        let status = node.manager.statuses(&a()).pop().expect("reported");
        assert_eq!(status.err, "task: non-zero exit (3)");
        let Some(RuntimeStatus::Container(container)) = status.runtime_status else {
            panic!("no container status")
        };
        assert_eq!(container.exit_code, 3);
    });
}

#[test]
fn task_with_desired_state_shutdown_is_stopped() {
    simulate(async || {
        let node = with_a();
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.manager.assign(&[task(&a(), TaskState::Shutdown)]);
        node.until_reported(&a(), TaskState::Shutdown).await;
        assert!(node.machine.running().is_empty());
        assert!(!node.machine.overlapped(), "one operation at a time");
    });
}

#[test]
fn unassigned_task_is_removed_completely() {
    simulate(async || {
        let node = with_a();
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.manager.assign(&[]);
        node.until("removed", |node| node.machine.present().is_empty()).await;
        node.until("forgotten", |node| node.database.stored(&a()).is_none()).await;
        let left = |node: &Node| {
            node.registry.report().iter().all(|actor| !actor.path.starts_with("agent/task"))
        };
        node.until("its actor has ended", left).await;
    });
}

#[test]
fn restarted_daemon_continues_its_tasks_without_a_manager() {
    simulate(async || {
        let node = with_a();
        let killed = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        killed.abort();
        node.manager.leave();
        node.machine.exit(&a(), 4);
        let _tree = node.boot();
        let failed = |node: &Node| {
            let stored = node.database.stored(&a()).and_then(|stored| stored.status);
            stored.is_some_and(|status| status.state() == TaskState::Failed)
        };
        node.until("the exit is known", failed).await;
        assert_eq!(node.machine.starts(&a()), 1);
        node.manager.come_back();
        node.until_reported(&a(), TaskState::Failed).await;
    });
}

#[test]
fn interrupted_removal_is_finished_by_the_next_daemon() {
    simulate(async || {
        let node = with_a();
        let killed = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.machine.fail_operations(&a(), ExecutorError::Temporary("busy".to_owned()));
        node.manager.assign(&[]);
        let marked = |node: &Node| !node.database.stored(&a()).expect("kept").assigned;
        node.until("marked", marked).await;
        killed.abort();
        node.manager.leave();
        node.machine.allow(&a());
        let _tree = node.boot();
        node.until("removed", |node| node.machine.present().is_empty()).await;
        node.until("forgotten", |node| node.database.stored(&a()).is_none()).await;
    });
}

#[test]
fn statuses_are_reported_when_the_manager_returns() {
    simulate(async || {
        let node = with_a();
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.manager.leave();
        node.machine.exit(&a(), 0);
        sleep(Duration::from_secs(30)).await;
        assert_eq!(node.manager.reported(&a()).last(), Some(&TaskState::Running));
        node.manager.come_back();
        node.until_reported(&a(), TaskState::Complete).await;
        let last = node.manager.sessions().pop().expect("a session");
        assert_eq!(last.session_id, "s1", "the session is resumed");
    });
}

#[test]
fn session_updates_are_passed_on() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        let root = SessionUpdate::Root("root".into());
        assert_eq!(node.manager.heard(), [SessionUpdate::Managers(Vec::new()), root]);
    });
}

#[test]
fn heartbeats_keep_their_period() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        sleep(Duration::from_secs(26)).await;
        assert_eq!(node.manager.heartbeats(), 6);
    });
}

#[test]
fn heartbeat_period_has_a_minimum() {
    simulate(async || {
        for seconds in [0, -1] {
            let node = Node::default();
            node.manager.beat_every(seconds);
            let _tree = node.boot();
            node.until("registered", |node| node.manager.heartbeats() > 0).await;
            sleep(Duration::from_secs(1)).await;
            assert!(node.manager.heartbeats() <= 22, "{} in a second", node.manager.heartbeats());
        }
    });
}

#[test]
fn changed_description_reopens_the_session_within_twenty_seconds() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        let larger = wire::NodeDescription {
            hostname: "larger".to_owned(),
            ..wire::NodeDescription::default()
        };
        node.machine.describe_as(larger.clone());
        sleep(Duration::from_secs(21)).await;
        let sessions = node.manager.sessions();
        assert_eq!(sessions.len(), 2);
        let tls_info = Some(wire::NodeTlsInfo::default());
        let larger = wire::NodeDescription { tls_info, ..larger };
        assert_eq!((&sessions[1].description, &*sessions[1].session_id), (&Some(larger), "s1"));
    });
}

/// A root rotation continues once every node has reported the issuer of its certificate.
#[test]
fn changed_certificate_is_reported_at_once() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        let renewed = wire::NodeTlsInfo { cert_issuer_subject: "new".into(), ..Default::default() };
        node.tls_info.send_replace(renewed.clone());
        sleep(Duration::from_secs(1)).await;
        let reported: Vec<_> = node
            .manager
            .sessions()
            .into_iter()
            .map(|asked| asked.description.unwrap().tls_info)
            .collect();
        assert_eq!(reported, [Some(wire::NodeTlsInfo::default()), Some(renewed)]);
    });
}

/// The manager would close the connection when the previous certificate expires.
#[test]
fn replaced_certificate_reopens_the_session_within_twenty_seconds() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        node.manager.is_behind();
        sleep(Duration::from_secs(50)).await;
        let sessions = node.manager.sessions();
        let ids: Vec<_> = sessions.iter().map(|asked| asked.session_id.as_str()).collect();
        assert_eq!(ids, ["", "s1"]);
        assert_eq!(sessions[0].description, sessions[1].description);
    });
}

#[test]
fn exec_outlives_a_reopened_session_but_not_a_failed_one() {
    simulate(async || {
        let node = Node::default();
        node.manager.offer_execs();
        let _tree = node.boot();
        node.until("attached", |node| node.manager.open_execs() == 1).await;

        node.manager.is_behind();
        sleep(Duration::from_secs(50)).await;
        assert_eq!(node.manager.open_execs(), 2, "one of each session");

        node.manager.leave();
        node.until("ended", |node| node.manager.open_execs() == 0).await;
    });
}

#[test]
fn missing_description_is_requested_every_twenty_seconds() {
    simulate(async || {
        let node = Node::default();
        let _tree = node.boot();
        node.until("registered", |node| node.manager.heartbeats() > 0).await;
        node.machine.fail_describe();
        node.tls_info.send_replace(wire::NodeTlsInfo {
            cert_issuer_subject: "new".into(),
            ..Default::default()
        });
        sleep(Duration::from_secs(70)).await;
        let looks = node.machine.describe_count();
        assert!((4..=6).contains(&looks), "{looks} looks in seventy seconds");
        assert_eq!(node.manager.sessions().len(), 1);
    });
}

#[test]
fn task_whose_actor_keeps_failing_fails_and_others_keep_running() {
    simulate(async || {
        let node = Node::default();
        node.machine.panic_operations(&a());
        let both = [task(&a(), TaskState::Running), task(&b(), TaskState::Running)];
        node.manager.assign(&both);
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Failed).await;
        let status = node.manager.statuses(&a()).pop().expect("reported");
        assert!(status.err.contains("the task is cursed"), "{}", status.err);
        let tried = node.machine.operations(&a()).into_iter().filter(|step| *step == "prepare");
        assert_eq!(tried.count(), 4, "once, and three times more");
        node.until_reported(&b(), TaskState::Running).await;
    });
}

/// A node whose task runs and cannot be stopped. Its actor fails repeatedly, so managers have
/// received the state FAILED.
async fn with_lost_a() -> (Node, Tree) {
    let node = with_a();
    let tree = node.boot();
    node.until_reported(&a(), TaskState::Running).await;
    node.machine.panic_operations(&a());
    node.manager.assign(&[task(&a(), TaskState::Shutdown)]);
    node.until_reported(&a(), TaskState::Failed).await;
    assert_eq!(node.machine.running(), [a()]);
    (node, tree)
}

/// How often the agent has tried to stop or to remove the task.
fn tried(node: &Node) -> usize {
    let journal = node.machine.operations(&a()).into_iter();
    journal.filter(|step| matches!(*step, "shutdown" | "remove")).count()
}

#[test]
fn running_task_without_an_actor_is_stopped_with_retries() {
    simulate(async || {
        let (node, _tree) = with_lost_a().await;
        sleep(Duration::from_secs(120)).await;
        let before = tried(&node);
        sleep(Duration::from_secs(120)).await;
        assert!((8..=60).contains(&(tried(&node) - before)), "{before} and then {}", tried(&node));
        node.machine.restore_operations(&a());
        node.until("stopped", |node| node.machine.running().is_empty()).await;
        let status = node.manager.statuses(&a()).pop().expect("reported");
        assert_eq!(status.state(), TaskState::Failed);
        assert!(status.err.contains("the task is cursed"), "{}", status.err);
        let after = tried(&node);
        sleep(Duration::from_secs(120)).await;
        assert_eq!(tried(&node), after, "then it is left alone");
    });
}

#[test]
fn running_task_without_an_actor_is_stopped_by_the_next_daemon() {
    simulate(async || {
        let (node, tree) = with_lost_a().await;
        tree.abort();
        node.manager.leave();
        node.machine.restore_operations(&a());
        let _tree = node.boot();
        node.until("stopped", |node| node.machine.running().is_empty()).await;
        let stored = node.database.stored(&a()).and_then(|task| task.status).expect("kept");
        assert_eq!(stored.state(), TaskState::Failed);
    });
}

#[test]
fn unassigned_task_without_an_actor_is_removed_with_retries() {
    simulate(async || {
        let (node, _tree) = with_lost_a().await;
        node.manager.assign(&[]);
        sleep(Duration::from_secs(120)).await;
        assert!(!node.database.stored(&a()).expect("kept").assigned);
        node.machine.restore_operations(&a());
        node.until("removed", |node| node.machine.present().is_empty()).await;
        node.until("forgotten", |node| node.database.stored(&a()).is_none()).await;
    });
}

#[test]
fn failed_removal_is_finished_by_the_cleanup() {
    simulate(async || {
        let node = with_a();
        let _tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.machine.fail_operations(&a(), ExecutorError::Failed("never".to_owned()));
        node.manager.assign(&[]);
        node.until("forgotten", |node| node.database.stored(&a()).is_none()).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.machine.running(), [a()]);
        node.machine.allow(&a());
        node.until("removed", |node| node.machine.present().is_empty()).await;
    });
}

#[test]
fn cleanup_removes_a_task_while_other_removals_keep_failing() {
    simulate(async || {
        let node =
            Node { machine: SimulatedExecutor::slow(Duration::from_secs(5)), ..Node::default() };
        let ids: Vec<_> = (0..20).map(|number| TaskId::from(format!("t{number:02}"))).collect();
        let tasks: Vec<_> = ids.iter().map(|id| task(id, TaskState::Running)).collect();
        node.manager.assign(&tasks);
        let _tree = node.boot();
        node.until("all run", |node| node.machine.running().len() == ids.len()).await;
        for id in &ids {
            node.until_reported(id, TaskState::Running).await;
            node.machine.fail_operations(id, ExecutorError::Failed("never".to_owned()));
        }
        for gone in 1..ids.len() {
            // The changes come faster than a removal finishes.
            node.manager.assign(&tasks[gone..]);
            sleep(Duration::from_secs(3)).await;
            if gone == 8 {
                assert!(node.database.stored(&ids[0]).is_none(), "it was given up");
                node.machine.allow(&ids[0]);
            }
        }
        assert!(!node.machine.present().contains(&ids[0]));
        assert!(node.machine.present().contains(&ids[1]), "it cannot be removed");
    });
}

#[test]
fn temporary_error_is_reported_and_retried_every_second() {
    simulate(async || {
        let node = with_a();
        node.machine.fail_operations(&a(), ExecutorError::Temporary("not yet".to_owned()));
        let _tree = node.boot();
        let reported = |node: &Node| {
            node.manager.statuses(&a()).last().is_some_and(|status| status.err == "not yet")
        };
        node.until("reported", reported).await;
        sleep(Duration::from_secs(5)).await;
        let tried = node.machine.operations(&a()).into_iter().filter(|step| *step == "prepare");
        assert!((5..=6).contains(&tried.count()));
        node.machine.allow(&a());
        node.until_reported(&a(), TaskState::Running).await;
        assert_eq!(node.manager.statuses(&a()).pop().expect("reported").err, "");
    });
}

#[test]
fn lost_database_stops_no_assigned_task() {
    simulate(async || {
        let node = Node::default();
        node.manager.assign(&[task(&a(), TaskState::Running), task(&b(), TaskState::Running)]);
        let tree = node.boot();
        node.until_reported(&a(), TaskState::Running).await;
        node.until_reported(&b(), TaskState::Running).await;
        tree.abort();
        let node = Node { database: MemoryDatabase::default(), ..node };
        node.manager.leave();
        node.manager.assign(&[task(&a(), TaskState::Running)]);
        let _tree = node.boot();
        sleep(Duration::from_secs(60)).await;
        assert_eq!(node.machine.running(), [a(), b()], "no assignment set has arrived yet");
        // A removal that fails temporarily is retried.
        node.machine.fail_operations(&b(), ExecutorError::Temporary("not now".to_owned()));
        node.manager.come_back();
        let tried = |node: &Node| node.machine.operations(&b()).contains(&"remove");
        node.until("a removal that fails", tried).await;
        node.machine.allow(&b());
        node.until("only the assigned task is left", |node| node.machine.present() == [a()]).await;
        assert_eq!(node.machine.running(), [a()]);
        assert_eq!(node.machine.starts(&a()), 1, "it was adopted");
    });
}
