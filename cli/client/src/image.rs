//! Pins the image of a service to the digest that its tag has now, so that all nodes run the same one.

use protocol::{
    image::has_tag,
    swarm::{GetDistributionRequest, images_client::ImagesClient},
    wire::{Platform, ServiceSpec, task_spec::Runtime},
};

use crate::{Client, Error};

/// An image with its digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedImage {
    /// The name, the tag and the digest.
    pub image: String,
    /// The platforms that it runs on.
    pub platforms: Vec<Platform>,
}

impl Client {
    /// Has the manager look up an image without a digest. `registry_auth` is used only for that.
    pub async fn resolve_image(
        &self,
        image: &str,
        registry_auth: String,
    ) -> Result<PinnedImage, Error> {
        let request = GetDistributionRequest { image: image.to_owned(), registry_auth };
        let found = ImagesClient::new(self.channel.clone()).get_distribution(request).await;
        let found =
            found.map_err(|status| Error::of_call("look-ups of images", status))?.into_inner();
        Ok(PinnedImage::new(image, &found.digest, found.platforms))
    }
}

impl PinnedImage {
    fn new(image: &str, digest: &str, found: Vec<Platform>) -> Self {
        let mut platforms = Vec::new();
        // Attestations have the platform `unknown`.
        for mut platform in found.into_iter().filter(|platform| platform.os != "unknown") {
            // Nodes report variants such as `armv7l`.
            if platform.architecture == "arm" {
                platform.architecture.clear();
            }
            if !platforms.contains(&platform) {
                platforms.push(platform);
            }
        }
        Self {
            image: format!("{image}{}@{digest}", if has_tag(image) { "" } else { ":latest" }),
            platforms,
        }
    }

    /// Sets the image of a spec, and its platforms unless it has some.
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let Some(task) = &mut spec.task else { return };
        let Some(Runtime::Container(container)) = &mut task.runtime else { return };
        let platforms = &mut task.placement.get_or_insert_default().platforms;
        if platforms.is_empty() {
            platforms.clone_from(&self.platforms);
        }
        container.image.clone_from(&self.image);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pinned_image_has_a_tag_and_the_platforms_that_nodes_report() {
        let platform = |(os, architecture): (&str, &str)| Platform {
            os: os.into(),
            architecture: architecture.into(),
        };
        let found =
            [("linux", "amd64"), ("linux", "arm"), ("linux", "arm"), ("unknown", "unknown")];
        let pinned = PinnedImage::new("r:5000/web", "sha256:1", found.map(platform).into());
        assert_eq!(pinned.image, "r:5000/web:latest@sha256:1");
        assert_eq!(pinned.platforms, [("linux", "amd64"), ("linux", "")].map(platform));
    }
}
