//! Schedules, one-off runs, canaries and autoscaling: their settings, and the state that a service
//! has for them. Settings and decisions are stored as text, which only this module decodes. See
//! `docs/internals/design/workloads.md`.

mod autoscale;
mod canary;
mod decision;
mod one_off;
mod options;
mod phase;
mod run_streams;
mod runs;
mod schedule;
#[cfg(test)]
mod tests;

pub use self::{
    autoscale::{AUTOSCALE, Autoscale},
    canary::{CANARY, Canary},
    decision::DecisionEvent,
    options::{OptionGroup, SettingOption},
    phase::{RolloutPhase, TaskRole, TrialStage, VersionedSpec},
    schedule::{DueTimes, Overlap, SCHEDULE, SCHEDULED_AT, ScheduleRules, ScheduleTiming, utc},
};

/// The settings that have options.
pub const GROUPS: [&OptionGroup; 3] = [&SCHEDULE, &CANARY, &AUTOSCALE];

/// How many decisions, and how many results of runs, a service keeps.
pub const KEPT_MAX: usize = 10;
