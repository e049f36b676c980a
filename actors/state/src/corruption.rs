//! Corrupted input for the property tests of decoders. Damaged valid bytes reach more code of a
//! decoder than random bytes.

use proptest::{collection::vec, option, prelude::*, sample::Index};

/// Some replaced bytes, and optionally a truncated end.
#[derive(Clone, Debug)]
pub(crate) struct Corruption {
    replaced: Vec<(Index, u8)>,
    kept: Option<Index>,
}

/// Generates any corruption, including none.
pub(crate) fn corruption() -> impl Strategy<Value = Corruption> {
    let kept = option::weighted(0.2, any::<Index>());
    (vec(any::<(Index, u8)>(), 0..8), kept)
        .prop_map(|(replaced, kept)| Corruption { replaced, kept })
}

impl Corruption {
    /// Returns the corrupted bytes.
    pub(crate) fn apply_to(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if bytes.is_empty() {
            return bytes;
        }
        for (at, by) in &self.replaced {
            let at = at.index(bytes.len());
            bytes[at] = *by;
        }
        if let Some(kept) = self.kept {
            bytes.truncate(kept.index(bytes.len()));
        }
        bytes
    }
}
