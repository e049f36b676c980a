//! Pins the images of a stack.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use compose::{Place, Stack, StackService};
use futures_util::{StreamExt, stream};
use protocol::{
    cluster_image,
    finding::Finding,
    image::is_host,
    swarm::{FindImagesRequest, projects_client::ProjectsClient},
    wire::{Service, ServiceSpec},
};
use rollout::compare::named_image;
use swarm_client::{
    Client, Error,
    convergence::{POLL_TIMEOUT, within},
    image::is_absence,
    object::task::image,
};

use crate::service::pinning::{has_digest, look_up, unresolved};

/// The most images about which the leader asks the nodes at once.
const ABSENT_IMAGES_MAX: usize = 256;

/// How many images are looked up at once.
const LOOKUPS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum ImageResolution {
    /// For every service; a service is updated if its tag now points to another image
    Always,
    /// Only for new services, and for services whose image has changed in the compose files
    Changed,
    /// Never; services keep the digests that they have
    Never,
}

/// A look-up that has failed.
struct UnresolvedImage {
    name: String,
    warning: Finding,
    /// Where a service that does not run the image yet names it, if the registry has said that it lacks the image.
    missing_at: Option<Place>,
}

/// The look-ups of one deployment.
struct Lookups<'l> {
    client: &'l Client,
    running: &'l BTreeMap<String, Service>,
}

/// Looks up each tag once. A service whose tag has not moved, or cannot be looked up, stays as it is, and inherits its
/// digest later. Fails if a project needs an image that neither its registry nor any node has.
pub(super) async fn pin(
    client: &Client,
    resolution: ImageResolution,
    stack: &mut Stack,
    running: &BTreeMap<String, Service>,
) -> Result<Vec<Finding>, Error> {
    let lookups = Lookups { client, running };

    let mut by_image = BTreeMap::<String, Vec<_>>::new();
    for service in &mut stack.services {
        if lookups.is_due(&service.spec, resolution, &stack.pulled_always) {
            let name = image(service.spec.task.as_ref()).to_owned();
            by_image.entry(name).or_default().push(service);
        }
    }

    let outcomes = stream::iter(by_image).map(|(name, services)| lookups.pin(name, services));
    let outcomes: Vec<_> = outcomes.buffered(LOOKUPS_MAX).collect().await;
    let failures = Vec::from_iter(outcomes.into_iter().flatten());

    if stack.project_folder.is_some() {
        check_on_nodes(client, &failures).await?;
    }
    Ok(failures.into_iter().map(|failure| failure.warning).collect())
}

impl Lookups<'_> {
    fn deployed(&self, spec: &ServiceSpec) -> Option<&ServiceSpec> {
        self.running.get(spec.name())?.spec.as_ref()
    }

    /// Whether a service is new, or has had another name for its image.
    fn has_new_image(&self, spec: &ServiceSpec) -> bool {
        self.deployed(spec).is_none_or(|old| named_image(old) != named_image(spec))
    }

    fn is_due(
        &self,
        spec: &ServiceSpec,
        resolution: ImageResolution,
        pulled_always: &BTreeSet<String>,
    ) -> bool {
        let name = image(spec.task.as_ref());
        if has_digest(spec) || is_host(name) {
            return false;
        }

        let follows_its_tag =
            name.starts_with(cluster_image::PREFIX) || pulled_always.contains(spec.name());
        match resolution {
            ImageResolution::Always => true,
            ImageResolution::Changed => follows_its_tag || self.has_new_image(spec),
            ImageResolution::Never => false,
        }
    }

    /// Pins the services that name one image. Returns the failure, if the look-up fails.
    async fn pin(&self, name: String, services: Vec<&mut StackService>) -> Option<UnresolvedImage> {
        let pinned = match look_up(self.client, &services[0].spec).await {
            Ok(pinned) => pinned,
            Err(error) => {
                let warning = unresolved(&services[0].spec, &error);
                let is_absent = is_absence(&error) && !name.starts_with(cluster_image::PREFIX);
                let in_need = services.iter().find(|service| self.has_new_image(&service.spec));
                let missing_at = in_need.filter(|_| is_absent).map(|service| service.place.clone());
                return Some(UnresolvedImage { name, warning, missing_at });
            }
        };

        for spec in services.into_iter().map(|service| &mut service.spec) {
            let deployed_image = self.deployed(spec).map(|old| image(old.task.as_ref()));
            if self.has_new_image(spec) || deployed_image != Some(&pinned.image) {
                pinned.apply(spec);
            }
        }
        None
    }
}

/// Fails if no node has an image that its registry lacks. Without an answer, the nodes may have it. This needs no pull, so
/// a dry run finds a wrong name too.
async fn check_on_nodes(client: &Client, failures: &[UnresolvedImage]) -> Result<(), Error> {
    let missing = failures.iter().filter(|failure| failure.missing_at.is_some());
    let names = Vec::from_iter(missing.take(ABSENT_IMAGES_MAX).map(|one| one.name.clone()));
    if names.is_empty() {
        return Ok(());
    }

    let mut leader = ProjectsClient::new(client.channel.clone());
    let search = async { Ok(leader.find_images(FindImagesRequest { names }).await?) };
    let Ok(answer) = within(POLL_TIMEOUT, search).await else { return Ok(()) };

    for UnresolvedImage { name, missing_at, .. } in failures {
        if let Some(place) = missing_at
            && answer.get_ref().absent_names.contains(name)
        {
            let text = format!(
                "the image {name} is neither in its registry nor on a node, so nothing was \
                 deployed: push the image or correct its name"
            );
            return Err(place.diagnostic(text).into());
        }
    }
    Ok(())
}
