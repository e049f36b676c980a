//! Calls that are dropped, stall, or meet a damaged repository.

use std::{fs, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use node::restic::{Cause, Error, Relay, Repository};
use tokio::time::sleep;

use super::{Machine, REPOSITORY, content, processes_in, read};
use crate::{backup_servers::path_with_new_restic, daemon::eventually};

impl Machine {
    fn await_no_programs(&self) {
        eventually("the end of all programs and their folders", || {
            let running = processes_in(self.folder.path());
            let folders = fs::read_dir(self.path("restic/calls")).expect("a folder").count();
            if running.is_empty() && folders == 0 {
                Ok(())
            } else {
                Err(format!("{running:?}, {folders}"))
            }
        });
    }

    async fn await_lock(&self) {
        while self.count("locks") == 0 {
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// A dump that hangs holds the lock without being a stall. Neither its failure nor a dropped call stores a snapshot.
async fn check_unfinished_dumps(machine: &Machine) {
    let repository = machine.repository();
    let endless = content("rows").chain(stream::pending()).boxed();
    let meanwhile = async {
        machine.await_lock().await;
        repository.clean_up(&[]).await
    };
    tokio::select! {
        biased;
        saved = repository.save_file("db.sql", endless) => panic!("{saved:?}"),
        cleaned = Box::pin(meanwhile) => assert_eq!(cleaned, Err(Cause::Locked.into())),
    }
    machine.await_no_programs();
    assert_eq!([machine.count("locks"), machine.count("snapshots")], [0, 0]);

    // The pipe takes only a part of this, so restic has begun when the error comes.
    let failure = Error::Other("the dump has failed".into());
    let failing = stream::iter([Ok(Bytes::from(vec![1; 4 << 20])), Err(failure.clone())]);
    assert_eq!(repository.save_file("db.sql", failing.boxed()).await, Err(failure));
    assert!(repository.save_file("db.sql", content("")).await.is_err());
    assert_eq!([machine.count("locks"), machine.count("snapshots")], [0, 0]);
}

/// The leader accepts the connection, and never answers.
async fn check_stall(machine: &Machine) {
    let limit = Duration::from_secs(2);
    let mut programs = machine.programs.clone();
    programs.stall_timeout = limit;
    let relay = Relay::open(&programs, "password").expect("a socket");

    let saved = relay.save(&[machine.path("destination")], None).await;

    assert_eq!(saved, Err(Error::Stalled(limit)));
    drop(relay);
    machine.await_no_programs();
}

/// An upload was cut off, once at the creation of the repository, and once later.
async fn check_cut_off_files(machine: &Machine) {
    let top = format!("destination/{REPOSITORY}");
    let name = "0f".repeat(32);
    machine
        .shell(&format!("mkdir -p {top}/keys; echo half >{top}/keys/{name}; touch {top}/config"));
    let repository = machine.open().await;
    let saved = repository.save_file("db.sql", content("rows")).await.expect("a snapshot");
    machine.shell(&format!("head -c 40 {top}/index/* >half; mv half {top}/index/{name}"));
    let damaged = read(&repository, &saved.snapshot_id, &saved.path).await;
    let damage = damaged.expect_err("a damaged index").to_string();
    assert!(damage.starts_with("the file index/0f0f0f0f0f* of the repository"), "{damage}");

    machine.open().await;

    assert_eq!(machine.count("index"), 1);
    assert_eq!(read(&repository, &saved.snapshot_id, &saved.path).await, Ok("rows".into()));
    machine.shell(&format!("rm {top}/snapshots/*"));
    let missing = read(&repository, &saved.snapshot_id, &saved.path).await;
    assert_eq!(missing, Err(Cause::NoSnapshot.into()));
}

async fn check_wrong_passphrase(machine: &mut Machine) {
    machine.keys.passphrase = "another one".into();

    assert_eq!(machine.repository().open().await, Err(Cause::WrongPassphrase.into()));
    let other = Repository::named(machine.destination(), "project-other");
    assert_eq!(other.check_snapshots(&[]).await, Err(Cause::NoRepository.into()));
}

/// The steps share one repository, whose creation takes seconds.
async fn check_faults(mut machine: Machine) {
    Box::pin(check_cut_off_files(&machine)).await;
    Box::pin(check_unfinished_dumps(&machine)).await;
    Box::pin(check_stall(&machine)).await;
    Box::pin(check_wrong_passphrase(&mut machine)).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "engine"), ignore = "needs restic: --features engine")]
async fn interrupted_call_leaves_no_program_lock_or_snapshot() {
    check_faults(Machine::new()).await;
}

/// Not even root can read `/proc/self/mem` from its start.
async fn check_defects(machine: &Machine) {
    machine.open().await;
    machine.shell("mkdir -p volume/kept; echo row >volume/kept/row");
    let save = async |folders: &[&str]| {
        let folders = Vec::from_iter(folders.iter().map(|folder| machine.path(folder)));
        let saving = machine.relayed(async |relay| relay.save(&folders, None).await);
        Box::pin(saving).await.expect("a snapshot")
    };

    assert!(save(&["volume", "absent"]).await.defect.is_some());
    assert!(save(&["volume", "/proc/self/mem"]).await.defect.is_some());

    // A restore that lacks a file of data fails.
    let snapshot = save(&["volume"]).await;
    let path = machine.path("volume").display().to_string();
    machine.shell(&format!("for pack in destination/{REPOSITORY}/data/*/*; do head -c $(stat -c %s $pack) /dev/zero >$pack.new; mv $pack.new $pack; done"));
    let target = machine.path("restored");
    let restoring =
        machine.relayed(async |relay| relay.restore(&snapshot.id, &path, &target).await);
    assert!(Box::pin(restoring).await.is_err());
}

#[tokio::test]
#[ignore = "long, and needs SWARM_TEST_RESTIC: --include-ignored"]
async fn either_restic_reports_missing_files_and_survives_interruptions() {
    let with_new_restic = || {
        let mut machine = Machine::new();
        machine.programs.search_path = path_with_new_restic().into();
        machine
    };

    check_faults(with_new_restic()).await;
    check_defects(&Machine::new()).await;
    check_defects(&with_new_restic()).await;
}
