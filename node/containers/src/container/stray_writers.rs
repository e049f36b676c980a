//! Keeps a container from starting beside a stray one that writes to its data (DATA-6).
//!
//! A *stray* container belongs to a task that this daemon does not know. It is left when a daemon loses its
//! state, or is killed and joins again as another node. A tool such as Watchtower leaves one when it
//! replaces a container by a clone. Neither the agent nor the leader can wait for a stray container.

use std::collections::BTreeSet;

use actors_agent::agent::traits::ExecutorError;
use bollard::query_parameters::ListContainersOptions;
use protocol::{
    remedy, wire,
    writers::{Writer, WrittenData},
};
use serde_json::Value;

use crate::{
    NodeEngine,
    engine::answers::{self, items, text},
    plan::{NAME_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, TASK_LABEL},
    read,
};

/// Fails with a temporary error while a stray container writes to the data of a task. The container is
/// not stopped, because it may belong to another daemon that uses the same engine.
pub(super) async fn check(
    node: &NodeEngine,
    task: &wire::Task,
    own_container_id: &str,
) -> Result<(), ExecutorError> {
    // This wait can need an operator, so the task must have asked for `require` itself.
    let is_required_by_default = false;
    let exclusive_data = match Writer::of_assignment(task) {
        Some(writer) if writer.is_exclusive(is_required_by_default) => writer.data(task.slot),
        Some(_) | None => BTreeSet::new(),
    };
    if exclusive_data.is_empty() {
        return Ok(());
    }

    // Without the option `all`, the engine lists only the containers that have a process.
    let filters = [("label".to_owned(), vec![format!("{OWNER_LABEL}={OWNER}")])];
    let options = ListContainersOptions { filters: Some(filters.into()), ..Default::default() };
    let containers = read(&node.engine, |docker| answers::list_containers(docker, options)).await?;

    let others = containers.iter().filter(|container| container["Id"] != own_container_id);
    for container in others.filter(|container| is_stray(node, task, container)) {
        let mut written = items(&container["Mounts"]).filter_map(written_data);
        if let Some(data) = written.find(|data| data.overlaps_any(&exclusive_data)) {
            let name = text(&container["Names"][0]).trim_start_matches('/');
            return Err(ExecutorError::Temporary(format!(
                "a container of an earlier task still writes to {data}: run {} on the node of \
                 this task",
                remedy::docker_stop(name)
            )));
        }
    }
    Ok(())
}

/// Whether another container may be a predecessor of a task, for which nothing else waits.
fn is_stray(node: &NodeEngine, task: &wire::Task, container: &Value) -> bool {
    let labels = &container["Labels"];
    if labels[NODE_LABEL] == node.config.node_id {
        let creator = text(&labels[TASK_LABEL]);
        let owner = node.takeovers.owner(creator);

        // A restored manager assigns its old tasks again, but has no records of their containers.
        let is_unknown = !node.tasks.borrow().contains(&owner) || !node.records.contains(creator);
        // The real containers of these tasks do not run, so this one has only copied their labels.
        let is_clone = owner == task.id || node.ended_tasks.borrow().contains_key(&owner);
        return is_unknown || is_clone;
    }

    // Where nodes share an engine, the other replicas of the service run in it too.
    let own_service = task.service_annotations.as_ref().map(|service| service.name.as_str());
    let mut parts_of_name = text(&labels[NAME_LABEL]).split('.');
    let is_same_service = parts_of_name.next() == own_service;
    let is_same_slot = parts_of_name.next() == Some(task.slot.to_string().as_str());
    !is_same_service || is_same_slot
}

/// Returns the data behind a mount in the engine's list, unless the mount is read-only.
fn written_data(mount: &Value) -> Option<WrittenData> {
    if mount["RW"] == false {
        return None;
    }

    match text(&mount["Type"]) {
        "volume" => {
            Some(WrittenData::Volume { name: text(&mount["Name"]).into(), subpath: String::new() })
        }
        "bind" => Some(WrittenData::Folder(text(&mount["Source"]).into())),
        _ => None,
    }
}
