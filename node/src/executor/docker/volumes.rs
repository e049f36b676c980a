//! The named volumes of the engine. The engine creates them, and refuses to remove one that a
//! container has.

use std::{collections::BTreeMap, rc::Rc};

use actors::agent::port::StorageError;
use bollard::{
    Docker,
    models::ContainerSummaryStateEnum,
    query_parameters::{ListContainersOptions, ListVolumesOptions, RemoveVolumeOptions},
};
use protocol::swarm::LocalVolume;

use super::{
    CALL_TIMEOUT, NodeEngine, cleanup::own_labels, engine::EngineError, plan::TASK_LABEL, read,
};

/// Lists and removes the volumes of this node's engine.
#[derive(Clone)]
pub(in crate::executor) struct EngineVolumes(pub(super) Rc<NodeEngine>);

impl EngineVolumes {
    /// Returns all named volumes, also those that no task has created. Without an engine there are none.
    pub(in crate::executor) async fn list(&self) -> Result<Vec<LocalVolume>, StorageError> {
        if !self.0.has_socket() {
            return Ok(Vec::new());
        }
        let list =
            |docker: Docker| async move { docker.list_volumes(None::<ListVolumesOptions>).await };
        let found = read(&self.0.engine, list).await.map_err(|error| failed(&error))?;
        let mut users = self.users().await.map_err(|error| failed(&error))?;
        let named = found.volumes.into_iter().flatten().filter(|one| !is_anonymous(&one.name));
        let volumes = named.map(|volume| LocalVolume {
            task_ids: users.remove(&volume.name).unwrap_or_default(),
            name: volume.name,
            driver: volume.driver,
            path: volume.mountpoint,
            labels: volume.labels.into_iter().collect(),
            ..LocalVolume::default()
        });
        Ok(volumes.collect())
    }

    /// Returns the tasks that have not ended, by the names of their volumes.
    async fn users(&self) -> Result<BTreeMap<String, Vec<String>>, EngineError> {
        let options = ListContainersOptions {
            all: true,
            filters: Some([("label".to_owned(), own_labels(&self.0.config.node_id))].into()),
            ..ListContainersOptions::default()
        };
        let list = |docker: Docker| async move { docker.list_containers(Some(options)).await };
        let containers = read(&self.0.engine, list).await?.into_iter();
        let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for container in
            containers.filter(|one| one.state != Some(ContainerSummaryStateEnum::EXITED))
        {
            let task = container.labels.and_then(|mut labels| labels.remove(TASK_LABEL));
            for name in container.mounts.into_iter().flatten().filter_map(|mount| mount.name) {
                users.entry(name).or_default().extend(task.clone());
            }
        }
        Ok(users)
    }

    /// Removes a volume that `list` has returned.
    pub(in crate::executor) async fn remove(&self, name: String) -> Result<(), StorageError> {
        let remove = |docker: Docker| async move {
            docker.remove_volume(&name, None::<RemoveVolumeOptions>).await
        };
        match self.0.engine.call(CALL_TIMEOUT, remove).await {
            Err(error) if error.is_conflict() => Err(StorageError(format!(
                "{error}: the containers of ended tasks count until their service is removed"
            ))),
            result => result.map_err(|error| failed(&error)),
        }
    }
}

/// Whether the engine has chosen the name of a volume. Such a one is removed with its container.
fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn failed(error: &EngineError) -> StorageError {
    StorageError(error.to_string())
}
