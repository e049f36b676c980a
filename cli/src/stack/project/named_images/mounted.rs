//! Finds the images that services mount, by the same rules as those that they run.

use compose::Stack;
use protocol::{
    cluster_image,
    container_option::{IMAGE_MOUNT, ImageMount},
    wire::{Service, ServiceSpec},
};
use swarm_client::{Error, image::PinnedImage, object::task::image};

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
    /// Rewrites the mounts with `type: image` of each service. If the mounted name, such as `assets:1`, stands for a build or an
    /// image of this machine, the mount gets the reference of that image in the cluster.
    ///
    /// The name as written is kept in the facts of the service, a part of its spec. The next deployment reads it there to
    /// find out which image is deployed under that name.
    pub(crate) async fn assign_mounted_images(
        &mut self,
        stack: &mut Stack,
        running: &[Service],
        resolution: ImageResolution,
    ) -> Result<(), Error> {
        for service in &mut stack.services {
            // The mounts are read from this copy while the spec itself is rewritten.
            let in_files = service.spec.clone();
            let Some(as_written) = in_files.container() else { continue };
            let Some(container) = service.spec.container_mut() else { continue };

            // All image mounts are removed, and added again with their resolved images.
            container.remove_option(IMAGE_MOUNT);
            for mount in as_written.image_mounts() {
                let deployed = deployed_image(running, &in_files, mount);
                let search =
                    self.reference_for(mount.image, in_files.clone(), &deployed, resolution);
                let found = Box::pin(search).await?;
                container
                    .add_image_mount(&found, mount.subpath, mount.target)
                    .map_err(Error::Failed)?;
            }

            for mount in as_written.image_mounts() {
                service.spec.edit_facts(|facts| {
                    facts.mounted_images.insert(mount.target.to_owned(), mount.image.to_owned());
                });
            }
        }
        Ok(())
    }

    /// Returns the image that a service with this spec would run under a name.
    async fn reference_for(
        &mut self,
        name: &str,
        mut spec: ServiceSpec,
        deployed: &DeployedImage,
        resolution: ImageResolution,
    ) -> Result<String, Error> {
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

        self.choose_and_assign(&mut spec, local.as_ref(), deployed, resolution).await?;
        Ok(image(spec.task.as_ref()).to_owned())
    }
}

/// Returns the image of the cluster that a deployed service mounts under the same name.
fn deployed_image(
    running: &[Service],
    wanted: &ServiceSpec,
    mount: ImageMount<'_>,
) -> DeployedImage {
    let mut specs = running.iter().filter_map(|service| service.spec.as_ref());
    let deployed = specs.find(|spec| {
        let facts = spec.facts();
        let name_in_files = facts.mounted_images.get(mount.target).map(String::as_str);
        spec.name() == wanted.name() && name_in_files == Some(mount.image)
    });
    let mut mounts = deployed
        .and_then(ServiceSpec::container)
        .into_iter()
        .flat_map(|container| container.image_mounts());

    match mounts
        .find(|old| old.target == mount.target && old.image.starts_with(cluster_image::PREFIX))
    {
        Some(old) => DeployedImage::Cluster(PinnedImage {
            image: old.image.to_owned(),
            platforms: Vec::new(),
        }),
        None => DeployedImage::Nothing,
    }
}
