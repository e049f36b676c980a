//! Lets the simulation show that no decision depends on the sentence of a status. Without the feature `scrambling`,
//! sentences stay as they are.

use std::borrow::Cow;

#[cfg(feature = "scrambling")]
thread_local! {
    static IS_SCRAMBLING: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Scrambles the sentences of all statuses that this thread makes from now on, or ends that.
#[cfg(feature = "scrambling")]
pub fn set_scrambling(is_on: bool) {
    IS_SCRAMBLING.set(is_on);
}

/// Returns a sentence as a status gets it. A scrambled sentence is in capitals, which no code would recognize. It
/// keeps its length, and a second scrambling does not change it, so the same writes are needed.
pub(crate) fn scrambled(sentence: &str) -> Cow<'_, str> {
    #[cfg(feature = "scrambling")]
    if IS_SCRAMBLING.get() {
        return Cow::Owned(sentence.to_ascii_uppercase());
    }
    Cow::Borrowed(sentence)
}
