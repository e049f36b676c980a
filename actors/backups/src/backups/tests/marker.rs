//! Which cluster may write to a destination.

use protocol::swarm::{BackupKeys, BackupMarker, BackupStanding};

use super::*;
use crate::backups::logic::marker::{
    Adoption, WriteAccess, adoption, check_take_over, write_access,
};

const CLUSTER: &str = "ours";

fn keys(destination: &str) -> BackupKeys {
    BackupKeys {
        destination: destination.into(),
        passphrase: "secret".into(),
        ..Default::default()
    }
}

fn settings() -> BackupSettings {
    BackupSettings { keys: Some(keys("/first")), writer_id: "we".into(), ..Default::default() }
}

fn marker_of(cluster_id: &str, writer_id: &str) -> BackupMarker {
    BackupMarker {
        cluster_id: cluster_id.into(),
        writer_id: writer_id.into(),
        key_check: keys("").key_check(),
    }
}

#[test]
fn only_the_writer_in_the_marker_has_access() {
    assert_eq!(write_access(Some(&marker_of(CLUSTER, "we")), &settings()), WriteAccess::Granted);
    assert_eq!(
        write_access(Some(&marker_of(CLUSTER, "they")), &settings()),
        WriteAccess::Superseded
    );
    assert!(matches!(write_access(None, &settings()), WriteAccess::Unmarked(_)));
}

#[test]
fn new_cluster_cannot_use_the_backups_of_another_even_with_its_passphrase() {
    let refusal = adoption(Some(&marker_of("lost", "they")), &keys("/first"), CLUSTER, None, false);

    assert!(refusal.unwrap_err().to_string().contains("cluster rebuild"));
}

#[test]
fn unmounted_destination_is_not_taken_for_a_new_one() {
    assert!(adoption(None, &keys("/first"), CLUSTER, Some(&settings()), true).is_err());
    assert_eq!(
        adoption(None, &keys("/second"), CLUSTER, Some(&settings()), true),
        Ok(Adoption::New)
    );
}

#[test]
fn copied_destination_keeps_the_record() {
    let marker = marker_of(CLUSTER, "we");

    assert_eq!(
        adoption(Some(&marker), &keys("/copy"), CLUSTER, Some(&settings()), true),
        Ok(Adoption::Own)
    );
}

#[test]
fn interrupted_init_can_be_repeated() {
    let marker = marker_of(CLUSTER, "first attempt");

    assert_eq!(
        adoption(Some(&marker), &keys("/first"), CLUSTER, None, false),
        Ok(Adoption::Remarked)
    );
}

#[test]
fn passphrase_cannot_change() {
    let other = BackupKeys { passphrase: "other".into(), ..keys("/second") };

    assert!(adoption(None, &other, CLUSTER, Some(&settings()), true).is_err());
}

#[test]
fn rehearsal_can_neither_take_over_nor_begin_elsewhere() {
    let rehearsal = BackupSettings { standing: BackupStanding::Rehearsal.into(), ..settings() };

    assert!(check_take_over(Some(&marker_of(CLUSTER, "we")), &rehearsal, CLUSTER).is_err());
    assert!(adoption(None, &keys("/second"), CLUSTER, Some(&rehearsal), true).is_err());
}

#[test]
fn destination_of_an_unrelated_cluster_cannot_be_taken_over() {
    assert!(check_take_over(Some(&marker_of(CLUSTER, "they")), &settings(), CLUSTER).is_ok());
    assert!(check_take_over(Some(&marker_of("other", "they")), &settings(), CLUSTER).is_err());
}
