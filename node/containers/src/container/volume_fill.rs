//! Gives a new volume its first content from an image of the cluster.
//!
//! The engine copies a folder of an image into an empty volume when it creates a container, so a
//! container is created and never started. A marker file exists from before the copy until after
//! it, and so tells an incomplete volume from a complete one.

use std::{fmt::Display, fs, io, path::PathBuf};

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig, Mount},
    query_parameters::CreateContainerOptionsBuilder,
};
use http::Method;
use node_os::atomic_file::{MODE_PRIVATE, sync_folder, write_durable};
use protocol::{cluster_image::FILL_FOLDER, container_option::VolumeFill, remedy};

use crate::{
    NodeEngine, engine::EngineError, engine::answers, engine::unfinished_request::CHANGE_TIMEOUT,
    images::cluster_images::send, look_up, plan::local_name,
};

/// The images of the cluster need no credentials of a registry.
const NO_REGISTRY_AUTH: &str = "";

/// Fills one volume.
pub(super) struct VolumeFiller<'a> {
    node: &'a NodeEngine,
    volume: &'a str,
    image: &'a str,
    /// The folder with the markers, which have the names of their volumes.
    markers: PathBuf,
    /// The name of the container whose creation copies the content.
    container: String,
}

impl<'a> VolumeFiller<'a> {
    pub(super) fn new(node: &'a NodeEngine, fill: VolumeFill<'a>) -> Self {
        Self {
            node,
            volume: fill.volume,
            image: fill.image,
            // In the state directory, this is `worker/containers.fills`.
            markers: node.config.record_folder.with_extension("fills"),
            container: format!("swarm-fill-{}", fill.volume),
        }
    }

    /// Creates the volume of a mount with its content. An existing volume is never overwritten.
    pub(super) async fn run(&self, mount: &Mount) -> Result<(), ExecutorError> {
        let volume_path = format!("/volumes/{}", self.volume);
        if !self.engine_has(&volume_path).await? {
            self.node.images.ensure(self.image, NO_REGISTRY_AUTH).await?;
        }
        // Another task may have created the volume during the pull.
        if self.engine_has(&volume_path).await? {
            return self.check_existing().await;
        }

        self.write_marker().map_err(|error| self.temporary(error))?;
        self.copy_content(mount).await.map_err(|error| self.temporary(error))?;
        self.finish().await;
        Ok(())
    }

    /// Fails while an existing volume may be incomplete. Finishes a fill that was interrupted after
    /// its copy.
    async fn check_existing(&self) -> Result<(), ExecutorError> {
        let volume = self.volume;
        if !self.markers.join(volume).exists() {
            return Ok(());
        }

        // The engine copies while it creates the container, so the container proves that the copy
        // is complete.
        let is_copied = self.engine_has(&format!("/containers/{}/json", self.container)).await?;
        if !is_copied {
            return Err(self.temporary(format!(
                "a copy is in progress, or has failed: if this stays, run {remove} on the node, \
                 and {release} if the task then waits for its data",
                remove = remedy::docker_remove_volume(volume),
                release = remedy::release_volume(volume)
            )));
        }

        self.finish().await;
        Ok(())
    }

    /// Marks the volume as incomplete, in a way that survives a crash of the machine.
    fn write_marker(&self) -> io::Result<()> {
        fs::create_dir_all(&self.markers)?;
        write_durable(&self.markers, self.volume, b"", MODE_PRIVATE)
    }

    /// Creates a container that mounts the volume over the content in the image, which makes the
    /// engine copy that content into the volume.
    async fn copy_content(&self, mount_of_task: &Mount) -> Result<(), EngineError> {
        let mut mount = mount_of_task.clone();
        mount.target = Some(format!("/{FILL_FOLDER}"));
        // The task's mount may have options that would prevent the copy.
        mount.read_only = None;
        mount.volume_options.get_or_insert_default().no_copy = None;
        mount.volume_options.get_or_insert_default().subpath = None;

        let body = Box::new(ContainerCreateBody {
            image: Some(local_name(self.image)),
            cmd: Some(vec!["never-started".to_owned()]),
            host_config: Some(HostConfig { mounts: Some(vec![mount]), ..Default::default() }),
            ..Default::default()
        });
        let options = CreateContainerOptionsBuilder::new().name(&self.container).build();

        let create = async |docker: Docker| {
            answers::accepted(docker.create_container(Some(options), *body).await)
        };
        self.node.engine.call(CHANGE_TIMEOUT, create).await
    }

    /// Ends a fill. The marker is removed before the container, because a marker without a container means that the
    /// copy is incomplete. Errors are ignored, because another task may have been faster.
    async fn finish(&self) {
        if fs::remove_file(self.markers.join(self.volume)).is_ok() {
            sync_folder(&self.markers).ok();
        }

        // `v=1` also removes anonymous volumes. The filled volume has a name, and stays.
        let target = format!("/containers/{}?v=1", self.container);
        send(&self.node.engine, Method::DELETE, &target).await.ok();
    }

    /// Whether the engine has the object at a path of its API.
    async fn engine_has(&self, path: &str) -> Result<bool, EngineError> {
        Ok(look_up(&self.node.engine, path).await?.is_some())
    }

    /// Returns an error after which the agent prepares the task again.
    fn temporary(&self, cause: impl Display) -> ExecutorError {
        ExecutorError::Temporary(format!("cannot fill volume {}: {cause}", self.volume))
    }
}
