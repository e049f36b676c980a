//! Compares the present problems with the announced ones. A problem begins only after it has lasted for a while, and ends
//! only after it has stayed away.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use problems::{is_bad, needs_attention, subject_id};
use protocol::swarm::{OpenProblem, Problem, ProblemList, problem::Cause, problem_subject::Kind};

use super::{
    ProblemKey, affected_id,
    ledger::{EFFECTS_MAX, ProblemChange},
    sightings::{Patience, Sighting, Sightings, bad_effects},
};

/// For how long after its announcement further effects still belong to the same event, such as a health check that
/// needs three failures.
const AFTERMATH_SECONDS: i64 = 10 * 60;

/// How long a service may need to recover after its node is back.
const RECOVERY_TIME: Duration = Duration::from_secs(5 * 60);

/// How long a bad problem must be milder before that is announced.
const EASING_TIME: Duration = Duration::from_secs(5 * 60);

/// A problem that comes and goes is announced when it has lasted this many times its patience in all.
const RECURRENCE_FACTOR: u32 = 2;

/// The time of a list: for durations, and in seconds since 1970 for the ledger.
#[derive(Clone, Copy)]
pub(in crate::notifications) struct ListTime {
    pub(in crate::notifications) instant: Instant,
    pub(in crate::notifications) seconds: i64,
}

/// Records a list in `sightings`, and returns what has changed since the notices about the `open` problems. The most
/// severe beginnings come first.
pub(in crate::notifications) fn find(
    sightings: &mut Sightings,
    list: &ProblemList,
    open: &[OpenProblem],
    time: ListTime,
) -> Vec<ProblemChange> {
    let present = Vec::from_iter(list.problems.iter().filter(|problem| is_for_chat(problem)));
    let announced = BTreeMap::from_iter(open.iter().filter_map(|entry| {
        let problem = entry.problem.as_ref()?;
        let is_in_aftermath = time.seconds - entry.announced_at < AFTERMATH_SECONDS;
        Some((ProblemKey::of(problem), Announced { problem, is_in_aftermath }))
    }));

    sightings.record_list(&present, time.instant);
    let unannounced = Vec::from_iter(
        present.iter().copied().filter(|problem| !announced.contains_key(&ProblemKey::of(problem))),
    );
    for (key, Announced { problem, .. }) in &announced {
        let is_hidden = present.iter().any(|other| hides(other, problem));
        if list.omitted > 0 || is_hidden || has_lasting_effect(problem, &unannounced) {
            sightings.record_possible(key.clone());
        }
    }

    let comparison = Comparison { sightings, announced };
    let mut changes = Vec::from_iter(present.iter().filter_map(|one| comparison.change_of(one)));
    changes.extend(comparison.ended());
    changes
}

/// A failing chat cannot be told of its failure, and the user of a failed command has seen that.
fn is_for_chat(problem: &Problem) -> bool {
    needs_attention(problem) && !matches!(problem.cause(), Cause::NotifyUrl | Cause::FailedRun)
}

/// Whether the list leaves out the problem `hidden` while it has the problem `present`.
fn hides(present: &Problem, hidden: &Problem) -> bool {
    let id = subject_id(hidden);
    let has_same_subject = subject_id(present) == id;
    if present.effects.iter().any(|effect| affected_id(effect) == id) {
        return true;
    }

    match (present.cause(), hidden.cause()) {
        (Cause::NodeOutage, _) | (Cause::EngineDisk | Cause::VolumeDisk, Cause::StateDisk) => {
            has_same_subject
        }
        (Cause::ServiceHealth, Cause::HttpErrors) => has_same_subject && is_bad(present),
        (Cause::ServiceHealth, Cause::StuckDeployment) => project(present) == project(hidden),
        _ => false,
    }
}

fn project(problem: &Problem) -> Option<&str> {
    problem.subject.as_ref().map(|subject| subject.project.as_str())
}

/// Whether an object that a problem has affected is still ill, and the chat has not heard of that separately.
fn has_lasting_effect(problem: &Problem, unannounced: &[&Problem]) -> bool {
    let affected = BTreeSet::from_iter(problem.effects.iter().map(affected_id));

    unannounced.iter().any(|other| affected.contains(subject_id(other)))
}

/// A problem as the chat knows it.
struct Announced<'l> {
    problem: &'l Problem,
    is_in_aftermath: bool,
}

struct Comparison<'c> {
    sightings: &'c Sightings,
    announced: BTreeMap<ProblemKey, Announced<'c>>,
}

impl Comparison<'_> {
    fn change_of(&self, problem: &Problem) -> Option<ProblemChange> {
        let key = ProblemKey::of(problem);
        let patience = Patience::with(problem.cause()).until_beginning;

        let Some(known) = self.announced.get(&key) else {
            let patience = if self.is_recovering(problem) { RECOVERY_TIME } else { patience };
            let present = Sighting::Present(key);
            let has_lasted = self.sightings.presence(&present) >= patience;
            let in_all = self.sightings.recurring_presence(&present).unwrap_or_default();
            let keeps_recurring = in_all >= RECURRENCE_FACTOR * patience;
            return (has_lasted || keeps_recurring).then(|| ProblemChange::Begun(problem.clone()));
        };

        let as_bad = Sighting::Bad(key);
        if !is_bad(known.problem) && self.sightings.presence(&as_bad) >= patience {
            return Some(ProblemChange::Begun(problem.clone()));
        }
        if is_bad(known.problem) && self.sightings.absence(&as_bad) >= EASING_TIME {
            return Some(ProblemChange::Eased(problem.clone()));
        }
        self.spread(problem, known)
    }

    /// Whether a problem is that of a service which has suffered from another problem that is still open.
    fn is_recovering(&self, problem: &Problem) -> bool {
        let is_of_service = problem.subject.as_ref().is_some_and(|one| one.kind() == Kind::Service);
        let mut effects = self.announced.values().flat_map(|known| &known.problem.effects);

        is_of_service && effects.any(|effect| affected_id(effect) == subject_id(problem))
    }

    /// Returns the change for a problem that has got a further bad effect.
    fn spread(&self, problem: &Problem, known: &Announced<'_>) -> Option<ProblemChange> {
        // The ledger would not record the effect, which would then be new in every round.
        if problem.effects.len() > EFFECTS_MAX {
            return None;
        }

        let key = ProblemKey::of(problem);
        let known_ids = BTreeSet::from_iter(bad_effects(known.problem).map(affected_id));
        let new_ids = bad_effects(problem).map(affected_id).filter(|id| !known_ids.contains(id));
        let presences = new_ids.map(|id| Sighting::BadEffect(key.clone(), id.to_owned()));
        let longest = presences.map(|sighting| self.sightings.presence(&sighting)).max()?;

        if known.is_in_aftermath {
            Some(ProblemChange::Spread(problem.clone()))
        } else {
            let has_lasted = longest >= Patience::USUAL.until_beginning;
            has_lasted.then(|| ProblemChange::Begun(problem.clone()))
        }
    }

    fn ended(&self) -> impl Iterator<Item = ProblemChange> {
        let has_ended = |key: &ProblemKey| {
            let absence = self.sightings.absence(&Sighting::Possible(key.clone()));
            // A problem that has come back stays open until the sightings forget it.
            let may_recur =
                self.sightings.recurring_presence(&Sighting::Present(key.clone())).is_some();

            absence >= Patience::with(key.cause).until_end && !may_recur
        };

        let ended = self.announced.iter().filter(move |(key, _)| has_ended(key));
        ended.map(|(_, known)| ProblemChange::Ended(known.problem.clone()))
    }
}
