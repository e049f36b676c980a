//! Assignments and statuses wait only under load, and a node may reopen its assignments only at a limited rate. The
//! clock of these tests is virtual.

use futures_util::{StreamExt, future::join_all, stream};
use tokio::time::Instant;

use super::*;

const MILLISECOND: Duration = Duration::from_millis(1);

impl Rig {
    /// Opens the assignment stream of a node, and takes its first message.
    async fn assignments(
        &self,
        node: &str,
    ) -> (SessionId, mpsc::Receiver<wire::AssignmentsMessage>) {
        let opened = OpenSession { node: node.into(), addr: None, request: Default::default() };
        let mut messages = self.dispatcher.send(opened).await.unwrap().unwrap();
        let session = SessionId::from(messages.recv().await.unwrap().session_id);
        let opened = OpenAssignments { node: node.into(), session: session.clone() };
        let mut assignments = self.dispatcher.send(opened).await.unwrap().unwrap();
        assignments.recv().await.unwrap();
        (session, assignments)
    }

    async fn report_running(&self, session: &SessionId, task: &str) {
        let status = wire::TaskStatus { state: TaskState::RUNNING.number(), ..Default::default() };
        let report = UpdateTaskStatus {
            node: "n".into(),
            session: session.clone(),
            updates: vec![(task.into(), status)],
        };
        self.dispatcher.send(report).await.unwrap().unwrap();
    }

    fn all_run(&self) -> bool {
        self.store.view().tasks().all(|task| task.status.state == TaskState::RUNNING)
    }
}

#[test]
fn tasks_in_sequence_wait_for_no_batch() {
    run(two_nodes(), async |rig| {
        let (session, mut assignments) = rig.assignments("n").await;
        for id in ["a", "b", "c"] {
            rig.write(move |tx| tx.create(task(id, "n", TaskState::ASSIGNED)).unwrap()).await;
            let message = timeout(MILLISECOND, assignments.recv()).await.expect("at once");
            assert_eq!(ids(&message.unwrap()), [id]);
            rig.report_running(&session, id).await;
            sleep(5 * MILLISECOND).await;
            assert!(rig.all_run(), "{id}");
        }
    });
}

#[test]
fn frequent_statuses_share_transactions() {
    let tasks = (0..1000).map(|id| task(&id.to_string(), "n", TaskState::ASSIGNED).into());
    run(with(tasks.chain([node("n", State::Ready).into()])), async |rig| {
        let (session, _messages) = rig.register("").await;
        let before = rig.store.view().index();
        for id in 0..1000 {
            rig.report_running(&session, &id.to_string()).await;
            sleep(MILLISECOND).await;
        }
        sleep(110 * MILLISECOND).await;
        assert!(rig.all_run());
        let transactions = rig.store.view().index() - before;
        assert!(transactions < 25, "{transactions}");
    });
}

#[test]
fn nodes_of_a_busy_cluster_get_all_tasks_in_few_messages() {
    const ROUNDS: usize = 20;
    let nodes = Vec::from_iter((0..200).map(|number| format!("n{number}")));
    run(with(nodes.iter().map(|id| node(id, State::Ready).into())), async |rig| {
        let streams = join_all(nodes.iter().map(|id| rig.assignments(id))).await;
        let end = Instant::now() + SECOND / 2;
        let received = join_all(streams.into_iter().map(|(_, mut messages)| {
            let sizes =
                stream::poll_fn(move |cx| messages.poll_recv(cx)).map(|it| it.changes.len());
            sizes.take_until(tokio::time::sleep_until(end)).collect::<Vec<_>>()
        }));
        let assigned = async {
            for round in 0..ROUNDS {
                let tasks = Vec::from_iter(
                    nodes.iter().map(|id| task(&format!("{id}.{round}"), id, TaskState::ASSIGNED)),
                );
                rig.write(|tx| tasks.into_iter().for_each(|task| tx.create(task).unwrap())).await;
                sleep(5 * MILLISECOND).await;
            }
        };
        for sizes in tokio::join!(received, assigned).0 {
            assert!(sizes.len() <= 3 && sizes.iter().sum::<usize>() == ROUNDS, "{sizes:?}");
        }
    });
}

#[test]
fn node_that_keeps_reopening_its_assignments_is_refused_for_a_while() {
    run(two_nodes(), async |rig| {
        let (session, _messages) = rig.register("").await;
        let can_open = async || {
            let request = OpenAssignments { node: "n".into(), session: session.clone() };
            rig.dispatcher.send(request).await.unwrap().is_ok()
        };

        // The dispatcher allows 20 openings (`OPENINGS_MAX`) in 10 seconds (`WINDOW`).
        let allowed_per_window = 20;
        for attempt in 1..30 {
            assert_eq!(can_open().await, attempt <= allowed_per_window, "attempt {attempt}");
        }

        sleep(Duration::from_secs(10)).await;
        assert!(can_open().await, "a new window has begun");
    });
}
