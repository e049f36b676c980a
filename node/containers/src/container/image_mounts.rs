//! Gets and mounts the images that a container has besides its own.

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    ClientVersion,
    models::{Mount, MountImageOptions, MountType},
};

use super::TaskContainer;
use crate::{
    engine::answers,
    images::is_present,
    plan::{ContainerPlan, local_name},
    read,
};

const MOUNTS_IMAGES_SINCE: ClientVersion = ClientVersion { major_version: 1, minor_version: 48 };

/// The credentials of a task are for the registry of its own image.
const NO_REGISTRY_AUTH: &str = "";

impl TaskContainer {
    pub(super) async fn mount_images(&self, plan: &mut ContainerPlan) -> Result<(), ExecutorError> {
        for mount in self.mounted_images().await? {
            plan.body
                .host_config
                .get_or_insert_default()
                .mounts
                .get_or_insert_default()
                .push(mount);
        }
        Ok(())
    }

    /// Returns the mounts once the engine has their images.
    pub(super) async fn mounted_images(&self) -> Result<Vec<Mount>, ExecutorError> {
        let mut mounts = Vec::new();
        for mount in self.task.container().into_iter().flat_map(|spec| spec.image_mounts()) {
            if self.node.engine.version().await? < MOUNTS_IMAGES_SINCE {
                let text = "a mount with `type: image` needs Docker Engine 28: upgrade the engine";
                return Err(ExecutorError::Failed(text.to_owned()));
            }

            let subpath = Some(mount.subpath.to_owned()).filter(|subpath| !subpath.is_empty());
            mounts.push(Mount {
                typ: Some(MountType::IMAGE),
                source: Some(self.short_image_id(mount.image).await?),
                target: Some(mount.target.to_owned()),
                read_only: Some(true),
                image_options: Some(MountImageOptions { subpath }),
                ..Mount::default()
            });
        }
        Ok(mounts)
    }

    /// Engines name a file after the source of such a mount, and a reference with a digest is too long for that.
    async fn short_image_id(&self, image: &str) -> Result<String, ExecutorError> {
        let engine = &self.node.engine;
        if !is_present(engine, image).await? {
            self.node.images.ensure(image, NO_REGISTRY_AUTH).await?;
        }

        let target = format!("/images/{}/json", local_name(image));
        let inspection = read(engine, |docker| answers::get(docker, &target)).await?;
        Ok(format!("{:.16}", answers::text(&inspection["Id"]).trim_start_matches("sha256:")))
    }
}
