//! The example of `docs/internals/design/reconciler.md`: a complete control loop.

use std::collections::BTreeSet;

use protocol::{
    id::{Id, TaskId},
    objects::{Kind, TaskState},
};

use crate::{
    reconciler::{KeyPage, ReconcileContext, ReconcileFn, Reconciler, WorkQueue, task_keys},
    store::{CHANGES_PER_TRANSACTION, Changes, View},
};

struct EndedTaskRemover;

impl Reconciler for EndedTaskRemover {
    type Key = TaskId;

    const NAME: &'static str = "ended-tasks";

    fn on_changes(&mut self, _: &View, changes: &Changes, queue: &mut WorkQueue<TaskId>) {
        queue.enqueue(changes.tasks.keys().cloned());
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<TaskId> {
        task_keys(view, after, count, |task| [task.id.clone()])
    }

    fn is_needed(&self, view: &View, id: &TaskId) -> bool {
        view.task(id).is_some_and(|task| task.status.state > TaskState::RUNNING)
    }

    fn reconcile(
        &mut self,
        ids: BTreeSet<TaskId>,
        _: ReconcileContext<'_, TaskId>,
    ) -> ReconcileFn<TaskId> {
        Box::new(move |tx| {
            let first = ids.iter().take(CHANGES_PER_TRANSACTION);
            let existing: Vec<_> = first.filter(|id| tx.task(id).is_some()).collect();
            existing.into_iter().try_for_each(|id| tx.remove(Kind::Task, id.as_id()))?;
            Ok(ids.into_iter().skip(CHANGES_PER_TRANSACTION).collect())
        })
    }
}

mod tests {
    use std::time::Duration;

    use actors_runtime::environment::testing::environment;
    use protocol::objects::{Task, TaskStatus};
    use tokio::time::sleep;

    use super::*;
    use crate::{
        reconciler::{ControlLoop, tests::run},
        store::{Transaction, testing},
    };

    const SECOND: Duration = Duration::from_secs(1);

    fn task(number: usize, state: TaskState) -> Task {
        let status = TaskStatus { state, ..TaskStatus::default() };
        Task { id: format!("t{number}").into(), status, ..Task::default() }
    }

    #[test]
    fn ended_tasks_are_deleted() {
        let mut transaction = Transaction::begin(&View::default());
        transaction.create(task(0, TaskState::RUNNING)).unwrap();
        for number in 1..=CHANGES_PER_TRANSACTION + 1 {
            transaction.create(task(number, TaskState::FAILED)).unwrap();
        }
        let view = transaction.seal(1, Default::default()).view;
        run(async |tree| {
            let store = testing::start(tree, view);
            ControlLoop::start(tree, &store, &environment(), |_| EndedTaskRemover);
            sleep(SECOND).await;
            let tasks: Vec<_> = store.view().tasks().map(|task| task.id.clone()).collect();
            assert_eq!(tasks, [TaskId::from("t0")], "after the resync");
            let ends = store.transact(|tx| {
                let meta = tx.task(&"t0".into()).expect("it runs").meta;
                tx.update(Task { meta, ..task(0, TaskState::COMPLETE) })
            });
            ends.await.expect("written");
            sleep(SECOND).await;
            assert_eq!(store.view().count(Kind::Task), 0, "after the change");
        });
    }

    #[test]
    fn design_page_shows_this_control_loop() {
        let page = include_str!("../../../../../docs/internals/design/reconciler.md");
        let example = page.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next());
        let example = example.expect("the page has an example");
        let source = include_str!("example.rs").split("\nmod tests {").next();
        assert!(source.is_some_and(|source| source.ends_with(example)), "it differs:\n{example}");
        assert!(example.lines().count() <= 40, "it is short enough to copy");
    }
}
