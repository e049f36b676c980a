//! The decision on one object, and its transaction.

use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::Id,
    objects::{Kind, Object},
};

use super::state::AllocationKey;

/// Identifies a decision: the key, and the version of the object that was read.
pub(crate) type AllocationRef = (AllocationKey, u64);

/// The new content of one object.
#[derive(Clone, Debug)]
pub(crate) struct AllocationDecision {
    pub(crate) due: AllocationKey,
    /// The object, with the version that was read.
    pub(crate) object: Object,
    /// Other objects that the decision depends on, with the versions that were read.
    pub(crate) preconditions: Vec<(Kind, Id, u64)>,
}

impl AllocationDecision {
    pub(crate) fn decided(&self) -> AllocationRef {
        (self.due.clone(), self.object.meta().version)
    }
}

/// Writes the decisions whose versions are unchanged in the speculative state, and returns the others.
pub(crate) fn write(
    tx: &mut Transaction,
    decisions: Vec<AllocationDecision>,
) -> Result<Vec<AllocationRef>, Error> {
    let mut failed = Vec::new();
    for decision in decisions {
        let decided = decision.decided();
        let AllocationDecision { object, preconditions: premises, .. } = decision;
        let is_same = |kind, id: &Id, version| is_version(tx, kind, id, version);
        let version = object.meta().version;
        let applies = is_same(object.kind(), object.id(), version)
            && premises.iter().all(|(kind, id, version)| is_same(*kind, id, *version));
        if applies {
            tx.update(object)?;
        } else {
            failed.push(decided);
        }
    }
    Ok(failed)
}

fn is_version(view: &View, kind: Kind, id: &Id, version: u64) -> bool {
    view.get(kind, id).is_some_and(|stored| stored.meta().version == version)
}
