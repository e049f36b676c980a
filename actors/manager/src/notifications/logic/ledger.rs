//! The changes of the ledger. A problem is opened or closed in the same write that adds its notice, so no election can
//! lose or double one.

use problems::PROBLEMS_MAX;
use protocol::swarm::{Notice, NotificationLedger, OpenProblem, Problem, notice::Change};

use super::{ProblemKey, failures::FailedRevision};

/// The most notices that wait. Further ones are only counted, as they would be in a message.
const OUTBOX_MAX: usize = 50;

/// The most effects that the ledger keeps of a problem.
pub(super) const EFFECTS_MAX: usize = 50;

/// The most effects of all open problems, so that the ledger fits into one write.
const ALL_EFFECTS_MAX: usize = 2_000;

/// What has happened to a problem since its last notice.
#[derive(Debug)]
pub(in crate::notifications) enum ProblemChange {
    /// It is new, or worse than announced.
    Begun(Problem),
    /// It has further effects, which need no notice.
    Spread(Problem),
    Eased(Problem),
    Ended(Problem),
}

pub(in crate::notifications) fn apply(
    ledger: &mut NotificationLedger,
    change: ProblemChange,
    now: i64,
) {
    match change {
        ProblemChange::Begun(problem) => {
            if replace(ledger, &problem, now) {
                add_notice(ledger, Change::Begun, problem, now);
            }
        }
        ProblemChange::Spread(problem) => {
            if let Some(position) = position_of(ledger, &problem) {
                let earlier = ledger.open_problems[position].clone();
                let severity = earlier.problem.unwrap_or_default().severity;
                replace(ledger, &Problem { severity, ..problem }, earlier.announced_at);
            }
        }
        ProblemChange::Eased(problem) => {
            if replace(ledger, &problem, now) {
                add_notice(ledger, Change::Eased, problem, now);
            }
        }
        ProblemChange::Ended(problem) => {
            if close(ledger, &problem).is_some() {
                add_notice(ledger, Change::Ended, problem, now);
            }
        }
    }
}

/// Replaces the known failures by the `recent` ones, and adds a notice for each that is new.
pub(in crate::notifications) fn replace_failures(
    ledger: &mut NotificationLedger,
    recent: Vec<FailedRevision>,
    now: i64,
) {
    let mut recent_keys = Vec::new();

    for FailedRevision { key, problem } in recent {
        if !ledger.known_failures.contains(&key) {
            add_notice(ledger, Change::Begun, problem, now);
        }
        recent_keys.push(key);
    }
    ledger.known_failures = recent_keys;
}

pub(in crate::notifications) fn remove_delivered(ledger: &mut NotificationLedger, number: u64) {
    ledger.outbox.retain(|notice| notice.number > number);
}

/// Records a problem in the place of its earlier entry. Returns false if the ledger is full. The earlier entry then stays, so
/// that the end of the problem is still announced.
fn replace(ledger: &mut NotificationLedger, problem: &Problem, announced_at: i64) -> bool {
    let earlier = close(ledger, problem);

    let is_recorded = open(ledger, problem, announced_at);
    if !is_recorded {
        ledger.open_problems.extend(earlier);
    }
    is_recorded
}

/// Records a problem without its texts. Returns false if the ledger is full, and the problem has to wait.
fn open(ledger: &mut NotificationLedger, problem: &Problem, announced_at: i64) -> bool {
    let recorded = ledger.open_problems.iter().filter_map(|entry| entry.problem.as_ref());
    let recorded_effects: usize = recorded.map(|other| other.effects.len()).sum();
    let effects = Vec::from_iter(problem.effects.iter().take(EFFECTS_MAX).cloned());

    let has_room_for_effects = recorded_effects + effects.len() <= ALL_EFFECTS_MAX;
    if ledger.open_problems.len() >= PROBLEMS_MAX || !has_room_for_effects {
        return false;
    }

    let problem = Problem {
        cause: problem.cause,
        severity: problem.severity,
        subject: problem.subject.clone(),
        condition: problem.condition.clone(),
        effects,
        ..Default::default()
    };
    ledger.open_problems.push(OpenProblem { problem: Some(problem), announced_at });
    true
}

/// Removes the entry of a problem, if it has one.
fn close(ledger: &mut NotificationLedger, problem: &Problem) -> Option<OpenProblem> {
    let position = position_of(ledger, problem)?;
    Some(ledger.open_problems.remove(position))
}

fn position_of(ledger: &NotificationLedger, problem: &Problem) -> Option<usize> {
    let key = Some(ProblemKey::of(problem));
    let is_its_entry = |entry: &OpenProblem| entry.problem.as_ref().map(ProblemKey::of) == key;

    ledger.open_problems.iter().position(is_its_entry)
}

/// Adds a notice with only what viewers may read.
fn add_notice(ledger: &mut NotificationLedger, change: Change, mut problem: Problem, at: i64) {
    let is_full = ledger.outbox.len() >= OUTBOX_MAX;
    if is_full && let Some(last) = ledger.outbox.last_mut() {
        last.skipped += 1;
        return;
    }

    problem.full_reason.clear();
    problem.effects.truncate(EFFECTS_MAX);
    ledger.last_number += 1;

    let number = ledger.last_number;
    let change = change.into();
    ledger.outbox.push(Notice { number, problem: Some(problem), change, at, skipped: 0 });
}

#[cfg(test)]
mod tests {
    use protocol::swarm::{ProblemEffect, ProblemSubject};

    use super::*;

    fn problem(id: usize, effect_count: usize) -> Problem {
        let subject = Some(ProblemSubject { id: id.to_string(), ..Default::default() });
        let effects = vec![ProblemEffect::default(); effect_count];

        Problem { subject, effects, ..Default::default() }
    }

    #[test]
    fn full_ledger_keeps_a_problem_that_has_spread() {
        let mut ledger = NotificationLedger::default();
        apply(&mut ledger, ProblemChange::Begun(problem(0, 0)), 0);
        for id in 1..=ALL_EFFECTS_MAX / EFFECTS_MAX {
            apply(&mut ledger, ProblemChange::Begun(problem(id, EFFECTS_MAX)), 0);
        }

        apply(&mut ledger, ProblemChange::Spread(problem(0, 1)), 0);

        assert!(position_of(&ledger, &problem(0, 0)).is_some());
    }
}
