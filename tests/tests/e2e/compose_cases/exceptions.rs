//! The cases that need not pass, from `exceptions.tsv`.

use std::collections::{BTreeMap, BTreeSet};

use super::side::{Side, Tool};

const TABLE: &str = include_str!("exceptions.tsv");

#[derive(Default)]
pub(super) struct Exceptions {
    without_control: BTreeSet<&'static str>,
    refusals: BTreeMap<&'static str, Refusal>,
}

struct Refusal {
    /// What the error of `swarmctl` must contain.
    text: &'static str,
    /// The name of the side that refuses, unless both do.
    only_side: Option<&'static str>,
}

impl Exceptions {
    /// Fails for a row that is malformed, or names none of the cases.
    pub(super) fn read(cases: &[String]) -> Self {
        let mut exceptions = Self::default();
        for row in TABLE.lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
            let fields = Vec::from_iter(row.trim_end().split('\t'));
            assert!(cases.iter().any(|case| case == fields[0]), "there is no such case: {row}");

            match fields[..] {
                [case, "no-control", _reason] => {
                    exceptions.without_control.insert(case);
                }
                [case, "refused", text] | [case, "refused", text, "manager" | "context"] => {
                    let only_side = fields.get(3).copied();
                    exceptions.refusals.insert(case, Refusal { text, only_side });
                }
                _ => panic!("exceptions.tsv has a malformed row: {row}"),
            }
        }
        exceptions
    }

    pub(super) fn has_control(&self, case: &str) -> bool {
        !self.without_control.contains(case)
    }

    /// Returns the text with which a side must refuse a case, or `None` if the case must pass.
    pub(super) fn refusal(&self, case: &str, side: &Side) -> Option<&'static str> {
        let refusal = self.refusals.get(case)?;
        let is_for_side = refusal.only_side.is_none_or(|name| name == side.name);
        (side.tool == Tool::Swarmctl && is_for_side).then_some(refusal.text)
    }
}
