//! Keeps the dead and unhealthy containers of this node out of its HTTP routes, without a leader.

use protocol::swarm::{HttpTable, NetworkReport};
use tokio::sync::watch;

/// Removes the tasks that `report` lists as withdrawn from `table`. It follows both, because a
/// leader sends such a task again until it has stored the task's end.
pub async fn exclude_withdrawn_tasks(
    mut report: watch::Receiver<NetworkReport>,
    table: watch::Sender<Option<HttpTable>>,
) {
    let mut table_changes = table.subscribe();
    loop {
        let withdrawn = report.borrow_and_update().withdrawn_tasks.clone();
        table.send_if_modified(|table| {
            table.as_mut().is_some_and(|table| remove_tasks(table, &withdrawn))
        });

        tokio::select! {
            biased;
            Ok(()) = report.changed() => {}
            _ = table_changes.changed() => {}
        }
    }
}

/// Returns whether the table had any of the tasks.
fn remove_tasks(table: &mut HttpTable, task_ids: &[String]) -> bool {
    let mut is_changed = false;
    for task_id in task_ids {
        for service in table.services.values_mut() {
            is_changed |= service.tasks.remove(task_id).is_some();
        }
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use protocol::swarm::{HttpService, HttpTask};

    use super::*;

    fn table_of(task_ids: &[&str]) -> HttpTable {
        let tasks = task_ids.iter().map(|id| ((*id).to_owned(), HttpTask::default())).collect();
        let service = HttpService { tasks, ..Default::default() };
        HttpTable { services: [("web".to_owned(), service)].into(), ..Default::default() }
    }

    #[test]
    fn withdrawn_task_stays_out_of_the_routes_although_the_leader_repeats_it() {
        let withdrawn_tasks = vec!["dead".to_owned()];
        let report = watch::Sender::new(NetworkReport { withdrawn_tasks, ..Default::default() });
        let table = watch::Sender::new(None);
        let mut excluding = pin!(exclude_withdrawn_tasks(report.subscribe(), table.clone()));

        for _ in 0..2 {
            table.send_replace(Some(table_of(&["dead", "other"])));
            assert_eq!(excluding.as_mut().now_or_never(), None);
            assert_eq!(*table.borrow(), Some(table_of(&["other"])));
        }
    }
}
