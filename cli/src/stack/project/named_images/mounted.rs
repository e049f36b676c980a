//! Finds the images that services mount, by the same rules as those that they run.

use compose::Stack;
use protocol::{container_option::IMAGE_MOUNT, wire::ServiceSpec};
use swarm_client::{Error, object::task::image};

use super::{
    INSPECTION_TIMEOUT,
    logic::{DeployedImage, LocalImage},
};
use crate::{
    image::stored_name,
    stack::{
        images::ImageResolution,
        project::{builds::ProjectImages, local_engine},
    },
};

impl ProjectImages<'_> {
    /// Replaces each name that stands for a build or a local image by that image in the cluster.
    pub(crate) async fn find_mounted(&mut self, stack: &mut Stack) -> Result<(), Error> {
        for service in &mut stack.services {
            let in_files = service.spec.clone();
            let Some((named, container)) = in_files.container().zip(service.spec.container_mut())
            else {
                continue;
            };

            container.remove_option(IMAGE_MOUNT);
            for mount in named.image_mounts() {
                let found = Box::pin(self.reference_for(mount.image, in_files.clone())).await?;
                container
                    .add_image_mount(&found, mount.subpath, mount.target)
                    .map_err(Error::Failed)?;
            }
        }
        Ok(())
    }

    /// Returns the image that a new service with this spec would run under a name.
    async fn reference_for(&mut self, name: &str, mut spec: ServiceSpec) -> Result<String, Error> {
        if let Some(built) = self.built.get(&stored_name(name)) {
            return Ok(built.stored.pinned());
        }

        let inspections =
            local_engine::inspect_all([name].into(), INSPECTION_TIMEOUT).await.unwrap_or_default();
        let local = inspections.get(name).map(|inspection| LocalImage::read(name, inspection));

        let container = spec.container_mut().expect("it mounts the image");
        container.image = name.to_owned();
        // The credentials of the service may be those of another registry.
        container.pull_options = None;

        Box::pin(self.find_one(
            &mut spec,
            local.as_ref(),
            &DeployedImage::Nothing,
            ImageResolution::Changed,
        ))
        .await?;
        Ok(image(spec.task.as_ref()).to_owned())
    }
}
