//! Scans a store a few objects at a time, in the order in which resources are allocated.

use actors_state::store::View;
use protocol::{
    id::Id,
    objects::{Kind, Object},
};

/// The kinds of objects that hold resources.
const KINDS: [Kind; 4] = [Kind::Network, Kind::Node, Kind::Service, Kind::Task];

/// The position of a scan: all kinds before `at` are complete, and the kind `at` up to the object `after`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ScanCursor {
    at: usize,
    after: Option<Id>,
}

/// The position at the end.
impl Default for ScanCursor {
    fn default() -> Self {
        Self { at: KINDS.len(), after: None }
    }
}

impl ScanCursor {
    /// Starts at a kind.
    pub(super) fn from(kind: Kind) -> Self {
        let at = KINDS.iter().position(|of| *of == kind).unwrap_or(KINDS.len());
        Self { at, after: None }
    }

    /// Whether the scan of a kind is complete.
    pub(super) fn has_passed(&self, kind: Kind) -> bool {
        KINDS[self.at..].iter().all(|of| *of != kind)
    }

    /// Whether the scan has passed the position of an object. The object does not have to exist.
    pub(super) fn has_visited(&self, kind: Kind, id: &Id) -> bool {
        let is_at = KINDS.get(self.at) == Some(&kind);
        self.has_passed(kind) || is_at && self.after.as_ref().is_some_and(|after| id <= after)
    }

    /// The next objects, at most `steps`; each takes one step. The scan does not return to objects that
    /// change after it has passed them.
    pub(super) fn next(&mut self, view: &View, steps: &mut usize) -> Vec<Object> {
        let mut objects = Vec::new();
        while *steps > 0
            && let Some(kind) = KINDS.get(self.at)
        {
            let page = view.page(*kind, self.after.as_ref(), *steps);
            *steps -= page.len();
            match page.last().filter(|_| *steps == 0) {
                Some(last) => self.after = Some(last.id().clone()),
                None => *self = Self { at: self.at + 1, after: None },
            }
            objects.extend(page);
        }
        objects
    }
}
