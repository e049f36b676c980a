//! Which calls of its plugin a volume needs next.

use actors_runtime::csi::{ControllerRequest, PluginError};
use actors_state::store::View;
use protocol::{
    csi,
    objects::Volume,
    wire::{
        VolumePublishStatus,
        volume_access_mode::{Scope, Sharing},
        volume_publish_status::State,
    },
};

use super::users;

/// A call of a plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::volumes) enum PluginCall {
    Create,
    Publish(CallTarget),
    Unpublish(CallTarget),
    Delete,
}

/// The node that a call is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::volumes) struct CallTarget {
    pub(in crate::volumes) node_id: String,
    /// The plugin's ID of the node. Never empty, which would mean all nodes.
    pub(in crate::volumes) csi_node_id: String,
}

/// What the publish status of one node needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StatusStep {
    /// The scheduler or the node acts next.
    Nothing,
    /// The volume cannot be published yet, for this reason.
    Wait(String),
    Publish(CallTarget),
    Unpublish(CallTarget),
    /// The status ends without a call, because the plugin does not know the node.
    Forget,
}

pub(super) fn status_step(
    view: &View,
    volume: &Volume,
    status: &VolumePublishStatus,
) -> StatusStep {
    let node = view.node(&status.node_id.as_str().into());
    let description = node.and_then(|node| node.description.as_ref());
    let mut plugins = description.into_iter().flat_map(|description| &description.csi_info);
    let reported = plugins.find(|info| info.plugin_name == volume.driver());
    let reported = reported.map(|info| &info.node_id);
    let target = |id: Option<&String>| {
        let csi_node_id = id.filter(|id| !id.is_empty())?.clone();
        Some(CallTarget { node_id: status.node_id.clone(), csi_node_id })
    };
    let release = || {
        let known = target(Some(&status.csi_node_id)).or_else(|| target(reported));
        known.map_or(StatusStep::Forget, StatusStep::Unpublish)
    };
    match status.state() {
        State::PendingUnpublish => release(),
        // A removed node reports nothing any more. One that is only down may still write.
        State::PendingNodeUnpublish if node.is_none() => release(),
        State::PendingNodeUnpublish | State::Published => StatusStep::Nothing,
        // A call that has failed may have published it.
        State::PendingPublish if users(view, volume, &status.node_id).next().is_none() => release(),
        State::PendingPublish => match (other_node(view, volume, status), target(reported)) {
            (Some(other), _) => StatusStep::Wait(format!(
                "node {} has not released the volume yet",
                name(view, other)
            )),
            (None, None) => {
                let node = format!("node {}", name(view, &status.node_id));
                StatusStep::Wait(PluginError::unknown(&node, volume.driver()).to_string())
            }
            (None, Some(target)) => StatusStep::Publish(target),
        },
    }
}

/// Returns another node that must release a volume first. The scheduler counts a task that the
/// leader has rejected as ended, but it may write until its node reports.
fn other_node<'a>(
    view: &View,
    volume: &'a Volume,
    status: &VolumePublishStatus,
) -> Option<&'a str> {
    let access = volume.body.spec.as_ref()?.access_mode.as_ref()?;
    let is_exclusive = access.scope() == Scope::SingleNode || access.sharing() == Sharing::None;
    let is_leaving = |other: &VolumePublishStatus| match other.state() {
        State::PendingNodeUnpublish => true,
        // The scheduler is about to ask the node for the volume.
        State::Published => users(view, volume, &other.node_id).next().is_none(),
        State::PendingPublish | State::PendingUnpublish => false,
    };
    let has_one_writer = access.sharing() == Sharing::OneWriter;
    let mut others = volume.body.publish_status.iter().filter(|one| one.node_id != status.node_id);
    let other = others.find(|other| is_exclusive || has_one_writer && is_leaving(other))?;
    Some(&other.node_id)
}

/// Returns the hostname of a node, or else its ID.
fn name<'a>(view: &'a View, id: &'a str) -> &'a str {
    let hostname = view.node(&id.into()).map(|node| node.hostname());
    hostname.filter(|name| !name.is_empty()).unwrap_or(id)
}

/// Returns the next calls of a volume. They do not depend on each other.
pub(in crate::volumes) fn next_calls(view: &View, volume: &Volume) -> Vec<PluginCall> {
    let body = &volume.body;
    match (volume.info(), body.pending_delete) {
        (None, false) => return vec![PluginCall::Create],
        (None, true) => return Vec::new(),
        (Some(_), true) if body.publish_status.is_empty() => return vec![PluginCall::Delete],
        (Some(_), _) => {}
    }
    // Nodes whose last call has failed come last, so that they cannot starve the others.
    let mut statuses: Vec<_> = body.publish_status.iter().collect();
    statuses.sort_by_key(|status| !status.message.is_empty());
    let calls = statuses.into_iter().filter_map(|status| match status_step(view, volume, status) {
        StatusStep::Publish(target) => Some(PluginCall::Publish(target)),
        StatusStep::Unpublish(target) => Some(PluginCall::Unpublish(target)),
        StatusStep::Nothing | StatusStep::Wait(_) | StatusStep::Forget => None,
    });
    calls.collect()
}

/// Returns the request for a call.
pub(in crate::volumes) fn request(
    view: &View,
    volume: &Volume,
    call: &PluginCall,
) -> Result<ControllerRequest, PluginError> {
    let spec = volume.body.spec.clone().unwrap_or_default();
    let info = volume.info().cloned().unwrap_or_default();
    let find = |id: &str| view.secret(&id.into()).map(|secret| (&**secret).into());
    let secrets = csi::secrets(&spec.secrets, find);
    let secrets = secrets.map_err(|error| PluginError::Temporary(error.to_string()))?;
    let capability = csi::capability(spec.access_mode.as_ref());
    Ok(match call {
        PluginCall::Create => ControllerRequest::Create(csi::CreateVolumeRequest {
            name: volume.name().to_owned(),
            // CSI forbids an empty range, and empty requirements.
            capacity_range: spec.capacity_range.filter(|range| *range != Default::default()),
            volume_capabilities: vec![capability],
            parameters: spec.driver.unwrap_or_default().options,
            secrets,
            accessibility_requirements: spec
                .accessibility_requirements
                .filter(|one| *one != Default::default()),
        }),
        PluginCall::Publish(target) => {
            ControllerRequest::Publish(csi::ControllerPublishVolumeRequest {
                volume_id: info.volume_id,
                node_id: target.csi_node_id.clone(),
                volume_capability: Some(capability),
                secrets,
                volume_context: info.volume_context,
            })
        }
        PluginCall::Unpublish(target) => {
            ControllerRequest::Unpublish(csi::ControllerUnpublishVolumeRequest {
                volume_id: info.volume_id,
                node_id: target.csi_node_id.clone(),
                secrets,
            })
        }
        PluginCall::Delete => ControllerRequest::Delete(csi::DeleteVolumeRequest {
            volume_id: info.volume_id,
            secrets,
        }),
    })
}
