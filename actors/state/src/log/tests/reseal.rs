//! A change of the key, with crashes and a full disk.

use super::*;

const NEW_KEY: TestCipher = TestCipher { key: 8 };

/// Writes with the new key, and reads with both.
struct BothKeys;

impl Cipher for BothKeys {
    fn seal(&self, sequence: u64, plain: &[u8], out: &mut Vec<u8>) {
        NEW_KEY.seal(sequence, plain, out);
    }

    fn open(&self, sequence: u64, sealed: &[u8]) -> Option<Vec<u8>> {
        NEW_KEY.open(sequence, sealed).or_else(|| KEY.open(sequence, sealed))
    }

    fn is_outdated(&self, sequence: u64, sealed: &[u8]) -> bool {
        NEW_KEY.open(sequence, sealed).is_none()
    }
}

async fn restart(rig: Rig, disk: &SimulatedDisk, cipher: impl Cipher) -> (Rig, Vec<Entry>) {
    rig.tree.abort();
    disk.crash(Crash::Power);
    disk.set_behavior(DiskBehavior::default());
    let rig = Rig::with(disk, cipher, options());
    let entries = rig.recover().await.unwrap().entries;
    (rig, entries)
}

/// Several segments and two snapshots with the old key, and an entry with the new one.
async fn prepare(disk: &SimulatedDisk) -> Rig {
    let rig = Rig::begin(disk).await;
    for index in 1..=20 {
        rig.ask(append([index], 1)).await.unwrap();
    }
    for index in [3, 5] {
        rig.ask(SaveSnapshot(snapshot(index, 1, 60))).await.unwrap();
    }
    let (rig, _) = restart(rig, disk, BothKeys).await;
    rig.ask(append([21], 1)).await.unwrap();
    rig
}

async fn reseal(rig: &Rig) -> Result<(), Error> {
    while !rig.ask(Reseal).await? {}
    Ok(())
}

async fn check_needs_only_the_new_key(rig: Rig, disk: &SimulatedDisk) {
    reseal(&rig).await.unwrap();
    rig.ask(append([22], 1)).await.unwrap();
    assert_eq!(rig.objects().await.unwrap(), objects(60));
    let (rig, found) = restart(rig, disk, NEW_KEY).await;
    assert_eq!((found, rig.objects().await.unwrap()), (entries(6..=22, 1), objects(60)));
    assert_eq!(disk.names().iter().filter(|name| name.contains("snapshot")).count(), 1);
}

#[test]
fn power_failure_at_any_point_loses_nothing() {
    simulate(async || {
        for changes in 0.. {
            let disk = SimulatedDisk::new(changes);
            let rig = prepare(&disk).await;
            disk.set_behavior(DiskBehavior {
                changes_until_off: Some(changes),
                ..Default::default()
            });
            let outcome = reseal(&rig).await;
            check_needs_only_the_new_key(restart(rig, &disk, BothKeys).await.0, &disk).await;
            if outcome.is_ok() {
                return assert!(changes > 10, "{changes}");
            }
        }
    });
}

#[test]
fn log_continues_on_a_disk_without_room_for_a_copy() {
    simulate(async || {
        let disk = SimulatedDisk::new(1);
        let rig = prepare(&disk).await;
        disk.set_behavior(DiskBehavior { capacity: Some(disk.used() / 2), ..Default::default() });
        reseal(&rig).await.unwrap_err();
        disk.set_behavior(DiskBehavior::default());
        check_needs_only_the_new_key(rig, &disk).await;
    });
}

#[test]
fn change_is_not_complete_while_a_snapshot_is_written() {
    simulate(async || {
        let disk = SimulatedDisk::new(1);
        let rig = prepare(&disk).await;
        reseal(&rig).await.unwrap();
        let second = Duration::from_secs(1);
        disk.set_behavior(DiskBehavior { sync_time: second..second, ..Default::default() });
        let (saved, is_done) = tokio::join!(rig.ask(SaveSnapshot(snapshot(9, 1, 60))), async {
            sleep(second / 2).await;
            rig.ask(Reseal).await
        });
        assert!(saved.is_ok() && !is_done.unwrap());
    });
}
