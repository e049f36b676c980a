//! Keeps dead, unhealthy and unreachable containers out of the HTTP routes of this node, without a leader.

use protocol::swarm::HttpTable;
use tokio::sync::watch;

/// Copies each `received` table to `served`, without the tasks that are withdrawn at the time.
pub async fn exclude_withdrawn_tasks(
    mut withdrawn: watch::Receiver<Vec<String>>,
    received: watch::Sender<Option<HttpTable>>,
    served: watch::Sender<Option<HttpTable>>,
) {
    let mut tables = received.subscribe();
    loop {
        let mut table = tables.borrow_and_update().clone();
        let task_ids = withdrawn.borrow_and_update().clone();
        for service in table.iter_mut().flat_map(|table| table.services.values_mut()) {
            service.tasks.retain(|id, _| !task_ids.contains(id));
        }
        served.send_if_modified(|served| std::mem::replace(served, table) != *served);

        tokio::select! {
            biased;
            Ok(()) = withdrawn.changed() => {}
            _ = tables.changed() => {}
        }
    }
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
    fn task_stays_out_of_the_routes_until_its_withdrawal_ends() {
        let withdrawn = watch::Sender::new(vec!["dead".to_owned()]);
        let received = watch::Sender::new(None);
        let served = watch::Sender::new(None);
        let mut excluding =
            pin!(exclude_withdrawn_tasks(withdrawn.subscribe(), received.clone(), served.clone()));

        for _ in 0..2 {
            received.send_replace(Some(table_of(&["dead", "other"])));
            assert_eq!(excluding.as_mut().now_or_never(), None);
            assert_eq!(*served.borrow(), Some(table_of(&["other"])));
        }

        withdrawn.send_replace(Vec::new());
        assert_eq!(excluding.now_or_never(), None);
        assert_eq!(*served.borrow(), *received.borrow());
    }
}
