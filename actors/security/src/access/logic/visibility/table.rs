//! Reads `fields.tsv`, which has a decision for each field that a response to a viewer can contain.

use std::collections::BTreeMap;

const TABLE: &str = include_str!("fields.tsv");

/// What a viewer gets of a field. The table has these names in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// The value. If that is a message, its own rows apply to its fields.
    Shown,
    /// An error up to its cause, which can quote a hook, a health check or a hidden value.
    Summary,
    /// The keys of a map of texts, without their values.
    Keys,
    /// Each `NAME=value` up to the sign.
    Names,
    /// A command without its arguments. All fields of a message with this rule form one command, in the order of their
    /// numbers.
    Program,
    /// A map of labels. The label that repeats the options of containers is treated like [`Self::Options`].
    Labels,
    /// The options of a container, without the values of hooks, annotations and storage options.
    Options,
    /// Nothing.
    Hidden,
}

impl Rule {
    fn named(name: &str) -> Option<Self> {
        match name {
            "shown" => Some(Self::Shown),
            "summary" => Some(Self::Summary),
            "keys" => Some(Self::Keys),
            "names" => Some(Self::Names),
            "program" => Some(Self::Program),
            "labels" => Some(Self::Labels),
            "options" => Some(Self::Options),
            "hidden" => Some(Self::Hidden),
            _ => None,
        }
    }
}

/// The rules by the full name of a field, such as `swarm.v1.ContainerExit.error`.
pub(super) type Decisions = BTreeMap<String, Rule>;

/// Returns the content of the table. Panics if it is malformed, which the tests rule out.
pub(super) fn decisions() -> Decisions {
    let mut decisions = Decisions::new();

    for row in TABLE.lines().skip(1) {
        let mut words = row.split_whitespace();
        let message = words.next().expect("a row begins with a message");
        let rule = words.next().and_then(Rule::named).expect("a rule follows the message");

        for field in words {
            let earlier = decisions.insert(format!("{message}.{field}"), rule);
            assert!(earlier.is_none(), "{message}.{field} has two rules");
        }
    }
    decisions
}
