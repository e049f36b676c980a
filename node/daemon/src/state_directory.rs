//! The state directory, which is created, checked and locked before its files are read.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use node_shim::Stat;
use node_transport::identity::CertificateChain;
use protocol::id::NodeId;

/// Folders of the state directory.
pub const CERTIFICATES: &str = "certificates";
pub(crate) const RAFT: &str = "raft";
/// The raft folder while it is deleted.
pub(crate) const RAFT_GONE: &str = "raft.gone";
/// The log that `swarmd repair` writes, inside one of the numbered folders below.
pub(crate) const RAFT_REPAIRED: &str = "raft.repaired";
/// The prefix of the numbered folders with raft logs that were set aside.
pub(crate) const FORMER_MANAGER: &str = "former-manager.";
/// The blobs of the cluster's images. It may be a mount point.
pub(crate) const IMAGES: &str = "images";
pub(crate) const WORKER: &str = "worker";
pub const TASKS: &str = "worker/processes";
pub const CONTAINERS: &str = "worker/containers";
/// The output of removed tasks.
pub(crate) const KEPT_LOGS: &str = "worker/kept-logs";
/// The copies of volumes from which backups are made.
pub(crate) const MIRRORS: &str = "worker/mirrors";
/// The cache and the temporary files of restic.
pub(crate) const RESTIC: &str = "worker/restic";
pub(crate) const NETWORK: &str = "worker/network";
pub(crate) const SOCKETS: &str = "worker/sockets";
/// The sockets of containers that are no tasks. They stay when the node leaves its cluster.
pub(crate) const CONTAINER_SOCKETS: &str = "sockets";
/// A file that exists from a start with `--force-new-cluster` until a start without it.
pub(crate) const FORCED: &str = "force-new-cluster.done";
/// A file that exists while `swarmd restore` writes the files of a manager.
pub(crate) const RESTORING: &str = "restore.unfinished";
/// The audit log.
pub(crate) const AUDIT: &str = "audit.log";
/// The settings of `cluster init` or `cluster join`.
pub(crate) const SETTINGS: &str = "cluster.json";
/// The data of volumes is outside `WORKER`, which a removed node deletes.
pub(crate) const LOCAL_VOLUMES: &str = "volumes";
pub(crate) const CLUSTER_VOLUMES: &str = "csi";

/// The lock file, which a running daemon keeps locked. It contains the process ID of that daemon.
pub(crate) const LOCK: &str = "swarmd.lock";

/// Length limit of a process ID with its newline.
const PROCESS_ID_BYTES_MAX: u64 = 16;

/// How often to try the lock of a daemon that has ended, and the interval. If a daemon is killed
/// while it starts a process, that process holds the lock as well until it executes its own
/// program, which takes a while on a busy machine.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const POLLS_MAX: u32 = 500;

/// SwarmKit's files that this daemon cannot read: raft log, snapshots and agent database, at their
/// current and former paths.
const FOREIGN: &[&str] = &[
    "raft/wal-v3-encrypted",
    "raft/snap-v3-encrypted",
    "raft/wal-v3",
    "raft/snap-v3",
    "raft/wal",
    "raft/snap",
    "worker/tasks.db",
];

/// A state directory that only this process writes to, until the value is dropped.
#[derive(Debug)]
pub struct StateDirectory {
    path: PathBuf,
    lock: File,
}

/// Why a state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another daemon uses it.
    #[error(
        "state directory {} is in use by another swarmd{}: stop it, or choose another --state-dir",
        .path.display(),
        .process.map(|id| format!(" (process {id})")).unwrap_or_default()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The other daemon's process ID, if it could be read.
        process: Option<u32>,
    },
    /// SwarmKit was started on the directory of this daemon. It finds no raft log that it can read,
    /// and creates a new cluster.
    #[error(
        "state directory {} is that of this swarmd, but SwarmKit's swarmd was started on it as well and \
         has begun another cluster there. Stop that one, remove what it made ({}), and start this one \
         again: its own state is still there",
        .path.display(),
        .found.join(", ")
    )]
    Shared {
        /// The directory.
        path: PathBuf,
        /// All files of SwarmKit in it.
        found: Vec<&'static str>,
    },
    /// It contains the state of a SwarmKit node.
    #[error(
        "state directory {} holds the state of a SwarmKit node ({found}), which this swarmd \
         cannot read; it has been left as it is. Start with a new --state-dir: either join \
         the running cluster with --join-addr and --join-token, or begin a new one",
        .path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The first file of SwarmKit in it.
        found: &'static str,
    },
    /// It cannot be created or written.
    #[error("cannot write to state directory {}", .path.display())]
    Unwritable {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

impl StateDirectory {
    /// Creates the directory for its owner alone if it is missing, and locks it.
    ///
    /// The lock belongs to the open file: the system releases it when the process ends, even if it is killed.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let unwritable = |source| Error::Unwritable { path: path.to_owned(), source };
        make(path).map_err(unwritable)?;
        let found: Vec<_> =
            FOREIGN.iter().copied().filter(|name| path.join(name).exists()).collect();
        if let Some(first) = found.first() {
            let path = path.to_owned();
            return Err(match is_own(&path) {
                true => Error::Shared { path, found },
                false => Error::Foreign { path, found: first },
            });
        }
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path.join(LOCK))
            .map_err(unwritable)?;
        let mut tries = 0;
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::Error(source)) => return Err(unwritable(source)),
                Err(TryLockError::WouldBlock) => {
                    let process = owner(&mut lock);
                    tries += 1;
                    if tries > POLLS_MAX || process.is_none_or(runs) {
                        return Err(Error::InUse { path: path.to_owned(), process });
                    }
                    thread::sleep(POLL_INTERVAL);
                }
            }
        }
        lock.rewind().map_err(unwritable)?;
        lock.set_len(0).map_err(unwritable)?;
        writeln!(lock, "{}", std::process::id()).map_err(unwritable)?;
        Ok(Self { path: path.to_owned(), lock })
    }

    /// Returns a folder of the state directory. Creates it for its owner alone if it is missing.
    pub fn folder(&self, name: &str) -> Result<PathBuf, Error> {
        let path = self.path.join(name);
        make(&path).map_err(|source| Error::Unwritable { path: path.clone(), source })?;
        Ok(path)
    }

    /// Whether the path now leads to a state directory on another file system.
    pub(crate) fn is_covered(&self) -> bool {
        let Ok(own) = self.lock.metadata() else { return false };
        fs::metadata(self.path.join(LOCK)).is_ok_and(|found| found.dev() != own.dev())
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Returns the ID of the node whose certificate is in a state directory.
pub fn node_id(state: &Path) -> Option<NodeId> {
    let certificate = fs::read(state.join(CERTIFICATES).join("swarm-node.crt")).ok()?;
    Some(CertificateChain::parse(&certificate).ok()?.subject.node_id)
}

/// Whether a directory contains the state of this daemon: tasks or a raft log.
fn is_own(path: &Path) -> bool {
    let is_log = |file: io::Result<fs::DirEntry>| {
        file.is_ok_and(|file| file.path().extension().is_some_and(|extension| extension == "log"))
    };
    let has_log = fs::read_dir(path.join(RAFT)).is_ok_and(|mut files| files.any(is_log));
    has_log || path.join(TASKS).exists()
}

/// Returns the process ID in a lock file, if it contains one.
fn owner(lock: &mut File) -> Option<u32> {
    let mut text = String::new();
    lock.rewind().ok()?;
    lock.take(PROCESS_ID_BYTES_MAX).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Whether a process is running. A zombie is not.
fn runs(process: u32) -> bool {
    let pid = i32::try_from(process).ok();
    pid.and_then(|pid| Stat::of(pid).ok()).is_some_and(|stat| !stat.has_ended())
}

/// Creates a directory and its missing parents for their owner alone, and syncs their names: a log
/// is lost if the name of one of its folders is.
fn make(path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|above| !above.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    // An existing directory may be from a daemon that was killed before it synced the name.
    let named = missing.into_iter().chain([path]);
    named.filter_map(Path::parent).try_for_each(|parent| {
        let here = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        // Without permission to read the parent this process cannot sync it, and has created nothing in it.
        match File::open(here) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            opened => opened?.sync_all(),
        }
    })
}

#[cfg(test)]
mod tests {
    use std::{error::Error as _, os::unix::fs::PermissionsExt};

    use super::*;

    fn parent() -> tempfile::TempDir {
        tempfile::tempdir().expect("a temporary directory")
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it exists").permissions().mode() & 0o777
    }

    #[test]
    fn new_state_directory_is_private_to_the_owner() {
        let parent = parent();
        let path = parent.path().join("deep/state");
        let directory = StateDirectory::open(&path).expect("it is made");
        assert_eq!(mode(&path), 0o700);
        assert_eq!(mode(&directory.folder("certificates").expect("it is made")), 0o700);
        assert_eq!(mode(&path.join(LOCK)), 0o600);
    }

    #[test]
    fn second_daemon_gets_the_process_id_of_the_first() {
        let parent = parent();
        let first = StateDirectory::open(parent.path()).expect("free");
        let error = StateDirectory::open(parent.path()).expect_err("taken");
        let text = error.to_string();
        assert!(text.contains(&parent.path().display().to_string()), "{text}");
        assert!(text.contains("another swarmd"), "{text}");
        assert!(text.contains(&format!("(process {})", std::process::id())), "{text}");
        drop(first);
        StateDirectory::open(parent.path()).expect("free again");
    }

    #[test]
    fn what_stands_in_the_lock_is_a_process_or_nothing() {
        let own = std::process::id();
        let rows =
            [(format!("{own}\n"), Some(own)), (String::new(), None), ("seventeen".into(), None)];
        for (text, process) in rows {
            let parent = parent();
            let _first = StateDirectory::open(parent.path()).expect("free");
            fs::write(parent.path().join(LOCK), text).expect("written");
            let error = StateDirectory::open(parent.path()).expect_err("taken");
            assert!(matches!(error, Error::InUse { process: found, .. } if found == process));
        }
        let parent = parent();
        let _first = StateDirectory::open(parent.path()).expect("free");
        fs::write(parent.path().join(LOCK), vec![0xff; 1 << 20]).expect("written");
        let error = StateDirectory::open(parent.path()).expect_err("taken");
        assert!(matches!(error, Error::InUse { process: None, .. }));
    }

    /// A process that a killed daemon was starting holds the lock for a moment.
    #[test]
    fn lock_of_an_ended_daemon_is_waited_for() {
        let parent = parent();
        let mut daemon = std::process::Command::new("true").spawn().expect("it starts");
        let ended = daemon.id();
        while runs(ended) {
            thread::sleep(Duration::from_millis(1));
        }
        let first = StateDirectory::open(parent.path()).expect("free");
        fs::write(parent.path().join(LOCK), format!("{ended}\n")).expect("written");
        thread::scope(|scope| {
            let second = scope.spawn(|| StateDirectory::open(parent.path()));
            // The process is a zombie until `wait`, and gone afterwards.
            daemon.wait().expect("it ends");
            drop(first);
            second.join().expect("no panic").expect("free after a moment");
        });
        let text = fs::read_to_string(parent.path().join(LOCK)).expect("there");
        assert_eq!(text, format!("{}\n", std::process::id()));
    }

    #[test]
    fn state_of_swarmkit_is_refused_and_not_changed() {
        for name in FOREIGN {
            let parent = parent();
            let found = parent.path().join(name);
            fs::create_dir_all(found.parent().expect("a parent")).expect("made");
            fs::write(&found, b"theirs").expect("written");
            let error = StateDirectory::open(parent.path()).expect_err("refused");
            let text = error.to_string();
            assert!(text.contains(name) && text.contains("--join-addr"), "{text}");
            assert!(!parent.path().join(LOCK).exists(), "nothing was written");
        }
    }

    #[test]
    fn own_directory_in_which_swarmkit_began_a_cluster_says_what_to_remove() {
        for own in ["raft/0000000000000001.log", "worker/processes/state"] {
            let parent = parent();
            let made = ["raft/wal-v3-encrypted", "raft/snap-v3-encrypted", "worker/tasks.db"];
            for name in made.iter().chain([&own]) {
                fs::create_dir_all(parent.path().join(name)).expect("made");
            }
            let text = StateDirectory::open(parent.path()).expect_err("refused").to_string();
            assert!(text.contains(&format!("remove what it made ({})", made.join(", "))), "{text}");
            for name in made {
                fs::remove_dir(parent.path().join(name)).expect("it exists");
            }
            StateDirectory::open(parent.path()).expect("it is ours again");
        }
    }

    #[test]
    fn own_directory_opens_again() {
        let parent = parent();
        let directory = StateDirectory::open(parent.path()).expect("free");
        for name in ["certificates", "raft", "worker"] {
            directory.folder(name).expect("made");
        }
        drop(directory);
        StateDirectory::open(parent.path()).expect("it is ours");
    }

    #[test]
    fn unwritable_directory_is_refused() {
        let parent = parent();
        let file = parent.path().join("file");
        fs::write(&file, b"").expect("written");
        for path in [file.join("state"), PathBuf::from("/proc/state")] {
            let error = StateDirectory::open(&path).expect_err("refused");
            let text = error.to_string();
            assert_eq!(text, format!("cannot write to state directory {}", path.display()));
            assert!(error.source().is_some());
        }
    }
}
