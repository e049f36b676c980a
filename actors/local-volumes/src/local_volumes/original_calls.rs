//! The calls to nodes about the originals of moved folders that commands make or wait for.

use std::time::Duration;

use actors_placement::bindings::{copies, key, of_volume};
use protocol::{
    id::NodeId,
    swarm::{BindVolumeRequest, CopyFault, FolderOriginal, VolumeMove, folder_original::Step},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    VolumeCalls,
    logic::{originals, refused},
};
use crate::control::Error;

/// How long a command waits for a step of a node.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

const STEP_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl VolumeCalls {
    /// Has a node take a step at once, and returns its answer.
    pub(super) async fn settle_original(
        &self,
        node: &str,
        asked: FolderOriginal,
    ) -> Result<Option<FolderOriginal>, Error> {
        let view = self.store.view();
        let calls = self.nodes();
        let node_id = NodeId::from(node);

        match timeout(STEP_TIMEOUT, Box::pin(calls.call(&view, &node_id, asked))).await {
            Ok(answer) => Ok(answer.map_err(refused)?.map(|answer| *answer)),
            Err(_) => {
                Err(refused(format!("node {} does not answer: try again", view.node_name(node))))
            }
        }
    }

    /// Waits briefly until the nodes of a committed move have renamed its folders. The control loop goes on after a timeout.
    pub(super) async fn wait_for_originals(&self, moved: &VolumeMove) {
        let is_awaited = |volume: &String| {
            let view = self.store.view();
            [&moved.from_node_id, &moved.to_node_id].into_iter().any(|node| {
                originals::has_due_step(&view, volume, node)
                    && originals::can_take_steps(&view, node)
            })
        };

        let began = Instant::now();
        while began.elapsed() < STEP_TIMEOUT && moved.volumes.iter().any(is_awaited) {
            sleep(STEP_POLL_INTERVAL).await;
        }
    }

    /// Carries out a `volume use` that names the original of a volume instead of a copy. Returns the message for the
    /// operator, or `None` if the request means a copy.
    pub(super) async fn use_original(
        &self,
        request: &BindVolumeRequest,
    ) -> Result<Option<String>, Error> {
        let BindVolumeRequest { name, node_id, .. } = request;
        if !self.may_mean_original(name, node_id).await {
            return Ok(None);
        }

        let asked = FolderOriginal {
            volume: name.clone(),
            due: Step::Reinstate.into(),
            ..Default::default()
        };
        let answer = self.settle_original(node_id, asked).await;
        let is_expected = originals::is_expected(&self.store.view(), name, node_id);
        if !is_expected && !matches!(answer, Ok(Some(_))) {
            return Ok(None);
        }
        let reinstated = answer?;

        let state_key = key(name, node_id);
        self.write(move |tx| Ok(tx.remove_state::<FolderOriginal>(&state_key)?)).await?;

        let view = self.store.view();
        Ok(Some(originals::describe_reinstatement(&view, name, node_id, reinstated.as_ref())))
    }

    /// Whether a node may have the original of a volume, and has no copy that a choice could switch to.
    async fn may_mean_original(&self, volume: &str, node: &str) -> bool {
        let view = self.store.view();
        let original = originals::find(&view, volume, node);

        // A cluster that has lost a project knows neither its volumes nor their originals.
        let is_unknown = of_volume(&view, volume).next().is_none();
        if (original.is_none() && !is_unknown) || !originals::can_take_steps(&view, node) {
            return false;
        }

        if copies::is_bound(&view, volume, node) {
            let has_kept_name = original.is_some_and(|original| original.kept_path.is_empty());
            return has_kept_name && copies::stored(&view, volume, node).fault() == CopyFault::None;
        }

        let names = [volume.to_owned()];
        self.find(node, &names).await.is_ok_and(|found| found.is_empty())
    }
}
