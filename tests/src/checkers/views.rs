//! STORE-3 to STORE-5: the view of any member at an index is the same, was committed, and never goes back.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{Hash, Hasher},
};

use actors::store::View;

use super::objects;
use crate::{
    cluster::Cluster,
    oracle::{ClientResult, Oracle},
    subscriber::versions,
    workload::{COUNTER, count},
};

/// The views that were seen on any member.
#[derive(Default)]
pub struct Views {
    /// A digest of the view at each index.
    by_index: BTreeMap<u64, u64>,
    /// The newest index of each start of each member.
    newest: BTreeMap<(u64, u64), u64>,
    /// Every service that was seen, apart from the counter.
    seen: BTreeSet<String>,
    /// Those whose client had no answer yet, with the member that showed them.
    unanswered: BTreeMap<String, u64>,
}

impl Views {
    /// Checks the view of every member.
    pub fn check(&mut self, cluster: &Cluster, oracle: &Oracle) {
        for member in cluster.machines() {
            let id = member.borrow().id;
            let start = member.borrow().incarnations;
            let Some(store) = member.borrow().store() else { continue };
            let view = store.view();
            cluster.counts.count("check: views never go back");
            let Some(before) = self.follow((id, start), view.index()) else { continue };

            // This check costs more than all other checkers, and a violation lasts for a while.
            if view.index().is_multiple_of(20) {
                objects::check(id, &view);
                cluster.counts.count("check: names and indices are right");
            }
            if self.compare(id, &view) {
                cluster.counts.count("check: views agree");
            }
            self.record_new_services(cluster, id, &view, before);
        }

        self.check_answers(oracle);
    }

    /// Records the services that appear for the first time in any member's view. `check_answers`
    /// later checks that no client is told that such a service was not written. Services up to the
    /// version `last_index` were recorded from this member's previous view.
    fn record_new_services(
        &mut self,
        cluster: &Cluster,
        member: u64,
        view: &View,
        last_index: u64,
    ) {
        for service in view.services().filter(|service| service.meta.version > last_index) {
            let name = service.id.as_str();
            // Two kinds of services have no single client's answer to compare with: rollouts create
            // and remove the services of stacks, and all clients write the service `COUNTER`.
            let is_of_stack = service.spec.label(rollout::NAMESPACE_LABEL).is_some();
            if is_of_stack || name == COUNTER {
                continue;
            }

            if self.seen.insert(name.to_owned()) {
                self.unanswered.insert(name.to_owned(), member);
                cluster.counts.count("check: speculation stays inside");
            }
        }
    }

    /// Checks that no client learns that a service which was seen is not written.
    fn check_answers(&mut self, oracle: &Oracle) {
        self.unanswered.retain(|name, member| {
            let result = oracle.of(name);
            assert_ne!(
                result,
                Some(ClientResult::NotWritten),
                "views: {member} shows {name}, which is not written"
            );
            result == Some(ClientResult::Nothing)
        });
    }

    /// Returns the index of the member's last view if this one is newer.
    fn follow(&mut self, (member, start): (u64, u64), index: u64) -> Option<u64> {
        let newest = self.newest.entry((member, start)).or_default();
        assert!(index >= *newest, "views: the view of {member} went back from {newest} to {index}");
        let last = std::mem::replace(newest, index);
        (last < index).then_some(last)
    }

    /// Returns whether a view of this index was known before.
    fn compare(&mut self, member: u64, view: &View) -> bool {
        let digest = digest(view);
        let known = self.by_index.insert(view.index(), digest);
        let differs = known.is_some_and(|known| known != digest);
        assert!(!differs, "views: {member} shows something else at index {}", view.index());
        known.is_some()
    }

    /// Checks that every member has all writes that were ever visible, because these were committed.
    pub fn finish(&self, cluster: &Cluster, oracle: &Oracle) {
        for member in cluster.members() {
            let member = member.borrow();
            let view = member.store().expect("every member runs").view();
            for name in self.seen.iter().filter(|name| !oracle.is_leaving(name)) {
                let found = view.service(&name.as_str().into()).is_some();
                assert!(found, "views: {name} was seen, and {} does not have it", member.id);
                cluster.counts.count("check: speculation stays inside");
            }
        }
    }
}

/// Small enough to be kept for every index, and different for every change that clients make.
fn digest(view: &View) -> u64 {
    let mut hasher = WordHasher::default();
    versions(view).for_each(|object| object.hash(&mut hasher));
    view.services().for_each(|service| hasher.write_u64(count(service)));
    hasher.finish()
}

/// Hashes eight bytes at once. The standard hasher is slow for many short texts.
#[derive(Default)]
struct WordHasher(u64);

impl Hasher for WordHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        words.iter().for_each(|word| self.write_u64(u64::from_le_bytes(*word)));
        self.write_u64(rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "views: the view of 1 went back from 5 to 4")]
    fn a_view_that_goes_back_is_found() {
        let mut views = Views::default();
        views.follow((1, 1), 5);
        views.follow((2, 1), 4);
        views.follow((1, 2), 4);
        views.follow((1, 1), 4);
    }

    #[test]
    #[should_panic(expected = "views: 1 shows a, which is not written")]
    fn service_that_was_seen_before_its_refusal_is_found() {
        let (mut views, oracle) = (Views::default(), Oracle::default());
        oracle.sent("a");
        views.unanswered.insert("a".to_owned(), 1);
        views.check_answers(&oracle);
        oracle.finished("a", ClientResult::NotWritten);
        views.check_answers(&oracle);
    }

    #[test]
    #[should_panic(expected = "views: 2 shows something else at index 0")]
    fn two_views_of_an_index_are_found() {
        let mut views = Views::default();
        assert!(!views.compare(1, &View::default()));
        views.by_index.insert(0, 7);
        views.compare(2, &View::default());
    }
}
