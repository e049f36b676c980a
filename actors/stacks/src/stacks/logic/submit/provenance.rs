//! What a revision records about the origin of its specs: their commit and their images. All revisions of a stack are
//! stored in one object, so both are limited.

use std::collections::BTreeSet;

use protocol::{
    swarm::{ProjectFacts, StackContent},
    wire::ServiceSpec,
};
use rollout::compare::named_image;

const COMMIT_CHARS_MAX: usize = 80;
const IMAGES_MAX: usize = 20;
const IMAGE_CHARS_MAX: usize = 200;

pub(super) fn commit(facts: &ProjectFacts) -> String {
    facts.commit.chars().take(COMMIT_CHARS_MAX).collect()
}

/// Returns the first images in alphabetical order, each once.
pub(super) fn images(content: &StackContent) -> Vec<String> {
    let specs = content.services.iter().filter_map(|service| service.spec.as_ref());
    let names = BTreeSet::from_iter(specs.filter_map(image_in_files));

    let first = names.into_iter().take(IMAGES_MAX);
    first.map(|name| name.chars().take(IMAGE_CHARS_MAX).collect()).collect()
}

fn image_in_files(spec: &ServiceSpec) -> Option<&String> {
    named_image(spec).or_else(|| Some(&spec.container()?.image))
}
