//! The specs of a revision in the store. They can exceed a transaction, so they are stored in parts, under
//! `STACK/CONTENT/NUMBER`. Part 0 is written last, with the revision, and deleted last. Also finds the parts that
//! no revision needs any more.

use std::time::Duration;

use actors_state::store::View;
use bytes::Bytes;
use project_plan::facts::places_or_lifted;
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    swarm::{StackContent, StackPart, StackRevision},
    wire::ServiceSpec,
};

use crate::control::Error;

/// The size of a full part. Two parts fit into a transaction beside the largest stack.
const PART_BYTES: usize = 256 << 10;

/// How long parts wait for their revision.
pub(super) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// A part with its key.
pub type KeyedPart = (String, StackPart);

/// Returns the keys of the parts of a revision, such as `shop/CONTENT_ID/0`. Even empty content has one part.
pub(super) fn keys(stack: &str, revision: &StackRevision) -> impl Iterator<Item = String> {
    let last = revision.content_bytes / PART_BYTES as u64;
    (0..=last).map(move |number| format!("{stack}/{}/{number}", revision.content_id))
}

/// Encodes the content of a revision, and cuts it into the parts to store.
pub(super) fn split(
    stack: &str,
    revision: &StackRevision,
    content: &StackContent,
) -> Vec<KeyedPart> {
    let mut rest = Bytes::from(content.encode_to_vec());
    let mut parts = Vec::new();
    for key in keys(stack, revision) {
        let data = rest.split_to(PART_BYTES.min(rest.len()));
        parts.push((key, StackPart { data }));
    }
    parts
}

/// Reads the specs of a revision, with their facts. Fails if a part is missing or cannot be decoded.
pub fn load(view: &View, stack: &str, revision: &StackRevision) -> Result<StackContent, Error> {
    let lost = || {
        let number = revision.number;
        Error::Internal(format!("the specs of revision {number} are lost: deploy the stack again"))
    };

    let mut parts = Vec::new();
    for key in keys(stack, revision) {
        parts.push(view.state::<StackPart>(&key).ok_or_else(lost)?.data);
    }
    let mut content = StackContent::decode(parts.concat().as_slice()).map_err(|_| lost())?;

    lift(view, stack, &mut content);
    Ok(content)
}

/// Adds the facts that the revisions of release 0.6 lack. Stored content never changes, because its ID identifies a release.
fn lift(view: &View, stack: &str, content: &mut StackContent) {
    let record = view.project(stack);

    for spec in content.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        spec.record_facts();
        if let Some(record) = &record {
            spec.set_places(places_or_lifted(spec, spec.name(), record));
        }
    }
}

/// Returns the specs of all services in the content of a revision.
pub fn specs(content: &StackContent) -> impl Iterator<Item = &ServiceSpec> {
    content.services.iter().filter_map(|service| service.spec.as_ref())
}

/// A stored part that no revision needs.
pub(super) struct UnusedPart {
    pub(super) key: String,
    /// False while the part may belong to an upload whose revision is yet to be stored.
    pub(super) can_be_deleted: bool,
}

/// Returns the parts of a stack that none of its revisions needs, in the order of their keys.
pub(super) fn unused(
    view: &View,
    stack: &str,
    revisions: &[StackRevision],
    now: Timestamp,
) -> Vec<UnusedPart> {
    let mut unused = Vec::new();
    for (key, resource) in view.states::<StackPart>(&format!("{stack}/")) {
        let Some((prefix, _number)) = key.rsplit_once('/') else { continue };
        let Some((owner, content_id)) = prefix.split_once('/') else { continue };
        if owner != stack || revisions.iter().any(|revision| revision.content_id == content_id) {
            continue;
        }

        // Part 0 is written together with the revision, so it shows that the upload has ended.
        let has_upload_ended = view.state_version::<StackPart>(&format!("{prefix}/0")).is_some();
        let age = now.seconds.abs_diff(resource.meta.updated_at.unwrap_or_default().seconds);
        let can_be_deleted = has_upload_ended || age >= UPLOAD_TIMEOUT.as_secs();
        unused.push(UnusedPart { key: key.to_owned(), can_be_deleted });
    }
    unused
}
