//! The cases that do not pass under `swarmctl`, from `exceptions.tsv`.

use std::collections::BTreeMap;

use super::side::{Tool, Verdict};

const TABLE: &str = include_str!("exceptions.tsv");

/// How a case must end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expectation {
    pub(super) verdict: Verdict,
    /// What the tool must say.
    pub(super) text: Option<&'static str>,
}

pub(super) struct Exceptions(BTreeMap<&'static str, Expectation>);

impl Exceptions {
    /// Fails for a row that is malformed, or names none of the cases.
    pub(super) fn read(cases: &[String]) -> Self {
        let mut by_case = BTreeMap::new();
        for row in TABLE.lines().filter(|row| !row.starts_with('#')) {
            let fields = Vec::from_iter(row.split('\t'));
            assert!(cases.iter().any(|case| case == fields[0]), "there is no such case: {row}");

            let expectation = match fields[1..] {
                ["refused", text] => Expectation { verdict: Verdict::Refused, text: Some(text) },
                ["warned", text] => Expectation { verdict: Verdict::Differed, text: Some(text) },
                ["healed", _reason] => Expectation { verdict: Verdict::Differed, text: None },
                _ => panic!("exceptions.tsv has a malformed row: {row}"),
            };
            by_case.insert(fields[0], expectation);
        }
        Self(by_case)
    }

    pub(super) fn expectation(&self, case: &str, tool: Tool) -> Expectation {
        let exception = self.0.get(case).filter(|_| tool == Tool::Swarmctl);
        exception.copied().unwrap_or(Expectation { verdict: Verdict::Passed, text: None })
    }
}
