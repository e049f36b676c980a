//! Checks that a one-off run can bring the changes of sent folders into their volumes, as the first task of `up` would.

use protocol::{
    release::{NodeProgram, ReleaseAge},
    swarm::{FolderComparison, FolderUpload, folder_comparison::State},
    wire::{Service, Task},
};
use rollout::{health::TaskCondition, plan::run_data::CheckoutRole};
use swarm_client::{
    Client, Error,
    object::task::{is_wanted, service_name},
};

use super::SentFolders;
use crate::stack::objects;

/// A copy of a volume whose files change when a task starts on it.
pub(super) struct OutdatedCopy {
    key: String,
    volume: String,
    node_name: String,
}

impl OutdatedCopy {
    pub(super) fn among(copies: &[FolderComparison], folder: &FolderUpload) -> Vec<Self> {
        let outdated = copies.iter().filter(|copy| copy.state() == State::Outdated);
        let describe = |copy: &FolderComparison| Self {
            key: folder.key.clone(),
            volume: folder.volume.clone(),
            node_name: copy.node_name.clone(),
        };

        outdated.map(describe).collect()
    }

    fn is_mounted_by(&self, task: &Task) -> bool {
        let is_active = is_wanted(task) && !TaskCondition::of(task).has_ended();
        let mut mounts = task.container().into_iter().flat_map(|container| &container.mounts);

        is_active && mounts.any(|mount| mount.source == self.volume)
    }

    /// Fails if the node would start a run on the earlier files, as release 0.6 does.
    async fn check_node(&self, client: &mut Client) -> Result<(), Error> {
        let node = client.node(&self.node_name).await;
        if !node.is_ok_and(|node| node.program() == NodeProgram::Swarmd(ReleaseAge::Previous)) {
            return Ok(());
        }

        Err(Error::Failed(format!(
            "nothing was run, because {} has changed, and the swarmd of node {} would give the run \
             its earlier files: upgrade that node, or deploy the change with `swarmctl up` first",
            self.key, self.node_name
        )))
    }
}

impl SentFolders {
    /// Fails if a run would not get the changes of a folder, or would change the files of tasks that another checkout has
    /// deployed. As under Compose, only the edits in their own checkout reach running tasks.
    pub(in crate::stack::project) async fn check_for_run(
        &self,
        client: &mut Client,
        running: &[Service],
        role: impl FnOnce() -> CheckoutRole,
    ) -> Result<(), Error> {
        for copy in &self.outdated {
            copy.check_node(client).await?;
        }
        if self.outdated.is_empty() || role() == CheckoutRole::Last {
            return Ok(());
        }

        let runs = objects::runs_of(client, running).await?;
        let tasks = objects::tasks(client, &[running, &runs].concat()).await?;

        for copy in &self.outdated {
            if let Some(task) = tasks.iter().find(|task| copy.is_mounted_by(task)) {
                return Err(Error::Failed(format!(
                    "nothing was run, because {} has changed, and {} runs with the files of \
                     another checkout: deploy the change with `swarmctl up` first",
                    copy.key,
                    service_name(task)
                )));
            }
        }
        Ok(())
    }
}
