//! Marks lost tasks in the output. A task is lost if its node is down and has reported no end of it.

use std::collections::BTreeSet;

use protocol::wire::{Task, TaskState};
use serde::{
    Serialize, Serializer,
    ser::{self, SerializeSeq},
};
use serde_json::Value;
use swarm_client::{
    Client, Error, health::TaskCondition, listing::Objects, object::task::state, resolve::NodeNames,
};

use crate::output::{docker, json};

pub(crate) fn is_lost(task: &Task, nodes: &NodeNames) -> bool {
    nodes.has_lost(&task.node_id, state(task))
}

/// Returns how a listed task is doing.
pub(crate) fn condition<'t>(task: &'t Task, nodes: &NodeNames) -> TaskCondition<'t> {
    let reported = TaskCondition::of(task);
    if is_lost(task, nodes) { reported.on_lost_node() } else { reported }
}

/// Returns the last reported state of a task, with a warning if that report is outdated.
pub(crate) fn last_state_cell(last_state: &str, is_lost: bool) -> String {
    if is_lost { format!("{last_state} (lost)") } else { last_state.to_owned() }
}

/// Returns a task as JSON. Its status stays the node's last report, and only a lost task has the key `lost`.
pub(super) fn task_json(task: &Task, nodes: &NodeNames) -> Value {
    let mut shown = json::of("Task", task);
    if is_lost(task, nodes) {
        shown["lost"] = true.into();
    }
    shown
}

/// Returns a task for a template. Templates use the values of the Docker API, where a lost task is orphaned.
pub(super) fn template_object(mut task: Task, nodes: &NodeNames) -> Value {
    if is_lost(&task, nodes) {
        let status = task.status.get_or_insert_default();
        status.set_state(TaskState::Orphaned);
        status.set_message("node is down");
    }
    docker::object("Task", &task)
}

/// A list of tasks as JSON. It decodes one task at a time, because a cluster can have hundreds of thousands.
pub(super) struct JsonListing {
    tasks: Objects,
    nodes: NodeNames,
}

impl JsonListing {
    /// Asks which nodes of the tasks are down.
    pub(super) async fn request(client: &mut Client, tasks: Objects) -> Result<Self, Error> {
        let mut node_ids = BTreeSet::new();
        for task in tasks.decoded::<Task>() {
            node_ids.insert(task?.node_id);
        }

        let mut nodes = NodeNames::default();
        nodes.request(client, node_ids.iter().map(String::as_str)).await;
        Ok(Self { tasks, nodes })
    }
}

impl Serialize for JsonListing {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(None)?;
        for task in self.tasks.decoded::<Task>() {
            let task = task.map_err(ser::Error::custom)?;
            list.serialize_element(&task_json(&task, &self.nodes))?;
        }
        list.end()
    }
}
