//! For how long this leader has seen each problem, or has missed it.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use problems::is_bad;
use protocol::swarm::{
    Problem, ProblemEffect,
    problem::{Cause, Severity},
};

use super::{ProblemKey, affected_id};

/// The times that keep blips out of the chat.
pub(super) struct Patience {
    /// How long a problem must last to be announced.
    pub(super) until_beginning: Duration,
    /// The longest absence that does not interrupt that time.
    gap: Duration,
    /// How long an announced problem must be absent to end.
    pub(super) until_end: Duration,
}

impl Patience {
    /// By its beginning, a dead node is down, and its first effects are known.
    pub(super) const USUAL: Self = Self {
        until_beginning: Duration::from_secs(45),
        gap: Duration::from_secs(20),
        until_end: Duration::from_secs(30),
    };

    /// For problems that are measured in single calls, which a quiet site gets seldom.
    const OF_CALLS: Self = Self {
        until_beginning: Duration::from_secs(120),
        gap: Duration::from_secs(80),
        until_end: Duration::from_secs(300),
    };

    pub(super) fn with(cause: Cause) -> Self {
        let is_of_calls = matches!(cause, Cause::HttpErrors | Cause::HeartbeatUrl);
        if is_of_calls { Self::OF_CALLS } else { Self::USUAL }
    }
}

/// What is watched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sighting {
    /// The list has the problem.
    Present(ProblemKey),
    /// The list has it as bad.
    Bad(ProblemKey),
    /// The list has it, or may only be unable to show it.
    Possible(ProblemKey),
    /// It has a bad effect on the object with this ID.
    BadEffect(ProblemKey, String),
}

struct Streak {
    first_seen_at: Instant,
    last_seen_at: Instant,
    /// The sum of the earlier streaks that are not forgotten. `None` if this is the first.
    earlier_presence: Option<Duration>,
}

/// A sighting that has been absent for this long is forgotten. No patience is longer.
const MEMORY: Duration = Duration::from_secs(15 * 60);

pub(in crate::notifications) struct Sightings {
    began_at: Instant,
    /// The time of the last list.
    now: Instant,
    streaks: BTreeMap<Sighting, Streak>,
}

impl Sightings {
    pub(in crate::notifications) fn new(now: Instant) -> Self {
        Self { began_at: now, now, streaks: BTreeMap::new() }
    }

    /// Records the problems of a new list.
    pub(super) fn record_list(&mut self, present: &[&Problem], now: Instant) {
        self.now = now;
        self.streaks.retain(|_, streak| now - streak.last_seen_at < MEMORY);

        for problem in present {
            let key = ProblemKey::of(problem);
            let gap = Patience::with(problem.cause()).gap;

            if is_bad(problem) {
                self.extend_streak(Sighting::Bad(key.clone()), gap);
            }
            for effect in bad_effects(problem) {
                let sighting = Sighting::BadEffect(key.clone(), affected_id(effect).to_owned());
                self.extend_streak(sighting, gap);
            }
            self.record_possible(key.clone());
            self.extend_streak(Sighting::Present(key), gap);
        }
    }

    pub(super) fn record_possible(&mut self, key: ProblemKey) {
        self.extend_streak(Sighting::Possible(key), MEMORY);
    }

    fn extend_streak(&mut self, sighting: Sighting, gap: Duration) {
        let now = self.now;
        let new = Streak { first_seen_at: now, last_seen_at: now, earlier_presence: None };
        let streak = self.streaks.entry(sighting).or_insert(new);

        if now - streak.last_seen_at > gap {
            // A long streak has had its own message, and must not make the next blip look frequent.
            let length = streak.last_seen_at - streak.first_seen_at;
            *streak.earlier_presence.get_or_insert_default() +=
                length.min(Patience::USUAL.until_beginning);
            streak.first_seen_at = now;
        }
        streak.last_seen_at = now;
    }

    /// Returns for how long something has lasted. It is zero unless the last list had it.
    pub(super) fn presence(&self, sighting: &Sighting) -> Duration {
        let current = self.streaks.get(sighting).filter(|streak| streak.last_seen_at == self.now);

        current.map_or(Duration::ZERO, |streak| self.now - streak.first_seen_at)
    }

    /// Returns for how long something has lasted in all, if it has gone and come back.
    pub(super) fn recurring_presence(&self, sighting: &Sighting) -> Option<Duration> {
        let streak = self.streaks.get(sighting)?;

        Some(streak.earlier_presence? + (streak.last_seen_at - streak.first_seen_at))
    }

    /// Returns for how long this leader has not seen something.
    pub(super) fn absence(&self, sighting: &Sighting) -> Duration {
        self.now - self.streaks.get(sighting).map_or(self.began_at, |streak| streak.last_seen_at)
    }
}

pub(super) fn bad_effects(problem: &Problem) -> impl Iterator<Item = &ProblemEffect> {
    problem.effects.iter().filter(|effect| effect.severity() == Severity::Bad)
}
