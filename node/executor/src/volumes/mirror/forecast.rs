//! Decides when the writers are paused. A pass while they run does the same work as the one in the pause, so it tells how
//! long that will take, with this disk and these files.

use std::time::Duration;

/// No further pass is needed to shorten a pause of this length.
const SHORT_PASS: Duration = Duration::from_millis(300);

/// No pause begins after a slower pass, even if it may last longer.
const PASS_MAX: Duration = Duration::from_secs(10);

const PASSES_MAX: usize = 4;

/// A pass over all volumes while their writers ran.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rehearsal {
    /// The first one has 1.
    pub(super) number: usize,
    pub(super) duration: Duration,
    /// Whether the next pass can skip most of the bytes that this one has read.
    pub(super) has_settled_most: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Rehearse,
    Pause,
    /// The last pass has taken longer than this.
    GiveUp {
        allowed: Duration,
    },
}

pub(super) fn next_step(last: Rehearsal, longest_pause: Duration) -> NextStep {
    // A pause that runs into its limit has harmed the writers for nothing, so it needs a margin.
    let allowed = PASS_MAX.min(longest_pause * 4 / 5);
    if last.duration <= SHORT_PASS.min(allowed) {
        return NextStep::Pause;
    }

    // The first pass has also filled the caches.
    let will_be_faster = last.number == 1 || last.has_settled_most;
    if will_be_faster && last.number < PASSES_MAX {
        return NextStep::Rehearse;
    }

    if last.duration <= allowed { NextStep::Pause } else { NextStep::GiveUp { allowed } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step_after(number: usize, milliseconds: u64, has_settled_most: bool) -> NextStep {
        let duration = Duration::from_millis(milliseconds);
        next_step(Rehearsal { number, duration, has_settled_most }, Duration::from_secs(5))
    }

    #[test]
    fn short_pass_is_followed_by_the_pause() {
        assert_eq!(step_after(1, 200, true), NextStep::Pause);
    }

    #[test]
    fn slow_pass_is_repeated_only_while_that_helps() {
        assert_eq!(step_after(1, 60_000, false), NextStep::Rehearse);
        assert_eq!(step_after(2, 6_000, true), NextStep::Rehearse);
        assert_eq!(step_after(2, 3_000, false), NextStep::Pause);
        assert_eq!(step_after(PASSES_MAX, 3_000, true), NextStep::Pause);
    }

    #[test]
    fn pause_that_would_come_near_its_limit_does_not_begin() {
        let allowed = Duration::from_secs(4);

        assert_eq!(step_after(2, 4_500, false), NextStep::GiveUp { allowed });
    }
}
