//! Warns of containers outside the cluster that have the volumes of a service open. The nodes are asked
//! each time, because such a container can start long after the volume was bound.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::record;
use actors_sessions::node_calls::NodeCalls;
use actors_state::store::View;
use futures_util::future::join_all;
use protocol::{
    objects::Service,
    remedy,
    swarm::LocalVolume,
    writers::{Writer, WrittenData},
};

/// How many tasks of a service are considered. Each can cost a call to a node.
const TASKS_MAX: usize = 10;

/// Returns a warning for each volume that a service writes to beside a container outside the cluster. A
/// node that does not answer within `limit` causes no warning.
pub(super) async fn warnings(
    nodes: NodeCalls,
    view: &View,
    service: &Service,
    limit: Duration,
) -> Vec<String> {
    let mut questions = Vec::new();
    for (node, names) in written_volumes(view, service) {
        let nodes = &nodes;
        questions.push(async move {
            let names = Vec::from_iter(names);
            let copies = nodes.find_volumes(view, &node, &names, limit).await.unwrap_or_default();
            Vec::from_iter(copies.iter().filter_map(|copy| warning(view, &node, copy)))
        });
    }
    join_all(questions).await.concat()
}

/// Returns the names of the volumes that the tasks of a service write to, by the ID of their node.
fn written_volumes(view: &View, service: &Service) -> BTreeMap<String, BTreeSet<String>> {
    let mut by_node = BTreeMap::<_, BTreeSet<_>>::new();
    if service.task_spec().is_some_and(|spec| spec.allows_overlap()) {
        return by_node;
    }

    let tasks = view.tasks_of_service(&service.id);
    for task in tasks.filter(|task| is_wanted(task) && !task.node_id.is_empty()).take(TASKS_MAX) {
        for data in Writer::of_task(task).data(task.slot) {
            if let WrittenData::Volume { name, .. } = data {
                by_node.entry(task.node_id.to_string()).or_default().insert(name);
            }
        }
    }
    by_node
}

fn warning(view: &View, node_id: &str, copy: &LocalVolume) -> Option<String> {
    let container = copy.outside_containers.first()?;
    // A container that was found before the first task has a warning already.
    if !record(view, &copy.name).outside_container.is_empty() {
        return None;
    }

    Some(format!(
        "container {container}, which is outside the cluster, also has volume {} open on {}, and \
         two writers corrupt a database: unless that is intended, run {command} there",
        copy.name,
        view.node_name(node_id),
        command = remedy::docker_stop(container)
    ))
}
