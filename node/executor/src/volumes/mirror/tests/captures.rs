//! Whole captures of the volumes of processes, and the life of their mirrors.

use std::{future::pending, os::unix::fs::PermissionsExt, pin::pin, thread, time::Duration};

use nix::{
    mount::{MsFlags, mount, umount},
    sched::{CloneFlags, unshare},
};
use protocol::{
    local_volume::PROCESS,
    swarm::{LocalVolume, RemoveLocalVolumeRequest},
};
use tokio::time::timeout;

use super::*;
use crate::{
    ClusterVolumes, Config, NodeVolumes, ProcessExecutor,
    volumes::{
        delivery::{Size, watching_room},
        mirror::{Afterwards, Capture, CaptureError, MirrorStore, Writers, pass::DEPTH_MAX},
    },
};

const PAUSED: Writers = Writers::Paused { longest: Duration::from_secs(5) };

/// With a lease, each reader of the newest file has to wait until the program has created the next one.
const ADD_A_FILE_IN_EACH_PASS: &str = "
import fcntl, signal
def lease(number):
    file = os.open(str(number), os.O_CREAT | os.O_RDWR)
    signal.signal(signal.SIGIO, lambda *_: (lease(number + 1), os.close(file)))
    fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
lease(0)
";

struct Node {
    top: TempDir,
    volumes: NodeVolumes,
}

impl Node {
    /// It has the volumes `data` and `other`. Its mirrors are on a disk of their own if that has a size.
    fn new(mirror_disk_size: Option<&str>) -> Self {
        let top = TempDir::new().unwrap();
        shell(top.path(), "mkdir -p tasks mirrors volumes/data volumes/other");
        shell(top.path(), "echo rows >volumes/data/file");
        let mirrors = top.path().join("mirrors");
        if let Some(size) = mirror_disk_size {
            mount_private_disk(&mirrors, size);
        }

        let config = Config {
            volume_folder: top.path().join("volumes"),
            ..Config::new(top.path().join("tasks"))
        };
        let cluster = ClusterVolumes::new(top.path().join("csi"), &[], "node".to_owned());
        let processes = ProcessExecutor::new(config).volumes();
        let volumes = NodeVolumes::of_executors(cluster, processes, None, mirrors);
        Self { top, volumes }
    }

    async fn capture(&self, name: &str, afterwards: Afterwards) -> Result<Capture, CaptureError> {
        let volume =
            LocalVolume { name: name.into(), executor: PROCESS.into(), ..Default::default() };
        self.volumes.capture(&[volume], PAUSED, afterwards, &Progress::default()).await
    }

    /// Returns the folder of the copy.
    async fn keep(&self, name: &str) -> PathBuf {
        self.capture(name, Afterwards::Keep).await.unwrap().volumes.remove(0).folder
    }

    async fn obstacle_to(&self, afterwards: Afterwards) -> String {
        match self.capture("data", afterwards).await {
            Err(CaptureError::Obstacle(obstacle)) if !obstacle.is_passing => obstacle.reason,
            other => panic!("{other:?}"),
        }
    }

    fn run(&self, script: &str) -> String {
        shell(self.top.path(), script)
    }

    /// Mirrors are deleted in the background.
    fn await_no_mirrors(&self) {
        for _ in 0..6_000 {
            if self.run("ls -A mirrors").is_empty() {
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
        panic!("a mirror is left");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        umount(&self.top.path().join("mirrors")).ok();
    }
}

/// Only this thread and those that it starts see the disk.
fn mount_private_disk(folder: &Path, size: &str) {
    const NONE: Option<&str> = None;
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).unwrap();

    let options = format!("size={size}");
    mount(Some("tmpfs"), folder, Some("tmpfs"), MsFlags::empty(), Some(&*options)).unwrap();
}

/// A disk of which nothing else takes a share, so that a fifth is free on any machine.
const AMPLE: Option<&str> = Some("2g");

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn kept_mirror_is_private_and_has_the_same_path_next_time() {
    let node = Node::new(AMPLE);
    let folder = node.keep("data").await;
    node.run("echo more >>volumes/data/file");

    let capture = node.capture("data", Afterwards::Keep).await.unwrap();

    assert_eq!(capture.volumes[0].folder, folder);
    assert_eq!(capture.pause, Duration::ZERO);
    assert_eq!(shell(&folder, "cat file"), "rows\nmore\n");
    assert_eq!(folder.join("..").metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[tokio::test]
async fn capture_by_hand_leaves_no_mirror() {
    let node = Node::new(None);

    let capture = node.capture("data", Afterwards::Discard).await.unwrap();
    assert_eq!(shell(&capture.volumes[0].folder, "cat file"), "rows\n");
    drop(capture);

    node.await_no_mirrors();
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn slow_upload_delays_only_the_next_snapshot_of_the_same_data() {
    let node = Node::new(AMPLE);
    let uploading = node.capture("data", Afterwards::Keep).await.unwrap();
    node.run("echo later >volumes/data/file");

    node.keep("other").await;
    let by_hand = node.capture("data", Afterwards::Discard).await.unwrap();
    assert_eq!(shell(&by_hand.volumes[0].folder, "cat file"), "later\n");

    let mut next = pin!(node.keep("data"));
    assert!(timeout(Duration::from_millis(200), &mut next).await.is_err());
    assert_eq!(shell(&uploading.volumes[0].folder, "cat file"), "rows\n");

    drop(uploading);
    assert_eq!(shell(&next.await, "cat file"), "later\n");
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn capture_by_hand_uses_a_kept_mirror_and_leaves_it() {
    let node = Node::new(AMPLE);
    let kept = node.keep("data").await;

    let by_hand = node.capture("data", Afterwards::Discard).await.unwrap().volumes.remove(0);

    assert_eq!(by_hand.folder, kept);
    assert!(kept.exists());
}

#[tokio::test]
async fn missing_volume_is_a_failure() {
    let outcome = Node::new(None).capture("absent", Afterwards::Keep).await;

    assert!(matches!(outcome, Err(CaptureError::Failed(_))), "{outcome:?}");
}

#[tokio::test]
async fn unused_volume_that_keeps_changing_is_not_captured() {
    let node = Node::new(None);
    let mut program = Program::start(&node.top.path().join("volumes/data"));
    program.run(&format!("exec({ADD_A_FILE_IN_EACH_PASS:?})"));

    let outcome = node.capture("data", Afterwards::Discard).await;

    let Err(CaptureError::Obstacle(obstacle)) = outcome else { panic!("{outcome:?}") };
    assert!(obstacle.is_passing && obstacle.reason.contains("another program"), "{obstacle:?}");
}

#[tokio::test]
async fn endless_depth_is_an_obstacle() {
    let node = Node::new(None);
    node.run(&format!("mkdir -p volumes/data/{}", "d/".repeat(DEPTH_MAX)));
    node.capture("data", Afterwards::Discard).await.unwrap();

    node.run(&format!("mkdir -p volumes/data/{}", "d/".repeat(DEPTH_MAX + 1)));

    assert!(node.obstacle_to(Afterwards::Discard).await.contains("levels of folders"));
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn mirror_is_deleted_with_its_volume_but_not_under_an_upload() {
    let node = Node::new(AMPLE);
    let unused = node.keep("other").await;
    let uploading = node.capture("data", Afterwards::Keep).await.unwrap();

    for name in ["data", "other"] {
        let request = RemoveLocalVolumeRequest { name: name.into(), ..Default::default() };
        node.volumes.remove(request).await.unwrap();
    }

    assert!(!unused.exists());
    assert_eq!(shell(&uploading.volumes[0].folder, "cat file"), "rows\n");
    drop(uploading);
    node.await_no_mirrors();
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn next_daemon_deletes_idle_mirrors_and_those_of_an_interrupted_backup() {
    let node = Node::new(AMPLE);
    let idle = node.keep("data").await;
    let nightly = node.keep("other").await;
    shell(&idle, "touch -d '49 hours ago' ..");
    shell(&nightly, "touch -d '47 hours ago' ..");
    node.run("mkdir -p mirrors/.temporary-1/data");

    MirrorStore::new(node.top.path().join("mirrors")).sweep().await;

    assert!(nightly.exists());
    assert_eq!(node.run("ls -A mirrors | wc -l"), "1\n");
}

/// Takes space on the disk of the mirrors.
fn fill(node: &Node, mebibytes: u32) -> File {
    let file = tempfile::tempfile_in(node.top.path().join("mirrors")).unwrap();
    nix::fcntl::posix_fallocate(&file, 0, i64::from(mebibytes) << 20).unwrap();
    file
}

/// Its fifth is 40 MiB more than the reserve for the log.
const DISK_WITH_FIFTH_OF_296_MIB: Option<&str> = Some("1480m");

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn mirror_never_takes_the_last_fifth_of_its_disk() {
    let node = Node::new(DISK_WITH_FIFTH_OF_296_MIB);
    let _others = fill(&node, 1480 - 296 - 10);
    node.keep("data").await;

    // The mirror exists, so only the copy itself can notice the growth.
    node.run("head -c 20M /dev/zero >volumes/data/large");
    assert!(node.obstacle_to(Afterwards::Keep).await.starts_with("a copy of the data would leave"));
    node.await_no_mirrors();

    assert!(node.obstacle_to(Afterwards::Keep).await.starts_with("a copy of 21 MiB would leave"));
    node.capture("data", Afterwards::Discard).await.expect("it is not kept");
    node.await_no_mirrors();

    node.capture("data", Afterwards::KeepIfRoom).await.expect("it need not be kept");
    node.volumes.mirrors.sweep().await;
    node.await_no_mirrors();

    node.run("head -c 40M /dev/zero >>volumes/data/large");
    assert!(node.obstacle_to(Afterwards::Discard).await.contains("does not fit"));
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn full_disk_gets_the_space_of_its_mirrors_back() {
    let node = Node::new(Some("300m"));
    let idle = node.keep("other").await;
    let uploading = node.capture("data", Afterwards::Keep).await.unwrap();
    node.volumes.mirrors.sweep().await;
    assert!(idle.exists());

    let _others = fill(&node, 299);
    node.volumes.mirrors.sweep().await;
    assert!(!idle.exists());
    assert!(uploading.volumes[0].folder.exists());

    drop(uploading);
    node.volumes.mirrors.sweep().await;
    node.await_no_mirrors();
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn upload_learns_that_the_disk_needs_the_space_of_its_mirror() {
    let node = Node::new(Some("300m"));
    let uploading = node.capture("data", Afterwards::Keep).await.unwrap();
    tokio::time::pause();
    assert!(timeout(Duration::from_hours(1), uploading.await_full_disk()).await.is_err());

    let _others = fill(&node, 50);
    timeout(Duration::from_hours(1), uploading.await_full_disk()).await.unwrap();

    drop(uploading);
    node.await_no_mirrors();
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn capture_by_hand_leaves_some_inodes() {
    let node = Node::new(Some("2g,nr_inodes=1000"));
    node.run("cd volumes/data; seq 850 | xargs touch");
    node.capture("data", Afterwards::Discard).await.unwrap();
    node.await_no_mirrors();

    node.run("cd volumes/data; seq 950 | xargs touch");

    assert!(node.obstacle_to(Afterwards::Discard).await.contains("does not fit"));
}

#[tokio::test]
async fn folder_that_is_replaced_during_its_capture_is_a_failure() {
    let node = Node::new(None);
    let uploading = node.capture("data", Afterwards::KeepIfRoom).await.unwrap();
    let volume =
        LocalVolume { name: "data".into(), executor: PROCESS.into(), ..Default::default() };
    let (volumes, progress) = ([volume], Progress::default());

    // The capture counts while it waits for the mirror.
    let replace = async {
        while progress.count() == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        node.run("mv volumes/data old; mkdir volumes/data");
        drop(uploading);
    };
    let capture = node.volumes.capture(&volumes, PAUSED, Afterwards::KeepIfRoom, &progress);
    let (outcome, ()) = tokio::join!(capture, replace);

    let Err(CaptureError::Failed(error)) = outcome else { panic!("{outcome:?}") };
    assert!(error.0.contains("was replaced"), "{error:?}");
}

#[tokio::test]
async fn wait_for_a_mirror_that_is_never_freed_ends() {
    let node = Node::new(None);
    let _stuck = node.capture("data", Afterwards::KeepIfRoom).await.unwrap();
    tokio::time::pause();

    let next = node.capture("data", Afterwards::KeepIfRoom);
    let outcome = timeout(Duration::from_hours(1), next).await.unwrap();

    assert!(matches!(outcome, Err(CaptureError::Failed(_))), "{outcome:?}");
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn idle_mirror_counts_as_free_on_its_own_disk() {
    let node = Node::new(AMPLE);
    node.run("head -c 8M /dev/urandom >volumes/data/large");
    let (store, beside) = (&node.volumes.mirrors, node.top.path().join("mirrors/new"));
    let uploading = node.capture("data", Afterwards::Keep).await.unwrap();
    assert_eq!(store.idle_bytes_beside(&beside).await, 0);

    drop(uploading);

    assert_eq!(store.idle_bytes_beside(&beside).await >> 20, 8);
    assert_eq!(store.idle_bytes_beside(node.top.path()).await, 0);
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
async fn restore_takes_the_room_of_idle_mirrors_but_not_that_of_the_log() {
    let node = Node::new(Some("300m"));
    node.run("head -c 20M /dev/urandom >volumes/data/large");
    let idle = node.keep("data").await;
    let (store, staging) = (&node.volumes.mirrors, node.top.path().join("mirrors"));

    let fitting = async {
        let _restored = fill(&node, 30);
        while idle.exists() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    watching_room(&staging, store, Size::Unknown, fitting).await.unwrap();

    let too_large = async {
        let _restored = fill(&node, 50);
        pending::<()>().await;
        Ok(())
    };
    let error = watching_room(&staging, store, Size::Unknown, too_large).await.unwrap_err();
    assert!(error.0.contains("less than 256 MiB"), "{error:?}");
}
