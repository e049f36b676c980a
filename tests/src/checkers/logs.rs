//! RAFT-2: the committed entry at an index is the same on all members, and never changes.

use std::collections::BTreeMap;

use actors::{raft::ReadCommitted, store::CommittedEntry};
use tokio::time::timeout;

use super::ANSWER_TIMEOUT;
use crate::cluster::Cluster;

/// Every entry that any member knew to be committed.
#[derive(Default)]
pub struct Logs {
    entries: BTreeMap<u64, CommittedEntry>,
    /// The last index that was compared, for each start of each member.
    compared: BTreeMap<(u64, u64), u64>,
}

impl Logs {
    /// Compares the new entries of every member.
    pub async fn check(&mut self, cluster: &Cluster) {
        for member in cluster.machines() {
            let id = member.borrow().id;
            let start = member.borrow().incarnations;
            let Some(peer) = member.borrow().peer() else { continue };

            let from = self.compared.get(&(id, start)).copied().unwrap_or_default() + 1;
            let answer = timeout(ANSWER_TIMEOUT, peer.send(ReadCommitted { from })).await;
            // A member that hangs or has just crashed is compared in a later check.
            let Ok(Ok(page)) = answer else { continue };

            for entry in page.entries {
                self.compared.insert((id, start), entry.index);
                self.compare(id, entry);
                cluster.counts.count("check: logs agree");
            }
        }
    }

    fn compare(&mut self, member: u64, entry: CommittedEntry) {
        let known = self.entries.entry(entry.index).or_insert_with(|| entry.clone());
        assert_eq!(*known, entry, "logs: member {member} has another entry committed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> CommittedEntry {
        CommittedEntry { index, term, data: Default::default() }
    }

    #[test]
    #[should_panic(expected = "logs: member 2 has another entry committed")]
    fn two_entries_at_an_index_are_found() {
        let mut logs = Logs::default();
        logs.compare(1, entry(1, 1));
        logs.compare(2, entry(1, 1));
        logs.compare(2, entry(1, 2));
    }
}
