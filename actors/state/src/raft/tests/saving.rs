//! When a member writes a snapshot of its own store, and which entries stay in the log.

use std::ops::Range;

use protocol::{objects::Cluster, wire};

use super::*;
use crate::log::simulated::DiskBehavior;

fn snapshots(machine: &Machine) -> usize {
    machine.files().iter().filter(|name| name.ends_with(".snapshot")).count()
}

async fn write(machine: &Machine, names: Range<u32>) {
    for number in names {
        create(&machine.store(), &format!("s{number}")).await.expect("written");
    }
    sleep(Duration::from_secs(1)).await;
}

/// Returns the number of entries in the log.
async fn entries(machine: &Machine) -> usize {
    let page = machine.peer().send(ReadCommitted { from: 1 }).await.expect("alive");
    page.entries.len()
}

#[test]
fn snapshot_is_retried_after_the_disk_was_full() {
    run(async || {
        let mut machine = Machine::alone(8);
        machine.config.snapshot_interval = 20;
        machine.config.entries_kept = 5;
        machine.start();
        machine.until_leading().await;
        write(&machine, 0..10).await;
        let capacity = Some(machine.disk.used());
        machine.disk.set_behavior(DiskBehavior { capacity, ..DiskBehavior::default() });
        write(&machine, 10..40).await;
        assert!(machine.ended.borrow().is_empty(), "the log has room, and goes on");
        assert_eq!(snapshots(&machine), 0);
        assert!(machine.files().iter().all(|name| !name.ends_with(".new")), "nothing half-way");
        let before = entries(&machine).await;
        machine.disk.set_behavior(DiskBehavior::default());
        sleep(Duration::from_secs(60)).await;
        assert_eq!(snapshots(&machine), 1);
        assert!(entries(&machine).await < before, "what it covers is forgotten");
        machine.crash(Crash::Power);
        machine.start();
        machine.until_leading().await;
        assert_eq!(machine.names().len(), 40);
    });
}

#[test]
fn large_entries_trigger_a_snapshot_early() {
    run(async || {
        let mut machine = Machine::alone(9);
        machine.config.snapshot_bytes = 100 << 10;
        machine.start();
        machine.until_leading().await;
        rig::create_many(&machine.store(), 1_000).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(snapshots(&machine), 1, "five entries of 200 KiB");
        // A quarter of the bytes is less than one entry.
        let kept = entries(&machine).await;
        assert!(kept <= 1, "{kept} entries");
    });
}

#[test]
fn store_with_few_objects_gets_a_snapshot_after_32_mib() {
    run(async || {
        let mut machine = Machine::alone(12);
        machine.start();
        machine.until_leading().await;

        let store = machine.store();
        for number in 0..33 {
            let id = format!("c{number}");
            let annotations = Some(wire::Annotations { name: id.clone(), ..Default::default() });
            let data = vec![0_u8; 1 << 20].into();
            let spec = Some(wire::ConfigSpec { annotations, data, ..Default::default() });
            let config =
                protocol::objects::Config::from(wire::Config { id, spec, ..Default::default() });
            store.transact(move |tx| tx.create(config)).await.expect("written");
        }

        sleep(Duration::from_secs(10)).await;
        assert_eq!(snapshots(&machine), 1);
    });
}

/// After a restart the log is applied in batches, and the last one counts as well.
#[test]
fn snapshot_after_a_restart_covers_all_applied_entries() {
    run(async || {
        let mut machine = Machine::alone(11);
        machine.start();
        machine.until_leading().await;
        write(&machine, 0..600).await;
        machine.crash(Crash::Power);
        machine.config.snapshot_bytes = 8 << 10;
        machine.start();
        machine.until_leading().await;
        sleep(Duration::from_secs(1)).await;
        let kept = entries(&machine).await;
        assert!(kept < 200, "{kept} entries of 50 bytes and more, where 8 KiB are a snapshot's");
    });
}

#[test]
fn snapshot_settings_of_the_cluster_take_effect_at_once() {
    run(async || {
        let mut machine = Machine::alone(10);
        machine.start();
        machine.until_leading().await;
        let raft = wire::RaftConfig {
            snapshot_interval: 20,
            log_entries_for_slow_followers: 3,
            ..Default::default()
        };
        let annotations = wire::Annotations { name: "default".to_owned(), ..Default::default() };
        let spec = wire::ClusterSpec {
            annotations: Some(annotations),
            raft: Some(raft),
            ..Default::default()
        };
        let cluster = wire::Cluster { id: "c".to_owned(), spec: Some(spec), ..Default::default() };
        let created = machine.store().transact(move |tx| tx.create(Cluster::from(cluster)));
        created.await.expect("written");
        write(&machine, 0..25).await;
        assert_eq!(snapshots(&machine), 1);
        let kept = entries(&machine).await;
        assert!(kept < 3 + 20, "{kept} entries");
    });
}
