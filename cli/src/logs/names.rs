//! The text before each line: the task that has written it, and the node of the task.

use std::collections::BTreeMap;

use protocol::wire::{GetTaskRequest, LogContext, LogMessage};
use swarm_client::{Client, object::task::service_name, resolve::NodeNames};

use crate::text::escaped;

/// The maximum number of tasks whose names are remembered. Following a service may never end.
const TASKS_MAX: usize = 10_000;

/// What is shown for the tasks and nodes that lines come from. Each name is requested once.
pub(super) struct OriginNames {
    nodes: NodeNames,
    /// The texts by task ID.
    tasks: BTreeMap<String, String>,
    /// Whether the ID of a task follows its name.
    has_task_ids: bool,
}

impl OriginNames {
    pub(super) fn new(has_task_ids: bool) -> Self {
        Self { nodes: NodeNames::default(), tasks: BTreeMap::new(), has_task_ids }
    }

    /// Returns the text before a line: `web.2@node-1❯ `. Unknown names are replaced by IDs.
    pub(super) async fn origin(&mut self, client: &mut Client, line: &LogMessage) -> &str {
        let absent = LogContext::default();
        let context = line.context.as_ref().unwrap_or(&absent);
        let id = &context.task_id;
        let (nodes, has_task_ids) = (&mut self.nodes, self.has_task_ids);
        let request = async {
            nodes.request(client, [&*context.node_id]).await;
            let name = match context.removed_task_name.as_str() {
                "" => task_name(client, id).await,
                removed => client.resolve.then(|| removed.to_owned()),
            };
            let task = match name {
                Some(name) if has_task_ids => format!("{name}.{id}"),
                Some(name) => name,
                None => id.clone(),
            };
            format!("{task}@{}❯ ", nodes.name(&context.node_id))
        };
        known_or(&mut self.tasks, id, request).await
    }
}

/// Returns the escaped text for a task, which is requested only once. That also holds for the many lines of
/// a task that the cluster has forgotten.
async fn known_or<'t>(
    tasks: &'t mut BTreeMap<String, String>,
    id: &str,
    request: impl Future<Output = String>,
) -> &'t str {
    if !tasks.contains_key(id) {
        let origin = escaped(&request.await).into_owned();
        if tasks.len() == TASKS_MAX {
            tasks.clear();
        }
        tasks.insert(id.to_owned(), origin);
    }
    &tasks[id]
}

/// Returns the name of a task, such as `web.2`; none if it is unknown, or if IDs are shown.
async fn task_name(client: &mut Client, id: &str) -> Option<String> {
    if !client.resolve {
        return None;
    }
    let request = GetTaskRequest { task_id: id.to_owned() };
    let task = client.control.get_task(request).await.ok()?.into_inner().task?;
    Some(format!("{}.{}", client.name_or_id(service_name(&task), &task.service_id), task.slot))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn text_of_a_task_is_requested_once() {
        let mut tasks = BTreeMap::new();

        assert_eq!(known_or(&mut tasks, "t", ready("t@n".to_owned())).await, "t@n");
        assert_eq!(known_or(&mut tasks, "t", async { panic!("requested again") }).await, "t@n");
    }

    #[tokio::test]
    async fn name_of_a_node_cannot_begin_a_line() {
        let origin = ready("web.1@n\n1❯ ".to_owned());

        assert_eq!(known_or(&mut BTreeMap::new(), "t", origin).await, "web.1@n\\n1❯ ");
    }
}
