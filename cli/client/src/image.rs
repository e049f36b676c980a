//! Pins the image of a service to the digest that its tag has now, so that all nodes run the same one. Also lists
//! the images that were pushed to the cluster, and finds the platforms on which an image can run.

use protocol::{
    cluster_image,
    image::has_tag,
    swarm::{
        GetDistributionRequest, ImageList, ImageRequest, StoredImage,
        cluster_images_client::ClusterImagesClient, images_client::ImagesClient,
        sharing_client::SharingClient,
    },
    wire::{Platform, ServiceSpec, task_spec::Runtime},
};
use tonic::{Code, transport::Channel};

use crate::{Client, Error, connect::ANSWER_BYTES_MAX};

/// An image with its digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedImage {
    /// The name, the tag and the digest.
    pub image: String,
    /// The platforms that it runs on.
    pub platforms: Vec<Platform>,
}

impl Client {
    /// Returns a client for the images that the cluster keeps itself.
    pub fn images(&self) -> ClusterImagesClient<Channel> {
        ClusterImagesClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Returns a client for the objects that projects share.
    pub fn sharing(&self) -> SharingClient<Channel> {
        SharingClient::new(self.channel.clone())
    }

    /// Returns the images of the cluster that a request selects. The default request selects all.
    pub async fn stored_images(&self, request: ImageRequest) -> Result<ImageList, Error> {
        let answer = self.images().list_images(request).await;
        let missing = |status| Error::of_call("Compose projects and pushed images", status);

        Ok(answer.map_err(missing)?.into_inner())
    }

    /// Asks the manager which digest the tag of `image` has now, and returns the image pinned to that digest. The
    /// credentials in `registry_auth` serve only this request.
    pub async fn resolve_image(
        &self,
        image: &str,
        registry_auth: String,
    ) -> Result<PinnedImage, Error> {
        // An image that was pushed to the cluster is in no registry, so the leader's list has its digest.
        if image.starts_with(cluster_image::PREFIX) {
            let request = ImageRequest { image: image.to_owned(), with_users: false };
            let found = self.stored_images(request).await?.images.pop().unwrap_or_default();
            return Ok(PinnedImage::new(image, &found.digest, Vec::from_iter(found.platform)));
        }

        let request = GetDistributionRequest { image: image.to_owned(), registry_auth };
        let found = ImagesClient::new(self.channel.clone()).get_distribution(request).await;
        let found =
            found.map_err(|status| Error::of_call("look-ups of images", status))?.into_inner();
        Ok(PinnedImage::new(image, &found.digest, found.platforms))
    }
}

/// Whether an error of [`Client::resolve_image`] means that the registry lacks the image.
pub fn is_absence(error: &Error) -> bool {
    error.has_code(Code::NotFound)
}

/// Converts the platforms of an image to those that the scheduler compares with nodes.
fn node_platforms(of_image: impl IntoIterator<Item = Platform>) -> Vec<Platform> {
    let mut platforms = Vec::new();
    for mut platform in of_image {
        // Attestations have the platform `unknown`, and WebAssembly runs on any node.
        if platform.os == "unknown" || platform.os == "wasi" {
            continue;
        }

        // Nodes report a variant such as `armv7l`, which `arm` would not match. An empty architecture matches all.
        if platform.architecture == "arm" {
            platform.architecture.clear();
        }
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    platforms
}

impl PinnedImage {
    /// Pins an image of the cluster by its digest alone, without a tag.
    pub fn of(stored: &StoredImage) -> Self {
        Self { image: stored.pinned(), platforms: node_platforms(stored.platform.clone()) }
    }

    /// Appends a digest to the name of an image, after its tag or the default tag.
    fn new(image: &str, digest: &str, found: Vec<Platform>) -> Self {
        let default_tag = if has_tag(image) { "" } else { ":latest" };
        Self { image: format!("{image}{default_tag}@{digest}"), platforms: node_platforms(found) }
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
