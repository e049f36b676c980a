//! The named volumes that the engine has created for tasks. They have the label of this executor.
//! All others belong to the engine's own users, even if a task mounts them.

use std::{collections::BTreeMap, rc::Rc};

use actors_agent::agent::traits::StorageError;
use bollard::{
    Docker,
    query_parameters::{ListContainersOptions, RemoveVolumeOptions},
};
use protocol::swarm::LocalVolume;

use super::{
    CALL_TIMEOUT, NodeEngine,
    answers::{self, items, pairs, text},
    engine::EngineError,
    plan::{NODE_LABEL, OWNER, OWNER_LABEL, TASK_LABEL},
    read,
};
use crate::kind::{ENGINE, ExecutorKind};

/// Lists and removes the volumes of tasks in this node's engine.
#[derive(Clone)]
pub struct EngineVolumes {
    pub(super) node: Rc<NodeEngine>,
    pub(super) kind: ExecutorKind,
}

impl EngineVolumes {
    /// Returns the volumes of tasks. Without an engine that this node uses there are none.
    pub async fn list(&self) -> Result<Vec<LocalVolume>, StorageError> {
        if !self.node.has_socket() || self.is_left_alone().await.map_err(|error| failed(&error))? {
            return Ok(Vec::new());
        }
        let found = read(&self.node.engine, |docker| answers::get(docker, "/volumes")).await;
        let found = found.map_err(|error| failed(&error))?;
        let volumes = items(&found["Volumes"]).filter_map(|volume| {
            let mut local = LocalVolume {
                name: volume["Name"].as_str()?.to_owned(),
                driver: text(&volume["Driver"]).to_owned(),
                path: text(&volume["Mountpoint"]).to_owned(),
                labels: pairs(&volume["Labels"]),
                ..LocalVolume::default()
            };
            local.labels.remove(OWNER_LABEL).filter(|owner| owner == OWNER)?;
            Some((local.name.clone(), local))
        });
        let mut volumes = volumes.collect();
        self.add_users(&mut volumes).await.map_err(|error| failed(&error))?;
        Ok(volumes.into_values().collect())
    }

    /// Whether the engine gets no containers from this node, because it is in swarm mode.
    async fn is_left_alone(&self) -> Result<bool, EngineError> {
        if self.kind == ExecutorKind::Docker {
            return Ok(false);
        }
        let engine = self.node.new_description().await?.engine;
        Ok(engine.is_some_and(|engine| engine.labels.contains_key(ENGINE)))
    }

    /// Adds to each volume the tasks of this node that have not ended, and all other containers.
    async fn add_users(
        &self,
        volumes: &mut BTreeMap<String, LocalVolume>,
    ) -> Result<(), EngineError> {
        let options = ListContainersOptions { all: true, ..ListContainersOptions::default() };
        let list = |docker| answers::list_containers(docker, options);
        for container in read(&self.node.engine, list).await? {
            let labels = &container["Labels"];
            let is_task =
                labels[NODE_LABEL] == self.node.config.node_id && container["State"] != "exited";
            let task = labels[TASK_LABEL].as_str().filter(|_| is_task);
            let name = text(&container["Names"][0]);
            for mount in items(&container["Mounts"]) {
                let Some(volume) = volumes.get_mut(text(&mount["Name"])) else { continue };
                match task {
                    Some(task) => volume.task_ids.push(task.to_owned()),
                    None => volume.containers.push(name.trim_start_matches('/').to_owned()),
                }
            }
        }
        Ok(())
    }

    /// Removes a volume that `list` has returned.
    pub async fn remove(&self, name: String) -> Result<(), StorageError> {
        let remove = |docker: Docker| async move {
            docker.remove_volume(&name, None::<RemoveVolumeOptions>).await
        };
        self.node.engine.call(CALL_TIMEOUT, remove).await.map_err(|error| failed(&error))
    }
}

fn failed(error: &EngineError) -> StorageError {
    StorageError(error.to_string())
}
