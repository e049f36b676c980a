//! A CSI plugin in memory, with the storage that it attaches to nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, MutexGuard},
    time::Duration,
};

use actors::csi::{
    ControllerRequest, ControllerResponse, CsiController, CsiControllers, PluginError,
};
use futures_util::future::LocalBoxFuture;
use protocol::csi;
use tokio::time::sleep;

/// The name of the plugin.
pub(crate) const DRIVER: &str = "disks";

/// The ID and name of the volume that only one node may have at a time.
pub(crate) const SINGLE: &str = "single";

/// The ID and name of the volume that all nodes can have at once.
pub(crate) const SHARED: &str = "shared";

/// How long a response takes.
const LATENCY: Duration = Duration::from_millis(150);

/// Until the faults end, one of this many calls fails before its effect, and another one after it.
const FAILURE_INTERVAL: u64 = 5;

/// The storage. Clones share it.
#[derive(Clone, Default)]
#[expect(clippy::disallowed_types, reason = "the trait needs `Sync`, but a run has one thread")]
pub(crate) struct Storage(Arc<std::sync::Mutex<State>>);

#[derive(Default)]
struct State {
    /// The nodes to which each volume is attached.
    attached: BTreeMap<String, BTreeSet<String>>,
    calls: u64,
    has_healed: bool,
}

impl Storage {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no call panics")
    }

    /// The plugins of a manager.
    pub(crate) fn controllers(&self) -> CsiControllers {
        [(DRIVER.to_owned(), Arc::new(self.clone()) as Arc<dyn CsiController>)].into()
    }

    /// The nodes to which a volume is attached.
    pub(crate) fn nodes(&self, volume: &str) -> BTreeSet<String> {
        self.state().attached.get(volume).cloned().unwrap_or_default()
    }

    /// Ends the failures of calls.
    pub(crate) fn heal(&self) {
        self.state().has_healed = true;
    }

    fn execute(&self, request: ControllerRequest) -> Result<ControllerResponse, PluginError> {
        let mut state = self.state();
        state.calls += 1;
        let turn = (!state.has_healed).then_some(state.calls % FAILURE_INTERVAL);
        if turn == Some(0) {
            return Err(PluginError::Temporary("the request was lost".to_owned()));
        }
        let response = match request {
            ControllerRequest::Create(create) => ControllerResponse::Created(csi::Volume {
                volume_id: create.name,
                ..Default::default()
            }),
            ControllerRequest::Publish(publish) => {
                state.attached.entry(publish.volume_id).or_default().insert(publish.node_id);
                ControllerResponse::Published(BTreeMap::new())
            }
            ControllerRequest::Unpublish(unpublish) => {
                state.attached.entry(unpublish.volume_id).or_default().remove(&unpublish.node_id);
                ControllerResponse::Unpublished
            }
            ControllerRequest::Delete(delete) => {
                state.attached.remove(&delete.volume_id);
                ControllerResponse::Deleted
            }
        };
        if turn == Some(2) {
            return Err(PluginError::Temporary("the response was lost".to_owned()));
        }
        Ok(response)
    }
}

impl CsiController for Storage {
    fn call(
        &self,
        request: ControllerRequest,
    ) -> LocalBoxFuture<'static, Result<ControllerResponse, PluginError>> {
        let storage = self.clone();
        Box::pin(async move {
            let result = storage.execute(request);
            sleep(LATENCY).await;
            result
        })
    }
}
