//! Election timeouts, and the order in which members campaign.

use std::{ops::Range, time::Duration};

/// The tick of SwarmKit's managers.
const SWARMKIT_TICK: Duration = Duration::from_secs(1);

/// Whether raft-rs counts a tick, which is the `passed`th since the last counted one. SwarmKit's
/// leaders send heartbeats once a second: with shorter ticks, elections would start all the time.
pub(in crate::raft) fn is_tick_counted(passed: u32, tick: Duration, is_foreign: bool) -> bool {
    !is_foreign || passed * tick >= SWARMKIT_TICK
}

/// Returns the election timeout of a member in a term. raft-rs uses a random generator for each
/// thread, which no seed reproduces. This one depends on the term, so members with the same timeout
/// get different ones in a later term.
pub(in crate::raft) fn election_ticks(
    seed: u64,
    member: u64,
    term: u64,
    range: &Range<usize>,
) -> usize {
    let span = (range.end - range.start).max(1) as u64;
    let drawn = usize::try_from(mix(mix(seed, member), term) % span).unwrap_or_default();
    range.start + drawn
}

/// Returns the number of voters that campaign before this member after a leader is lost. They
/// campaign one after the other, because each would otherwise vote for itself. `None` for a learner.
pub(in crate::raft) fn campaign_order(own: u64, leader: u64, voters: &[u64]) -> Option<u32> {
    let before = voters.iter().filter(|voter| **voter < own && **voter != leader);
    voters.contains(&own).then(|| u32::try_from(before.count()).unwrap_or(u32::MAX))
}

/// Mixes two numbers so that every bit of the result depends on every bit of both.
pub(super) fn mix(one: u64, other: u64) -> u64 {
    let mut mixed = one ^ other.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for _ in 0..2 {
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed ^= mixed >> 27;
    }
    mixed
}
