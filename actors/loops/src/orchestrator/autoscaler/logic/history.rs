//! How many replicas a service gets for its load, and when to report that the replicas cannot follow the load.
//! Times count from the start of the loop.
//!
//! A round is one measurement of the load, and its need is the number of replicas for that load. The
//! cooldown is how long the need must stay lower before the service shrinks. A service sleeps when it
//! is scaled to zero. An obstacle is what keeps the replicas from following the load.

use std::{collections::VecDeque, time::Duration};

use protocol::workload::Autoscale;

use super::load::MeasuredLoad;

/// Smaller deviations from the target change nothing.
const TOLERANCE: f64 = 0.1;

/// One step may double the replicas, or add this many if that is more.
const SMALL_SERVICE_GROWTH_MAX: u64 = 4;

/// After how many rounds in a row an obstacle is recorded. A new task lacks measurements for fewer
/// rounds, so an ordinary start records nothing.
const OBSTACLE_ROUNDS: u32 = 5;

/// What the autoscaler writes for a service after a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScalingStep {
    /// Changes the replicas.
    Scale { replicas: u64, reason: String },
    /// Only records why the replicas cannot follow the load.
    Limited { reason: String },
}

/// The replicas that one round has found necessary.
#[derive(Debug)]
struct Peak {
    at: Duration,
    replicas: u64,
}

/// The numbers of replicas that follow from one round.
struct Recommendation {
    /// What the load asks for.
    wanted: u64,
    /// The nearest number to `wanted` in the range of the service, and at least one.
    allowed: u64,
    /// The highest need during the last cooldown. The service does not shrink below it.
    recent_peak: u64,
}

/// What the leader remembers about one service between rounds.
#[derive(Debug, Default)]
pub(crate) struct ScalingHistory {
    /// The replicas in the store.
    replicas: u64,
    /// The needs during the cooldown that no later need has reached. The first is the highest.
    peaks: VecDeque<Peak>,
    /// When the replicas last grew, or this leader first saw them.
    grown_at: Duration,
    /// For how many rounds in a row the replicas could not follow the load.
    obstacle_rounds: u32,
}

impl ScalingHistory {
    /// Takes note of the stored replicas. A higher number counts as needed now, so a new leader,
    /// which knows no earlier load, keeps the replicas for a cooldown.
    pub(crate) fn follow(&mut self, replicas: u64, now: Duration) {
        if replicas > self.replicas {
            self.add_peak(replicas, now);
            self.grown_at = now;
        }
        self.replicas = replicas;
    }

    /// Decides on one round. A service grows at once, but shrinks only after a whole cooldown of
    /// lower load, so that its replicas do not flap.
    pub(crate) fn decide(
        &mut self,
        rules: &Autoscale,
        load: &MeasuredLoad,
        now: Duration,
    ) -> Option<ScalingStep> {
        let recommendation = self.record_round(rules, load, now);

        // More replicas would not help while existing tasks are pending. One step at most doubles the
        // replicas, but a small service may add a fixed number.
        if recommendation.allowed > self.replicas && !load.has_pending {
            let growth_max = self.replicas.max(SMALL_SERVICE_GROWTH_MAX);
            let replicas = recommendation.allowed.min(self.replicas + growth_max);
            return Some(ScalingStep::Scale { replicas, reason: load.figures() });
        }

        if let Some(step) = self.shrink(rules, load, recommendation.recent_peak, now) {
            return Some(step);
        }

        self.report_lasting_obstacle(&recommendation, load)
    }

    /// Computes how many replicas a load needs, and remembers that need for a cooldown, during which the
    /// service does not shrink below it. A load near the target needs the present replicas, so that noise
    /// changes nothing.
    fn record_round(
        &mut self,
        rules: &Autoscale,
        load: &MeasuredLoad,
        now: Duration,
    ) -> Recommendation {
        let utilization = load.tasks_needed() / self.replicas as f64;
        let is_near_target = (utilization - 1.0).abs() < TOLERANCE;
        let wanted = if is_near_target { self.replicas } else { load.tasks_needed().ceil() as u64 };
        // A low load leaves at least one replica. Only the absence of requests puts a service to sleep.
        let allowed = wanted.clamp(rules.min.max(1), rules.max);

        // A round with missing measurements does not show that fewer tasks are enough.
        let needed = if load.unmeasured.is_some() { allowed.max(self.replicas) } else { allowed };
        self.peaks.retain(|peak| now.saturating_sub(peak.at) < rules.cooldown);
        self.add_peak(needed, now);

        Recommendation { wanted, allowed, recent_peak: self.peaks[0].replicas }
    }

    /// Remembers that `replicas` are needed now. Drops the earlier needs that are not higher: they
    /// expire before the new need, so they can never be the highest need of a cooldown again.
    fn add_peak(&mut self, replicas: u64, now: Duration) {
        self.peaks.retain(|peak| peak.replicas > replicas);
        self.peaks.push_back(Peak { at: now, replicas });
    }

    /// Returns the step that puts an idle service to sleep, or removes the replicas that were not
    /// needed for a cooldown. Nothing shrinks during an update, or while the load is uncertain.
    fn shrink(
        &self,
        rules: &Autoscale,
        load: &MeasuredLoad,
        recent_peak: u64,
        now: Duration,
    ) -> Option<ScalingStep> {
        if load.unmeasured.is_some() || load.is_updating {
            return None;
        }

        // The idle time counts from the last growth at the earliest. A task that has started without a
        // request, as for an update, would otherwise be stopped at once.
        let cooldown = rules.cooldown;
        let idle = load.idle.min(now.saturating_sub(self.grown_at));
        // A need is never below one replica, so a peak of 1 means the lowest load for a whole cooldown.
        let may_sleep = rules.min == 0 && recent_peak == 1;
        if may_sleep && idle >= cooldown {
            let reason = format!("no request for {}s", load.idle.as_secs());
            return Some(ScalingStep::Scale { replicas: 0, reason });
        }

        if recent_peak >= self.replicas {
            return None;
        }
        let figures = load.figures();
        let reason = format!("{figures}; it has needed at most {recent_peak} for {cooldown:?}");
        Some(ScalingStep::Scale { replicas: recent_peak, reason })
    }

    /// Counts the consecutive rounds with an obstacle, and returns a step that records the obstacle
    /// when the count reaches `OBSTACLE_ROUNDS`. Later rounds return nothing, so a steady load causes
    /// no further writes.
    fn report_lasting_obstacle(
        &mut self,
        recommendation: &Recommendation,
        load: &MeasuredLoad,
    ) -> Option<ScalingStep> {
        let Some(obstacle) = self.obstacle(recommendation, load) else {
            self.obstacle_rounds = 0;
            return None;
        };

        self.obstacle_rounds = self.obstacle_rounds.saturating_add(1);
        if self.obstacle_rounds != OBSTACLE_ROUNDS {
            return None;
        }

        let reason = format!("stays at {}: {}; {obstacle}", self.replicas, load.figures());
        Some(ScalingStep::Limited { reason })
    }

    /// Explains why a round has neither grown nor shrunk the service; `None` if it had no need to.
    fn obstacle(&self, recommendation: &Recommendation, load: &MeasuredLoad) -> Option<String> {
        let Recommendation { wanted, allowed, recent_peak } = *recommendation;
        if allowed > self.replicas {
            // Within its range, only pending tasks keep a service from growing.
            Some("tasks are pending".to_owned())
        } else if wanted > self.replicas {
            Some(format!("it needs {wanted}, but is at its maximum"))
        } else if let Some(unmeasured) = &load.unmeasured {
            Some(format!("{unmeasured} has no measurements"))
        } else if recent_peak < self.replicas {
            // With complete measurements, only an update keeps a service from shrinking.
            Some("an update is in progress".to_owned())
        } else {
            None
        }
    }
}
