//! Network attachments: tasks without a service that give a container of an engine an address in a
//! network, for `docker run --network`.

use std::sync::Arc;

use actors_state::store::Transaction;
use prost_types::Timestamp;
use protocol::{
    id::{NetworkId, NodeId, TaskId},
    objects::{Kind, Task, TaskState, TaskStatus},
    wire::{
        AttachNetworkRequest, NetworkAttachmentConfig, NetworkAttachmentSpec, TaskSpec,
        task_spec::Runtime,
    },
};

use crate::control::Error;

/// How many attachments one node may have.
pub const ATTACHMENTS_MAX: usize = 4_096;

/// Creates the attachment of a container of `node` under a new ID.
pub fn create(
    transaction: &mut Transaction,
    id: TaskId,
    node: NodeId,
    request: AttachNetworkRequest,
    now: Timestamp,
) -> Result<(), Error> {
    let config = request.config.ok_or_else(Error::incomplete)?;
    let target = &config.target;
    let named = || transaction.network(&transaction.named(Kind::Network, target)?.clone().into());
    let network = transaction.network(&NetworkId::from(target.as_str())).or_else(named);
    let network = network.ok_or_else(|| Error::not_found("network", target))?;
    if !network.body.spec.as_ref().is_some_and(|spec| spec.attachable) {
        return Err(Error::PermissionDenied(format!("network {target} not manually attachable")));
    }
    let target = network.id.to_string();
    make_room(transaction, &node)?;
    let container_id = request.container_id;
    let spec = TaskSpec {
        runtime: Some(Runtime::Attachment(NetworkAttachmentSpec { container_id })),
        networks: vec![NetworkAttachmentConfig { target, ..config }],
        ..TaskSpec::default()
    };
    let status = TaskStatus {
        timestamp: Some(now),
        state: TaskState::NEW,
        message: "created".into(),
        ..TaskStatus::default()
    };
    let (spec, desired_state) = (Arc::new(spec), TaskState::RUNNING);
    let task = Task { id, spec, node_id: node, status, desired_state, ..Task::default() };
    Ok(transaction.create(task)?)
}

/// Keeps a node below its limit. An attachment whose removal was lost has ended, and gives way.
fn make_room(transaction: &mut Transaction, node: &NodeId) -> Result<(), Error> {
    let attachments = || transaction.tasks_on_node(node).filter(|task| is_attachment(task));
    if attachments().count() < ATTACHMENTS_MAX {
        return Ok(());
    }
    let ended = attachments().find(|task| task.status.state > TaskState::RUNNING);
    let ended = ended.map(|task| task.id.clone()).ok_or_else(|| {
        Error::FailedPrecondition(format!(
            "node {node} has {ATTACHMENTS_MAX} network attachments, the limit: disconnect containers"
        ))
    })?;
    Ok(transaction.remove(Kind::Task, ended.as_id())?)
}

/// Removes an attachment of `node`. The tasks of services are no attachments.
pub fn remove(transaction: &mut Transaction, id: &str, node: &NodeId) -> Result<(), Error> {
    if id.is_empty() {
        return Err(Error::incomplete());
    }
    let task_id = TaskId::from(id);
    let task = transaction.task(&task_id).filter(|task| is_attachment(task));
    if task.ok_or_else(|| Error::not_found("attachment", id))?.node_id != *node {
        return Err(Error::PermissionDenied(format!(
            "attachment {id} doesn't belong to this node"
        )));
    }
    Ok(transaction.remove(Kind::Task, task_id.as_id())?)
}

fn is_attachment(task: &Task) -> bool {
    matches!(task.spec.runtime, Some(Runtime::Attachment(_)))
}
