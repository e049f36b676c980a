//! How the results of calls, and the steps that need no call, change a volume.

use std::sync::Arc;

use actors_runtime::csi::{ControllerResponse, PluginError};
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost::Message;
use protocol::{
    objects::{Kind, Volume},
    wire::{self, VolumeInfo, VolumePublishStatus, volume_publish_status::State},
};

use super::{
    calls::{CallTarget, PluginCall, StatusStep, status_step},
    users,
};

/// A call and its result. Applying it a second time changes nothing.
pub(in crate::volumes) type CallResult = (PluginCall, Result<ControllerResponse, PluginError>);

/// A write of a volume.
#[derive(Debug, PartialEq)]
pub(in crate::volumes) enum VolumeChange {
    Update(Volume),
    Remove,
}

/// Returns what to write for a volume, if anything.
pub(in crate::volumes) fn change(
    view: &View,
    volume: &Volume,
    results: &[CallResult],
) -> Option<VolumeChange> {
    let mut body = (*volume.body).clone();
    for (call, result) in results {
        match (call, result) {
            (PluginCall::Create, Ok(ControllerResponse::Created(created))) => {
                body.message.clear();
                body.volume_info = Some(VolumeInfo {
                    capacity_bytes: created.capacity_bytes,
                    volume_context: created.volume_context.clone(),
                    volume_id: created.volume_id.clone(),
                    accessible_topology: created.accessible_topology.clone(),
                });
            }
            (PluginCall::Create, Ok(_)) => {}
            (PluginCall::Create, Err(error)) => {
                body.message = message("creating", error);
            }
            (PluginCall::Delete, Ok(_)) => return Some(VolumeChange::Remove),
            (PluginCall::Delete, Err(error)) => {
                body.message = message("deleting", error);
            }
            (PluginCall::Publish(target), result) => record_publish(&mut body, target, result),
            (PluginCall::Unpublish(target), Ok(_)) => {
                release(view, volume, &mut body, &target.node_id);
            }
            (PluginCall::Unpublish(target), Err(error)) => {
                if let Some(status) = status_mut(&mut body, &target.node_id) {
                    status.message = message("unpublishing", error);
                }
            }
        }
    }
    let called = Volume { body: Arc::new(body.clone()), ..volume.clone() };
    if called.info().is_none() && body.pending_delete {
        return Some(VolumeChange::Remove);
    }
    for status in &called.body.publish_status {
        match status_step(view, &called, status) {
            StatusStep::Wait(reason) => {
                if let Some(status) = status_mut(&mut body, &status.node_id) {
                    status.message = reason;
                }
            }
            StatusStep::Forget => release(view, volume, &mut body, &status.node_id),
            StatusStep::Nothing | StatusStep::Publish(_) | StatusStep::Unpublish(_) => {}
        }
    }
    (body != *volume.body).then(|| VolumeChange::Update(Volume { body: Arc::new(body), ..called }))
}

/// The text of a failed call for the operator.
fn message(action: &str, error: &PluginError) -> String {
    let remedy = match error {
        PluginError::Temporary(_) => "",
        PluginError::Refused(_) => {
            "; not retried until `swarmctl volume update` changes the volume"
        }
    };
    format!("error {action} volume: {error}{remedy}")
}

fn status_mut<'a>(body: &'a mut wire::Volume, node: &str) -> Option<&'a mut VolumePublishStatus> {
    body.publish_status.iter_mut().find(|status| status.node_id == node)
}

fn record_publish(
    body: &mut wire::Volume,
    target: &CallTarget,
    result: &Result<ControllerResponse, PluginError>,
) {
    let status = status_mut(body, &target.node_id);
    let Some(status) = status.filter(|status| status.state() == State::PendingPublish) else {
        return;
    };
    status.csi_node_id.clone_from(&target.csi_node_id);
    match result {
        Ok(ControllerResponse::Published(context)) => {
            status.set_state(State::Published);
            status.publish_context.clone_from(context);
            status.message.clear();
        }
        Ok(_) => {}
        Err(error) => status.message = message("publishing", error),
    }
}

/// Ends the status of a node that no longer has the volume. If the node has got another task with
/// the volume meanwhile, the status begins again, because the scheduler has added none.
fn release(view: &View, volume: &Volume, body: &mut wire::Volume, node: &str) {
    if users(view, volume, node).next().is_none() {
        return body.publish_status.retain(|status| status.node_id != node);
    }
    let status = status_mut(body, node);
    if let Some(status) = status.filter(|status| status.state() != State::PendingPublish) {
        let (node_id, state) = (node.to_owned(), State::PendingPublish.into());
        *status = VolumePublishStatus { node_id, state, ..VolumePublishStatus::default() };
    }
}

/// Writes the change of a volume. Returns false if the transaction is full.
pub(in crate::volumes) fn write(
    tx: &mut Transaction,
    volume: &Volume,
    results: &[CallResult],
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    match change(tx, volume, results) {
        None => {}
        Some(VolumeChange::Update(changed))
            if capacity.reserve_bytes(changed.body.encoded_len()) =>
        {
            tx.update(changed)?;
        }
        Some(VolumeChange::Remove) if capacity.reserve_bytes(volume.body.encoded_len()) => {
            tx.remove(Kind::Volume, volume.id.as_id())?;
        }
        Some(_) => return Ok(false),
    }
    Ok(true)
}
