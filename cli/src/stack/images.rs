//! Pins the images of a stack.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use compose::StackService;
use futures_util::{StreamExt, stream};
use protocol::{
    finding::Finding,
    wire::{Service, ServiceSpec},
};
use rollout::compare::named_image;
use swarm_client::{Client, object::task::image};

use crate::{
    annotations,
    service::pinning::{has_digest, resolve},
};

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

/// Looks up each tag once. A service whose tag has not moved, or cannot be looked up, stays as it is, and
/// inherits its digest later.
pub(super) async fn pin(
    client: &Client,
    resolution: ImageResolution,
    services: &mut [StackService],
    pulled_always: &BTreeSet<String>,
    running: &BTreeMap<String, Service>,
) -> Vec<Finding> {
    let before = |spec: &ServiceSpec| {
        running.get(annotations::name(spec.annotations.as_ref()))?.spec.as_ref()
    };
    let is_due = |spec: &&mut ServiceSpec| match resolution {
        _ if has_digest(spec) => false,
        ImageResolution::Always => true,
        ImageResolution::Changed => {
            let is_cluster_image =
                image(spec.task.as_ref()).starts_with(protocol::cluster_image::PREFIX);
            let follows_its_tag = is_cluster_image || pulled_always.contains(spec.name());
            follows_its_tag || before(spec).is_none_or(|old| named_image(old) != named_image(spec))
        }
        ImageResolution::Never => false,
    };

    let mut by_image = BTreeMap::<String, Vec<_>>::new();
    for spec in services.iter_mut().map(|service| &mut service.spec).filter(is_due) {
        by_image.entry(image(spec.task.as_ref()).to_owned()).or_default().push(spec);
    }

    let pin = async |specs: Vec<&mut ServiceSpec>| {
        let mut findings = Vec::new();
        let Some(pinned) = resolve(client, specs[0], &mut findings).await else { return findings };
        for spec in specs {
            let is_same = |old: &ServiceSpec| {
                image(old.task.as_ref()) == pinned.image && named_image(old) == named_image(spec)
            };
            if !before(spec).is_some_and(is_same) {
                pinned.apply(spec);
            }
        }
        findings
    };
    stream::iter(by_image.into_values()).map(pin).buffer_unordered(LOOKUPS_MAX).concat().await
}
