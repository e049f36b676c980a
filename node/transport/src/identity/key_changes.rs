//! How the key file of a manager follows its cluster: the unlock key, and when the data key is replaced.

use std::collections::BTreeSet;

use protocol::{unlock_key::UnlockKey, wire::GetUnlockKeyResponse};
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::{DataKey, KeyFile};

/// Another rotation has to follow the one in progress.
const NEEDS_ROTATION: &str = "raft-dek-needs-rotation";

const NEEDS_PRIVATE_KEY: &str = "node-key-needs-rotation";

/// The last request for a rotation that this manager has seen.
const REQUEST: &str = "raft-dek-request";

/// The raft IDs of the other managers.
const PEERS: &str = "raft-dek-peers";

impl KeyFile {
    /// Takes the unlock key of the cluster, unless the file has a later one. A copy of the file may exist that is
    /// plain or has a leaked unlock key, so the data key is replaced, and after a plain file the private key too.
    pub fn follow_unlock_key(&mut self, cluster: &GetUnlockKeyResponse) {
        let version = cluster.version.map_or(0, |version| version.index);
        let wanted = cluster.unlock_key[..].try_into().ok().map(UnlockKey);
        if self.data_key.is_none() || version <= self.lock_version || wanted == self.unlock_key {
            return;
        }
        if self.unlock_key.is_none() {
            self.other.insert(NEEDS_PRIVATE_KEY.to_owned(), "true".to_owned());
        }
        if wanted.is_some() {
            self.begin_rotation();
        }
        (self.unlock_key, self.lock_version) = (wanted, version);
    }

    /// The same for a manager without a log. Its file may be from before a restore of the cluster, and the log
    /// that it gets has the earlier unlock keys.
    pub fn join_with_unlock_key(&mut self, cluster: &GetUnlockKeyResponse) {
        self.lock_version = 0;
        self.follow_unlock_key(cluster);
        self.lock_version = cluster.version.map_or(0, |version| version.index);
    }

    /// Whether the private key was in the file before that was locked.
    pub fn needs_new_private_key(&self) -> bool {
        self.other.contains_key(NEEDS_PRIVATE_KEY)
    }

    pub(super) fn with_private_key(mut self, key: PrivatePkcs8KeyDer<'static>) -> Self {
        self.other.remove(NEEDS_PRIVATE_KEY);
        Self { key, ..self }
    }

    /// Begins a rotation for a request that is new.
    pub fn follow_request(&mut self, request: u64) {
        let seen = self.other.get(REQUEST).and_then(|text| text.parse().ok()).unwrap_or(0);
        if self.data_key.is_some() && request > seen {
            self.other.insert(REQUEST.to_owned(), request.to_string());
            self.begin_rotation();
        }
    }

    /// Begins a rotation if another manager has left the raft group, also while this one was off.
    pub fn follow_peers(&mut self, raft_ids: impl Iterator<Item = u64>) {
        let peers = BTreeSet::from_iter(raft_ids.map(|id| format!("{id:x}")));
        let before = self.other.remove(PEERS).unwrap_or_default();
        if before.split_terminator(',').any(|id| !peers.contains(id)) {
            self.begin_rotation();
        }
        if self.data_key.is_some() && !peers.is_empty() {
            self.other.insert(PEERS.to_owned(), Vec::from_iter(peers).join(","));
        }
    }

    fn begin_rotation(&mut self) {
        match self.pending_key {
            Some(_) => drop(self.other.insert(NEEDS_ROTATION.to_owned(), "true".to_owned())),
            None => self.pending_key = Some(DataKey::generate()),
        }
    }

    /// Drops the data key, because the whole log has the pending one, `written`.
    pub fn finish_rotation(&mut self, written: &DataKey) {
        if let Some(key) = self.pending_key.take_if(|pending| pending == written) {
            self.data_key = Some(key);
            self.pending_key = self.other.remove(NEEDS_ROTATION).map(|_| DataKey::generate());
        }
    }

    /// The keys that records of the log may have. New records get the first.
    pub fn data_keys(&self) -> Vec<DataKey> {
        self.pending_key.iter().chain(&self.data_key).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::Version;

    use super::*;

    fn manager() -> KeyFile {
        KeyFile::new(vec![7].into(), Some(DataKey::generate()))
    }

    fn cluster(index: u64, key: &[u8]) -> GetUnlockKeyResponse {
        GetUnlockKeyResponse { unlock_key: key.to_vec().into(), version: Some(Version { index }) }
    }

    /// Completes all rotations, and counts them.
    fn rotations(file: &mut KeyFile) -> usize {
        std::iter::from_fn(|| file.pending_key.clone().map(|key| file.finish_rotation(&key)))
            .count()
    }

    #[test]
    fn file_takes_later_unlock_keys_and_replaces_its_own() {
        let mut file = manager();
        // The version and the key of the cluster; the key of the file, its new data keys and private keys.
        for (version, key, expected) in [
            (3, &[][..], (None, 0, false)),
            (5, &[1; 32], (Some(1), 1, true)),
            (9, &[2; 32], (Some(2), 1, false)),
            // The log is applied again after a restart.
            (5, &[1; 32], (Some(2), 0, false)),
            (3, &[], (Some(2), 0, false)),
            (12, &[], (None, 0, false)),
        ] {
            file.follow_unlock_key(&cluster(version, key));
            let key = file.unlock_key.as_ref().map(|key| key.0[0]);
            assert_eq!(
                (key, rotations(&mut file), file.needs_new_private_key()),
                expected,
                "{version}"
            );
            file = file.with_private_key(vec![8].into());
        }
        file.join_with_unlock_key(&cluster(7, &[3; 32]));
        assert_eq!((file.unlock_key, file.lock_version), (Some(UnlockKey([3; 32])), 7));
    }

    #[test]
    fn data_key_is_replaced_once_for_a_request_and_for_a_manager_that_has_left() {
        let mut file = manager();
        for (request, peers, expected) in [
            (0, &[][..], 0),
            (0, &[1, 2], 0),
            (7, &[1, 2], 1),
            (7, &[1, 2, 3], 0),
            (0, &[1, 3, 4], 1),
            (9, &[], 2),
            (9, &[], 0),
        ] {
            let before = file.data_key.clone();
            file.follow_request(request);
            file.follow_peers(peers.iter().copied());
            assert_eq!(rotations(&mut file), expected, "{request} {peers:?}");
            assert_eq!(file.data_key == before, expected == 0);
        }
    }

    #[test]
    fn worker_is_never_locked() {
        let mut file = manager();
        file.follow_unlock_key(&cluster(5, &[1; 32]));
        let mut file = file.with_data_key(false).with_private_key(vec![8].into());
        file.follow_unlock_key(&cluster(6, &[2; 32]));
        file.follow_request(7);
        file.follow_peers([1].into_iter());
        assert!(file.unlock_key.is_none() && file.data_keys().is_empty() && file.other.is_empty());
    }
}
