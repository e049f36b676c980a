//! How sequences end, and the report of all of them.

use std::collections::{BTreeMap, BTreeSet};

use super::{judge::Gain, sequence::Sequence};

/// At most one of this many steps may be refused.
const STEPS_PER_REFUSAL_MIN: usize = 20;

/// With fewer steps, as in the replay of one seed, the share of refusals is a matter of luck.
const STEPS_FOR_SHARE_MIN: usize = 100;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum FailureKind {
    /// Only the container of Compose reads a token.
    MissingTokens,
    /// Only the container of `swarmctl` reads a token, and that is no gain.
    ExtraTokens,
    /// `swarmctl` has refused a command that loses nothing under Compose.
    NeedlessRefusal,
    /// A command of `swarmctl` has failed after it had changed containers or their files.
    FailureAfterChange,
    OtherContainers,
    OtherExitCode,
    OtherAnswerOnPort,
    /// The test could not take a step, or the step has gone wrong under Compose too.
    BrokenStep,
}

/// Why a sequence has ended before its last step.
pub(super) enum EarlyEnd {
    /// `swarmctl` has refused a step, and Compose has shown this loss. The sides differ from then on.
    Refused {
        loss: String,
    },
    Failed {
        kind: FailureKind,
        details: String,
    },
}

/// What has happened in one sequence.
#[derive(Default)]
pub(super) struct Outcome {
    /// Includes the step that has ended the sequence.
    pub(super) steps_taken: usize,
    pub(super) gains: BTreeSet<Gain>,
    /// The commands, with the output of `swarmctl`.
    pub(super) transcript: String,
    pub(super) early_end: Option<EarlyEnd>,
}

impl Outcome {
    /// Returns one line, or for a failure all that is needed to understand it.
    pub(super) fn describe(&self, sequence: &Sequence) -> String {
        let heading = self.heading(sequence);
        match &self.early_end {
            None => format!("== passed {heading}"),
            Some(EarlyEnd::Refused { loss }) => format!("== refused {heading}\n   Compose: {loss}"),
            Some(EarlyEnd::Failed { kind, details }) => {
                let project = sequence.project.compose_file();
                let transcript = &self.transcript;
                format!("== FAILED {heading}\n{project}\n{transcript}\n{kind:?}: {details}\n")
            }
        }
    }

    fn heading(&self, sequence: &Sequence) -> String {
        let name = match sequence.seed {
            Some(seed) => format!("`just compare 1 {seed}`"),
            None => "a fixed sequence".to_owned(),
        };
        format!("{name}: {:?} {:?}", sequence.origin, &sequence.steps[..self.steps_taken])
    }
}

#[derive(Default)]
pub(super) struct Report {
    sequences: usize,
    steps: usize,
    refusals: usize,
    /// The number of sequences that have shown each gain.
    gains: BTreeMap<Gain, usize>,
    failures: BTreeMap<FailureKind, Vec<String>>,
}

impl Report {
    pub(super) fn add(&mut self, sequence: &Sequence, outcome: &Outcome) {
        self.sequences += 1;
        self.steps += outcome.steps_taken;
        for gain in &outcome.gains {
            *self.gains.entry(*gain).or_default() += 1;
        }

        match &outcome.early_end {
            None => {}
            Some(EarlyEnd::Refused { .. }) => self.refusals += 1,
            Some(EarlyEnd::Failed { kind, details }) => {
                self.refusals += usize::from(*kind == FailureKind::NeedlessRefusal);
                let entry = format!("{}\n    {details}", outcome.heading(sequence));
                self.failures.entry(*kind).or_default().push(entry);
            }
        }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.failures.is_empty() && !self.has_too_many_refusals()
    }

    fn has_too_many_refusals(&self) -> bool {
        self.steps >= STEPS_FOR_SHARE_MIN && self.refusals * STEPS_PER_REFUSAL_MIN > self.steps
    }

    /// Returns the counts, and then the failures by their kind.
    pub(super) fn summary(&self) -> String {
        let Self { sequences, steps, refusals, .. } = self;
        let failed: usize = self.failures.values().map(Vec::len).sum();
        let mut lines = vec![format!(
            "{sequences} sequences, {failed} of them failed; {steps} steps, {refusals} of them refused"
        )];
        if self.has_too_many_refusals() {
            lines.push(format!("more than 1 step in {STEPS_PER_REFUSAL_MIN} is refused"));
        }

        for (gain, count) in &self.gains {
            lines.push(format!("gain in {count} sequences: {gain}"));
        }
        for (kind, entries) in &self.failures {
            lines.push(format!("\n{kind:?} in {} sequences:", entries.len()));
            lines.extend(entries.iter().map(|entry| format!("  {entry}")));
        }
        lines.join("\n")
    }
}

#[test]
fn more_than_one_refusal_in_twenty_steps_fails() {
    let report = |refusals| Report { steps: 140, refusals, ..Report::default() };

    assert!(report(7).has_passed());
    assert!(!report(8).has_passed());
}
