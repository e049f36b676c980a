//! Which blobs are deleted, how many copies a push needs, which holders are recorded, and when the next pass runs.
//!
//! A *blob* is a layer or the configuration of an image. A *holder* is a manager that has all blobs of an image. A
//! *sweep* deletes unneeded blobs; a blob of an unfinished push is safe for the time `LEASE`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime},
};

use protocol::swarm::StoredImage;

use super::{image, with_images};
use crate::images::logic::{
    holders::{BlobSurvey, copies_needed},
    pacing::{PASS_INTERVAL, PassOutcome, PassPacing},
    sweep::{
        LEASE, Sweep,
        SweepScope::{self, Removed, RemovedAndAbandoned},
    },
};

const SECOND: Duration = Duration::from_secs(1);

// The versions of the image that the sweeps meet.
const STORED: u8 = 0;
const REMOVED: u8 = 1;
const NEVER_COMMITTED: u8 = 2;

/// Whether a sweep keeps the blob of a version, which was last used this long before the sweep began. The store has
/// only the version `STORED`; earlier it also had `REMOVED`.
fn is_kept(version: u8, unused_for: Duration, scope: SweepScope) -> bool {
    let began = SystemTime::UNIX_EPOCH + 10 * LEASE;
    let sweep = Sweep::new(&with_images(1), &[image(STORED), image(REMOVED)], scope, began);

    sweep.keeps(&image(version).blobs[0].digest, began - unused_for)
}

#[test]
fn blob_of_a_stored_image_outlasts_its_lease() {
    assert!(is_kept(STORED, 2 * LEASE, RemovedAndAbandoned));
}

#[test]
fn blob_of_a_removed_image_goes_at_once() {
    assert!(!is_kept(REMOVED, SECOND, Removed));
}

#[test]
fn blob_of_a_removed_image_stays_if_a_push_leases_it_during_the_sweep() {
    // Unused for no time at all: a push has used the blob at the moment when the sweep began.
    assert!(is_kept(REMOVED, Duration::ZERO, Removed));
}

#[test]
fn blob_of_a_failed_push_goes_after_its_lease() {
    assert!(is_kept(NEVER_COMMITTED, LEASE, RemovedAndAbandoned));
    assert!(!is_kept(NEVER_COMMITTED, LEASE + SECOND, RemovedAndAbandoned));
}

#[test]
fn sweep_of_removed_images_leaves_unknown_blobs() {
    assert!(is_kept(NEVER_COMMITTED, 2 * LEASE, Removed));
}

#[test]
fn push_needs_a_majority_of_the_voters() {
    assert_eq!([1, 2, 3, 4, 5].map(copies_needed), [1, 2, 2, 3, 3]);
}

// The raft IDs of the managers in a survey.
const COMPLETE: u64 = 1;
const LACKING: u64 = 2;
const SILENT: u64 = 3;
const FORMER: u64 = 4;

/// Returns the holders that the leader writes in place of `recorded`, or `None` if it changes nothing. `COMPLETE` has
/// all blobs, `LACKING` misses a blob, `SILENT` does not answer, and `FORMER` is no longer a member.
fn corrected_holders(recorded: &[u64]) -> Option<Vec<u64>> {
    let image = StoredImage { holders: recorded.to_vec(), ..image(0) };
    let one_blob = BTreeSet::from([image.blobs[0].digest.clone()]);
    let survey = BlobSurvey {
        members: BTreeSet::from([COMPLETE, LACKING, SILENT]),
        missing: BTreeMap::from([(COMPLETE, BTreeSet::new()), (LACKING, one_blob)]),
    };

    let correction = survey.correction(&image)?;
    Some(correction.after.unwrap().holders)
}

#[test]
fn member_with_all_blobs_becomes_a_holder() {
    assert_eq!(corrected_holders(&[]), Some(vec![COMPLETE]));
}

#[test]
fn member_that_has_lost_a_blob_is_no_holder() {
    assert_eq!(corrected_holders(&[COMPLETE, LACKING]), Some(vec![COMPLETE]));
}

#[test]
fn former_member_is_no_holder() {
    assert_eq!(corrected_holders(&[COMPLETE, FORMER]), Some(vec![COMPLETE]));
}

#[test]
fn silent_member_stays_as_it_is_recorded() {
    assert_eq!(corrected_holders(&[COMPLETE]), None);
    assert_eq!(corrected_holders(&[SILENT, COMPLETE]), None);
}

#[test]
fn complete_pass_is_followed_by_the_whole_interval() {
    assert_eq!(PassPacing::default().delay_after(PassOutcome::Complete), PASS_INTERVAL);
}

#[test]
fn retries_slow_down_from_a_second_to_the_interval() {
    let mut pacing = PassPacing::default();

    let delays = Vec::from_iter((0..30).map(|_| pacing.delay_after(PassOutcome::Incomplete)));

    assert!(delays.is_sorted());
    assert_eq!(delays.first(), Some(&SECOND));
    assert_eq!(delays.last(), Some(&PASS_INTERVAL));
}
