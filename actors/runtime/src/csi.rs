//! What the volume manager needs from outside: the controller services of CSI plugins.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::LocalBoxFuture;
use protocol::csi;

use crate::supervision::ExponentialBackoff;

/// The delay before a failed call of a plugin is repeated, on the leader and on agents.
pub const PLUGIN_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };

/// How many volumes can have a call in flight, on the leader and on each agent.
pub const CALLING_VOLUMES_MAX: usize = 16;

/// The CSI plugins of this manager, by the names that volumes have as their driver.
pub type CsiControllers = BTreeMap<String, Arc<dyn CsiController>>;

/// The controller service of one plugin. Every call can be repeated, and ends within a time limit.
/// A call that the plugin does not need succeeds at once, and so does one that removes what the
/// plugin cannot find.
pub trait CsiController: Send + Sync + 'static {
    /// Makes one call.
    fn call(
        &self,
        request: ControllerRequest,
    ) -> LocalBoxFuture<'static, Result<ControllerResponse, PluginError>>;
}

/// A call of a controller service. It contains secrets, so it has no `Debug`.
#[derive(Clone, PartialEq)]
pub enum ControllerRequest {
    /// Creates a volume.
    Create(csi::CreateVolumeRequest),
    /// Makes a volume available to a node.
    Publish(csi::ControllerPublishVolumeRequest),
    /// Takes a volume from a node.
    Unpublish(csi::ControllerUnpublishVolumeRequest),
    /// Deletes a volume with its data.
    Delete(csi::DeleteVolumeRequest),
}

/// The result of a call that has succeeded.
#[derive(Clone, Debug, PartialEq)]
pub enum ControllerResponse {
    /// The volume, whose ID is not empty.
    Created(csi::Volume),
    /// The publish context, which the node passes to the plugin.
    Published(BTreeMap<String, String>),
    /// The node no longer has the volume.
    Unpublished,
    /// The volume no longer exists.
    Deleted,
}

/// Why a call failed. It may have had its effect nevertheless.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PluginError {
    /// The call is repeated after a back-off.
    #[error("{0}")]
    Temporary(String),
    /// The plugin will never accept this call, and CSI forbids repeating it.
    #[error("{0}")]
    Refused(String),
}

impl PluginError {
    /// The error of a node whose configuration names no plugin `driver`.
    pub fn unknown(node: &str, driver: &str) -> Self {
        Self::Temporary(format!(
            "{node} has no CSI plugin {driver}: start its swarmd with --csi-plugin {driver}=SOCKET"
        ))
    }
}
