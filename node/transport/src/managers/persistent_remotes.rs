//! The managers that this node knows. Their weights are kept in memory, their addresses also in `state.json`:
//! see `docs/internals/design/adapters.md`.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use actors_state::managers::remotes::{Observation, Remote, Remotes};
use arc_swap::ArcSwap;
use node_os::{
    atomic_file::{MODE_PRIVATE, write_durable},
    blocking::spawn_blocking,
};
use protocol::{id::NodeId, wire};
use serde_json::{Value, json};
use tokio::{sync::Notify, time::sleep};

/// The most that is read of the file. The managers of a cluster need far less.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The delay before a failed write is repeated. In a quiet cluster, the next list of managers may
/// arrive only after weeks.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The known managers. Clones share them.
#[derive(Clone)]
pub struct PersistentRemotes(Arc<RemotesState>);

struct RemotesState {
    remotes: ArcSwap<Remotes>,
    folder: PathBuf,
    /// Whether the file is outdated.
    is_stale: AtomicBool,
    /// Whether a thread is writing the file, or will repeat a failed write. It continues until the
    /// file is current.
    is_written: AtomicBool,
    write_failed: Notify,
}

impl PersistentRemotes {
    /// The name of the file in the state directory.
    pub const FILE: &str = "state.json";

    /// Reads the file in a state directory and adds the seeds, because all managers in the file may have
    /// moved.
    pub fn open(folder: &Path, seeds: impl IntoIterator<Item = String>) -> io::Result<Self> {
        let mut known = load(&folder.join(Self::FILE))?;
        let written = known.len();
        for addr in seeds {
            if !known.iter().any(|remote| remote.addr == addr) {
                known.push(Remote { node_id: NodeId::default(), addr });
            }
        }
        Ok(Self(Arc::new(RemotesState {
            is_stale: AtomicBool::new(known.len() > written),
            remotes: ArcSwap::from_pointee(Remotes::new(known)),
            folder: folder.to_owned(),
            is_written: AtomicBool::new(false),
            write_failed: Notify::new(),
        })))
    }

    /// Returns the addresses of all known managers.
    pub fn addresses(&self) -> Vec<String> {
        self.0.remotes.load().known().map(|remote| remote.addr.clone()).collect()
    }

    /// Returns all known managers.
    pub fn peers(&self) -> Vec<wire::Peer> {
        let peer =
            |it: &Remote| wire::Peer { node_id: it.node_id.to_string(), addr: it.addr.clone() };
        self.0.remotes.load().known().map(peer).collect()
    }

    /// Returns the managers other than `own`, in the order in which they are tried. `draw` is a
    /// random number from 0 to below 1, which spreads the nodes over the managers.
    pub(crate) fn in_order(&self, own: &NodeId, draw: f64) -> Vec<Remote> {
        self.0.remotes.load().in_order(own, draw)
    }

    /// Adds the address of a manager, and saves the list so that the node also knows the address after a restart.
    pub fn add_address(&self, address: &str) {
        self.change_in_memory(|remotes| remotes.add_address(address));

        self.0.is_stale.store(true, Ordering::SeqCst);
        self.write();
    }

    fn observe(&self, remote: &Remote, outcome: Observation) {
        self.change_in_memory(|remotes| remotes.observe_if_known(remote, outcome));
    }

    /// Applies a new list of managers, and saves it if the known managers have changed.
    pub fn update(&self, managers: &[wire::WeightedPeer]) {
        self.change(|remotes| remotes.update(managers));
    }

    /// Forgets the managers that have left the raft group. This is needed because `update` ignores a list without a
    /// reachable address.
    pub(super) fn keep_members(&self, members: &[NodeId]) {
        self.change(|remotes| remotes.keep_members(members));
    }

    /// Returns the managers from before the change.
    fn change_in_memory(&self, change: impl Fn(&mut Remotes)) -> Arc<Remotes> {
        self.0.remotes.rcu(|remotes| {
            let mut remotes = Remotes::clone(remotes);
            change(&mut remotes);
            remotes
        })
    }

    fn change(&self, change: impl Fn(&mut Remotes)) {
        let before = self.change_in_memory(change);
        if !before.known().eq(self.0.remotes.load().known()) {
            self.0.is_stale.store(true, Ordering::SeqCst);
            self.write();
        }
    }

    /// Saves the known managers. If another thread is writing the file, it also writes this change: two
    /// writers at once would damage the file.
    fn write(&self) {
        let RemotesState { remotes, folder, is_stale, is_written, write_failed } = &*self.0;
        while is_stale.load(Ordering::SeqCst) && !is_written.swap(true, Ordering::SeqCst) {
            while is_stale.swap(false, Ordering::SeqCst) {
                let encoded = encoded(&remotes.load());
                if let Err(error) = write_durable(folder, Self::FILE, &encoded, MODE_PRIVATE) {
                    let folder = folder.display();
                    tracing::warn!(%folder, %error, "known managers cannot be saved, retrying");
                    is_stale.store(true, Ordering::SeqCst);
                    return write_failed.notify_one();
                }
            }
            is_written.store(false, Ordering::SeqCst);
        }
    }

    /// Repeats each failed write after a delay. Until then, no other thread writes: the repetition
    /// includes all changes. Never returns.
    pub async fn repeat_failed_writes(self) {
        loop {
            self.0.write_failed.notified().await;
            sleep(RETRY_DELAY).await;
            self.0.is_written.store(false, Ordering::SeqCst);
            let remotes = self.clone();
            spawn_blocking(move || remotes.write()).await.expect("a write does not panic");
        }
    }
}

/// A connection attempt to one manager, and the session that follows. Dropping it counts as a failure of the
/// manager, so that another one is more likely to be selected.
pub(crate) struct ObservedAttempt {
    book: PersistentRemotes,
    remote: Remote,
    /// Whether the end does not count as a failure.
    is_released: AtomicBool,
}

impl ObservedAttempt {
    pub(crate) fn new(book: PersistentRemotes, remote: Remote) -> Self {
        Self { book, remote, is_released: AtomicBool::new(false) }
    }

    pub(crate) fn address(&self) -> &str {
        &self.remote.addr
    }

    /// Does not count the end as a failure, because this node ends the session itself.
    pub(crate) fn release(&self) {
        self.is_released.store(true, Ordering::Relaxed);
    }

    /// Records that the manager has registered this node. This also saves a seed, because no manager may ever
    /// list it.
    pub(crate) fn succeeded(&self) {
        self.book.observe(&self.remote, Observation::Success);
        self.book.write();
    }
}

impl Drop for ObservedAttempt {
    fn drop(&mut self) {
        if !self.is_released.load(Ordering::Relaxed) {
            self.book.observe(&self.remote, Observation::Failure);
        }
    }
}

fn encoded(remotes: &Remotes) -> Vec<u8> {
    let known = remotes
        .known()
        .map(|Remote { node_id, addr }| json!({ "node_id": node_id.as_str(), "addr": addr }));
    Value::from(known.collect::<Vec<_>>()).to_string().into_bytes()
}

fn load(path: &Path) -> io::Result<Vec<Remote>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let known = decoded(&bytes);
    if known.is_none() {
        let file = path.display();
        tracing::warn!(%file, "invalid file of known managers ignored");
    }
    Ok(known.unwrap_or_default())
}

fn decoded(bytes: &[u8]) -> Option<Vec<Remote>> {
    let value: Value = serde_json::from_slice(bytes).ok()?;
    let remote = |value: &Value| {
        let text = |key: &str| value.get(key)?.as_str();
        Some(Remote { node_id: text("node_id")?.into(), addr: text("addr")?.to_owned() })
    };
    value.as_array()?.iter().map(remote).collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    fn peer(id: &str) -> wire::WeightedPeer {
        let peer = wire::Peer { node_id: id.to_owned(), addr: format!("{id}:4242") };
        wire::WeightedPeer { peer: Some(peer), weight: 10 }
    }

    fn seed() -> Remote {
        Remote { node_id: NodeId::default(), addr: "seed:4242".to_owned() }
    }

    fn known(remotes: &PersistentRemotes) -> Vec<String> {
        remotes.0.remotes.load().known().map(|remote| remote.addr.clone()).collect()
    }

    #[test]
    fn file_is_written_only_when_the_managers_change() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state.json");
        let remotes = PersistentRemotes::open(folder.path(), [seed().addr]).expect("readable");
        assert_eq!(known(&remotes), ["seed:4242"]);
        assert!(!path.exists(), "nothing has been learnt");
        remotes.update(&[peer("b"), peer("a"), peer("seed")]);
        remotes.update(&[peer("b"), peer("a")]);
        // The first update gives the seed a node ID, the second drops it. The file is sorted by node ID.
        let text = r#"[{"addr":"a:4242","node_id":"a"},{"addr":"b:4242","node_id":"b"}]"#;
        assert_eq!(fs::read_to_string(&path).expect("a file"), text);
        let mode = fs::metadata(&path).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::remove_file(&path).expect("it was there");
        remotes.update(&[peer("a"), peer("b")]);
        assert!(!path.exists(), "the same are there");
        remotes.update(&[peer("b")]);
    }

    #[test]
    fn concurrent_updates_leave_a_complete_file_of_the_last_managers() {
        let folder = tempfile::tempdir().expect("a folder");
        let remotes = PersistentRemotes::open(folder.path(), []).expect("readable");
        let lists = [vec![peer("a")], ["a", "b", "c", "d", "e"].map(peer).to_vec()];
        std::thread::scope(|scope| {
            for list in &lists {
                scope.spawn(|| (0..100).for_each(|_| remotes.update(list)));
            }
        });
        let text = fs::read(folder.path().join(PersistentRemotes::FILE)).expect("a file");
        assert_eq!(text, encoded(&remotes.0.remotes.load()));
        assert!(!folder.path().join(".new-state.json").exists());
    }

    #[tokio::test(start_paused = true)]
    async fn failed_write_is_repeated_although_the_managers_stay_the_same() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state.json");
        // A folder in the place of the temporary file.
        let obstacle = folder.path().join(".new-state.json");
        fs::create_dir(&obstacle).expect("a folder");
        let remotes = PersistentRemotes::open(folder.path(), []).expect("readable");
        let mut repeating = Box::pin(remotes.clone().repeat_failed_writes());
        remotes.update(&[peer("a")]);
        tokio::time::timeout(3 * RETRY_DELAY, &mut repeating).await.expect_err("it never ends");
        remotes.update(&[peer("a"), peer("b")]);
        assert!(!path.exists());
        fs::remove_dir(&obstacle).expect("it is empty");
        tokio::time::timeout(2 * RETRY_DELAY, repeating).await.expect_err("it never ends");
        assert_eq!(fs::read(&path).expect("a file"), encoded(&remotes.0.remotes.load()));
    }

    #[test]
    fn new_seed_is_added_to_the_managers_in_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state.json");
        fs::write(&path, r#"[{"addr":"b:4242","node_id":"b"}]"#).expect("a file");
        let again = PersistentRemotes::open(folder.path(), [seed().addr]).expect("readable");
        assert_eq!(known(&again), ["seed:4242", "b:4242"]);
        let same = Remote { addr: "b:4242".to_owned(), ..seed() };
        let seeds = [same.addr.clone(), same.addr];
        let again = PersistentRemotes::open(folder.path(), seeds).expect("readable");
        assert_eq!(known(&again), ["b:4242"], "it is known already");
    }

    #[test]
    fn seed_that_no_manager_lists_is_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state.json");
        let remotes = PersistentRemotes::open(folder.path(), [seed().addr]).expect("readable");
        remotes.update(&[peer("a")]);
        let text = r#"[{"addr":"seed:4242","node_id":""},{"addr":"a:4242","node_id":"a"}]"#;
        assert_eq!(fs::read_to_string(&path).expect("a file"), text);
    }

    #[test]
    fn a_file_that_makes_no_sense_is_passed_over() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state.json");
        for text in ["", "{", "{}", "[{}]", r#"[{"node_id":"a","addr":1}]"#, "[]"] {
            fs::write(&path, text).expect("a file");
            let remotes = PersistentRemotes::open(folder.path(), [seed().addr]).expect("readable");
            assert_eq!(known(&remotes), ["seed:4242"], "{text}");
        }
    }

    #[test]
    fn ended_session_lowers_the_weight_of_its_manager() {
        let folder = tempfile::tempdir().expect("a folder");
        let remotes = PersistentRemotes::open(folder.path(), [seed().addr]).expect("readable");
        let mut expected = Remotes::new([seed()]);
        let path = folder.path().join("state.json");
        let attempt = ObservedAttempt::new(remotes.clone(), seed());
        assert!(!path.exists(), "the manager has not answered yet");
        attempt.succeeded();
        let text = r#"[{"addr":"seed:4242","node_id":""}]"#;
        assert_eq!(fs::read_to_string(&path).expect("a file"), text);
        expected.observe_if_known(&seed(), Observation::Success);
        assert_eq!(**remotes.0.remotes.load(), expected);
        drop(attempt);
        expected.observe_if_known(&seed(), Observation::Failure);
        assert_eq!(**remotes.0.remotes.load(), expected);
        ObservedAttempt::new(remotes.clone(), seed()).release();
        assert_eq!(**remotes.0.remotes.load(), expected, "it was well");
    }
}
