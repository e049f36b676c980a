//! `--resolve-image`.

use protocol::{
    finding::{Finding, FindingCode},
    image::{ImageReference, has_tag, is_host},
    wire::ServiceSpec,
};
use swarm_client::{Client, Error, image::PinnedImage, object::task::image};

use super::flags::ServiceChanges;
use crate::{text, value};

/// Looks up the tag of a container's spec. A failure becomes a finding.
async fn resolve(
    client: &Client,
    spec: &ServiceSpec,
    findings: &mut Vec<Finding>,
) -> Option<PinnedImage> {
    spec.container().filter(|container| !is_host(&container.image))?;

    look_up(client, spec).await.inspect_err(|error| findings.push(unresolved(spec, error))).ok()
}

/// Returns the warning for a spec whose look-up has failed.
pub(crate) fn unresolved(spec: &ServiceSpec, error: &Error) -> Finding {
    let image = ImageReference::of(image(spec.task.as_ref())).without_digest;
    let message = format!(
        "image {image} is not resolved to a digest, so nodes may run different versions of it: \
         {error}"
    );

    FindingCode::ImageUnresolved.about(spec.name(), message)
}

/// Asks for the digest that the tag of a spec has now.
pub(crate) async fn look_up(client: &Client, spec: &ServiceSpec) -> Result<PinnedImage, Error> {
    let tag = ImageReference::of(image(spec.task.as_ref())).without_digest;
    client.resolve_image(tag, credentials(spec)).await
}

/// Returns the credentials of a spec for its registry, or else those of `docker login`.
pub(crate) fn credentials(spec: &ServiceSpec) -> String {
    let own = spec.container().and_then(|container| container.pull_options.clone());
    let tag = ImageReference::of(image(spec.task.as_ref())).without_digest;

    let of_login = || value::registry_auth(tag).ok();
    own.map(|options| options.registry_auth).or_else(of_login).unwrap_or_default()
}

/// Whether the image of a spec has a digest.
pub(crate) fn has_digest(spec: &ServiceSpec) -> bool {
    image(spec.task.as_ref()).contains('@')
}

/// Pins the image of a spec to the digest that its tag has now. This needs `--resolve-image`, unless the command
/// names an image that was pushed to the cluster. A digest on the command line is kept. A digest from an earlier
/// pinning is looked up again if the image also has a tag. `before` is the stored spec; `None` for a new service.
pub(super) async fn apply(
    client: &Client,
    changes: &ServiceChanges,
    spec: &mut ServiceSpec,
    before: Option<&ServiceSpec>,
) {
    let command_names_image = before.is_none() || changes.has("image");
    let keeps_digest =
        has_digest(spec) && (command_names_image || !has_tag(image(spec.task.as_ref())));
    let names_cluster_image = command_names_image
        && image(spec.task.as_ref()).starts_with(protocol::cluster_image::PREFIX);
    let wants_digest = names_cluster_image || changes.is_on("resolve-image");
    if !wants_digest || keeps_digest {
        return;
    }

    let mut findings = Vec::new();
    let Some(pinned) = resolve(client, spec, &mut findings).await else {
        return text::findings::print(&findings);
    };
    // Pinning has limited the service to the platforms of its earlier image, which need not fit the new one.
    let is_replaced =
        |old: &ServiceSpec| has_digest(old) && image(old.task.as_ref()) != pinned.image;
    if before.is_some_and(is_replaced)
        && !changes.has("platform")
        && let Some(placement) = spec.task.as_mut().and_then(|task| task.placement.as_mut())
    {
        placement.platforms.clear();
    }
    pinned.apply(spec);
}
