//! A wire status has a sentence and its reason in two fields. Agents make these statuses, and must set both at once.

use crate::{assert_none, sources::sources};

/// What changes a sentence, and would leave its earlier reason.
const WRITES_OF_TEXT: [&str; 6] = [
    "status.err =",
    "status.err.clear(",
    "&mut status.err",
    "status.message =",
    "status.message.clear(",
    "&mut status.message",
];

#[test]
fn agents_replace_a_sentence_together_with_its_reason() {
    let mut complaints = Vec::new();

    for source in sources().iter() {
        if !source.path.starts_with("actors/agent/src/") || source.path.contains("tests") {
            continue;
        }
        let found = WRITES_OF_TEXT.iter().filter(|write| source.shipped().contains(**write));
        complaints.extend(found.map(|write| format!("{}: {write}", source.path)));
    }

    assert_none("call `set_message`, `set_error` or `clear_error`", &complaints);
}
