//! The specs of a revision in the store. They can exceed a transaction, so they are stored in parts, under
//! `STACK/CONTENT/NUMBER`. Part 0 is written last, with the revision, and deleted last.

use std::time::Duration;

use actors_state::store::View;
use bytes::Bytes;
use prost::Message;
use prost_types::Timestamp;
use protocol::swarm::{StackContent, StackPart, StackRevision};

use crate::control::Error;

/// Two parts fit into a transaction beside the largest stack.
const PART_BYTES: usize = 256 << 10;

/// How long parts wait for their revision.
pub(super) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// A part with its key.
pub type KeyedPart = (String, StackPart);

/// The keys of the parts of a revision; at least one.
pub(super) fn keys(stack: &str, revision: &StackRevision) -> impl Iterator<Item = String> {
    (0..=revision.content_bytes / PART_BYTES as u64)
        .map(move |number| format!("{stack}/{}/{number}", revision.content_id))
}

pub(super) fn split(
    stack: &str,
    revision: &StackRevision,
    content: &StackContent,
) -> Vec<KeyedPart> {
    let mut rest = Bytes::from(content.encode_to_vec());
    keys(stack, revision)
        .map(|key| (key, StackPart { data: rest.split_to(PART_BYTES.min(rest.len())) }))
        .collect()
}

/// Reads the specs of a revision.
pub fn load(view: &View, stack: &str, revision: &StackRevision) -> Result<StackContent, Error> {
    let parts: Option<Vec<_>> =
        keys(stack, revision).map(|key| Some(view.state::<StackPart>(&key)?.data)).collect();
    parts.and_then(|parts| StackContent::decode(&*parts.concat()).ok()).ok_or_else(|| {
        Error::Internal(format!(
            "the specs of revision {} are lost: deploy the stack again",
            revision.number
        ))
    })
}

/// Returns the parts that none of the revisions needs, each with whether it can be deleted now.
pub(super) fn unused(
    view: &View,
    stack: &str,
    revisions: &[StackRevision],
    now: Timestamp,
) -> Vec<(String, bool)> {
    let parts = view.states::<StackPart>(&format!("{stack}/")).filter_map(|(key, resource)| {
        let (content, _) = key.rsplit_once('/')?;
        let (owner, id) = content.split_once('/')?;
        let was_committed = view.state_version::<StackPart>(&format!("{content}/0")).is_some();
        let age = now.seconds.abs_diff(resource.meta.updated_at.unwrap_or_default().seconds);
        let is_unused = owner == stack && revisions.iter().all(|it| it.content_id != id);
        is_unused.then(|| (key.to_owned(), was_committed || age >= UPLOAD_TIMEOUT.as_secs()))
    });
    parts.collect()
}
