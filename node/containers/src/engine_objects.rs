//! Tells the leader which of some images, networks and containers the engine of this node has, and pulls the image
//! of a service that is about to be deployed.

use actors_agent::agent::traits::{ExecutorError, StorageError};
use protocol::{
    cluster_image,
    swarm::{ImagePull, NodeObjects, WantedImage, image_pull::State},
};

use crate::{
    EngineVolumes,
    engine::EngineError,
    images::{declared_volumes, filled_paths, is_present},
    networks::external_names,
};

impl EngineVolumes {
    /// Returns those of the wanted objects that the engine has. A node without an engine has none.
    pub async fn find_objects(&self, wanted: NodeObjects) -> Result<NodeObjects, StorageError> {
        let mut task_ids = wanted.task_ids.clone();
        task_ids.retain(|id| self.has_container(id));

        let needs_engine = !wanted.images.is_empty()
            || !wanted.networks.is_empty()
            || wanted.wanted_image.is_some();
        if !needs_engine || !self.is_available().await? {
            return Ok(NodeObjects { task_ids, ..Default::default() });
        }

        let found = self.ask_engine(wanted).await?;
        Ok(NodeObjects { task_ids, ..found })
    }

    /// Whether a task owns a container that has not been removed. Its record lasts until the engine has confirmed the removal.
    fn has_container(&self, task_id: &str) -> bool {
        let creator = self.node.takeovers.creator(task_id);

        self.node.records.contains(&creator) && self.node.takeovers.owner(&creator) == task_id
    }

    async fn ask_engine(&self, wanted: NodeObjects) -> Result<NodeObjects, EngineError> {
        let engine = &self.node.engine;
        let mut found = NodeObjects::default();

        for image in wanted.images {
            if is_image_name(&image)
                && let Some(paths) = declared_volumes(engine, &image).await?
            {
                found.declared_volumes = Some(paths);
                found.images.push(image);
            }
        }

        if let Some(image) = found.images.last().filter(|_| !wanted.filled_paths.is_empty()) {
            let search = filled_paths::find(engine, image, &wanted.filled_paths);
            found.filled_paths = Box::pin(search).await?;
        }

        if !wanted.networks.is_empty() {
            found.networks.extend(external_names(engine).await?);
            found.networks.retain(|name| wanted.networks.contains(&name.replace('.', "-")));
        }

        if let Some(image) = &wanted.wanted_image {
            let mut pull = Box::pin(self.pull(image)).await?;
            if pull.state() == State::Present {
                pull.declared_volumes = declared_volumes(engine, &image.name).await?;
            }
            found.pull = Some(pull);
        }
        Ok(found)
    }

    /// Pulls an image as a task would, and says how far that has come after some seconds.
    async fn pull(&self, image: &WantedImage) -> Result<ImagePull, EngineError> {
        let WantedImage { name, registry_auth } = image;
        let report = |state: State, message| ImagePull {
            state: state.into(),
            message,
            declared_volumes: None,
        };

        // Only a task entitles a node to an image of the cluster.
        if !is_image_name(name) || name.starts_with(cluster_image::PREFIX) {
            return Ok(report(State::Failed, "it is no name of an image in a registry".to_owned()));
        }
        if is_present(&self.node.engine, name).await? {
            return Ok(report(State::Present, String::new()));
        }

        // The user may just have removed the cause of an earlier failure.
        self.node.images.forget_failure(name, registry_auth);
        Ok(match self.node.images.ensure(name, registry_auth).await {
            Ok(()) => report(State::Present, String::new()),
            Err(ExecutorError::InProgress(progress)) => report(State::Pulling, progress),
            Err(error) => report(State::Failed, error.to_string()),
        })
    }
}

/// Whether a text from a client can be part of the path of a request to the engine.
fn is_image_name(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.:/@".contains(letter);

    text.chars().all(is_allowed) && text.split('/').all(|part| !["", ".", ".."].contains(&part))
}
