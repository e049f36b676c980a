//! The addresses at which the members of the raft group are reached.

use std::{collections::BTreeMap, net::IpAddr, str::FromStr};

pub use actors_state::managers::announcement::has_moved;
use actors_state::raft::{GroupMember, RaftGroup};
use protocol::{address::Address, id::NodeId};
use tokio::sync::watch;

/// The address of each member, as far as this manager knows. Clones share it.
///
/// A member that listens on all its addresses advertises no specific one. Its source IP is used then, with
/// the advertised port.
#[derive(Clone, Default)]
pub struct MemberAddresses {
    group: RaftGroup,
    /// Addresses that members have reported and that the log does not contain.
    hints: watch::Sender<BTreeMap<u64, AddressHint>>,
    /// The source IPs of members. If both maps are locked, this one is locked first.
    source_ips: watch::Sender<BTreeMap<u64, IpAddr>>,
}

/// The address of a member as reported by that member or another one.
#[derive(Clone, PartialEq, Eq)]
struct AddressHint {
    node_id: String,
    /// `None` if no address was reported and the log does not contain the member.
    address: Option<String>,
    /// The address in the log at the time of the report. The hint is ignored once the log contains a
    /// different one.
    instead_of: Option<String>,
}

impl MemberAddresses {
    /// Reads the members from the published state of the raft group.
    pub fn new(group: RaftGroup) -> Self {
        Self { group, ..Self::default() }
    }

    /// Returns the published state of the raft group.
    pub fn group(&self) -> &RaftGroup {
        &self.group
    }

    /// Returns the first result of `find`, which is called again whenever the raft group or an
    /// address changes.
    pub async fn wait_for<T>(&self, mut find: impl FnMut() -> Option<T>) -> T {
        let mut group = self.group.subscribe();
        let (mut hints, mut source_ips) = (self.hints.subscribe(), self.source_ips.subscribe());
        loop {
            if let Some(found) = find() {
                return found;
            }
            // No channel closes, because `self` holds the senders.
            tokio::select! {
                biased;
                _ = group.changed() => {}
                _ = hints.changed() => {}
                _ = source_ips.changed() => {}
            }
        }
    }

    /// Uses the members that a leader has listed until the log contains them.
    pub fn add_members(&self, members: &[GroupMember]) {
        let hints = members.iter().map(|member| {
            let GroupMember { raft_id, node_id, address } = member.clone();
            (raft_id, AddressHint { node_id, address: Some(address), instead_of: None })
        });
        self.hints.send_replace(hints.collect());
    }

    /// Records that a member was not found at its address in the log, and the address that another member has
    /// reported, if any. The log of this manager may be behind, and stays behind until the leader is found.
    /// If the member is not at the reported address either, the address in the log is used again.
    pub fn report_wrong_address(&self, raft_id: u64, found: Option<String>) {
        let Some(GroupMember { node_id, address: logged, .. }) = self.logged_member(raft_id) else {
            return;
        };
        self.hints.send_modify(|hints| {
            let before = hints.remove(&raft_id);
            let is_wrong = before.is_some_and(|hint| hint.instead_of.as_ref() == Some(&logged));
            if let Some(address) = found.filter(|found| !is_wrong && *found != logged) {
                let (address, instead_of) = (Some(address), Some(logged));
                hints.insert(raft_id, AddressHint { node_id, address, instead_of });
            }
        });
    }

    /// Runs `search` for a member that was not found at the address `failed`, and records the result.
    ///
    /// A search can take many timeouts. If the member advertises another address meanwhile, the search ends, because
    /// its result would discard that address untried.
    pub async fn replace_wrong_address(
        &self,
        raft_id: u64,
        failed: Option<String>,
        search: impl Future<Output = Option<String>>,
    ) {
        let new_address = self.wait_for(|| (self.address(raft_id) != failed).then_some(()));

        tokio::select! {
            biased;
            () = new_address => {}
            found = search => self.report_wrong_address(raft_id, found),
        }
    }

    /// Returns a member as the log describes it.
    fn logged_member(&self, raft_id: u64) -> Option<GroupMember> {
        self.group.status().member(raft_id).cloned()
    }

    /// Records the source IP of a member.
    pub fn record_source_ip(&self, raft_id: u64, from: IpAddr) {
        let from = from.to_canonical();
        if self.source_ips.borrow().get(&raft_id) == Some(&from) || !self.is_member(raft_id) {
            return;
        }
        self.source_ips.send_modify(|seen| {
            // IDs are never reused; those of removed members are dropped.
            seen.retain(|id, _| self.is_member(*id));
            seen.insert(raft_id, from);
        });
    }

    /// Records the address that a member advertises in a call; SwarmKit's members send none. It is used until
    /// the log contains a different one, because the log of this manager may be behind, or the group may have
    /// no leader to write it. This also applies to a member that the log does not contain yet: it may be the
    /// only one that can become leader.
    pub fn record_advertised(&self, raft_id: u64, node_id: &str, address: Option<&str>) {
        if raft_id == 0 || raft_id == self.group.status().raft_id {
            return;
        }
        self.group.set_swarmkit(raft_id, address.is_none());
        let address = address.filter(|said| Address::from_str(said).is_ok());
        let logged = self.logged_member(raft_id).map(|member| member.address);
        let is_news = match (&logged, address) {
            (Some(logged), Some(address)) => has_moved(logged, address),
            (Some(_), None) => return,
            (None, _) => true,
        };
        let known = self.hints.borrow().get(&raft_id).cloned();
        let before = known.as_ref().filter(|hint| hint.node_id == node_id);
        let address = address.map(str::to_owned);
        let hint = is_news.then(|| AddressHint {
            node_id: node_id.to_owned(),
            // A member that sends no address may still be at the one that others have reported.
            address: address.or_else(|| before?.address.clone()),
            instead_of: logged,
        });
        if known == hint {
            return;
        }
        self.hints.send_modify(|hints| {
            // A node is only one member, so it cannot fill this map with others.
            hints.retain(|id, hint| *id != raft_id && hint.node_id != node_id);
            hints.extend(hint.map(|hint| (raft_id, hint)));
        });
    }

    /// Drops the reported address of a removed member. The response to its next call informs it of the
    /// removal, so no member has to call it.
    pub fn remove(&self, raft_id: u64) {
        self.hints.send_if_modified(|hints| hints.remove(&raft_id).is_some());
    }

    /// Returns whether any member is known to run SwarmKit.
    pub fn has_swarmkit_members(&self) -> bool {
        let group = self.group.status();
        group.members.iter().any(|member| self.group.is_swarmkit(member.raft_id))
    }

    fn is_member(&self, raft_id: u64) -> bool {
        self.group.status().member(raft_id).is_some() || self.hints.borrow().contains_key(&raft_id)
    }

    /// Returns the address of a member.
    pub fn address(&self, raft_id: u64) -> Option<String> {
        let logged = self.logged_member(raft_id).map(|member| member.address);
        let hint = self.hints.borrow().get(&raft_id).cloned();
        let hint = hint.filter(|hint| hint.instead_of == logged).and_then(|hint| hint.address);
        let address = hint.or(logged)?;
        reachable(&address, self.source_ips.borrow().get(&raft_id).copied())
    }

    /// Returns the node ID of a member.
    pub fn node_id(&self, raft_id: u64) -> Option<NodeId> {
        let reported = || self.hints.borrow().get(&raft_id).map(|hint| hint.node_id.clone());
        let node_id = self.logged_member(raft_id).map(|member| member.node_id).or_else(reported)?;
        Some(node_id.into())
    }

    /// Returns the address of the member that runs on a node.
    pub fn address_of(&self, node_id: &str) -> Option<String> {
        let group = self.group.status();
        let member = group.members.iter().find(|member| member.node_id == node_id)?;
        self.address(member.raft_id)
    }

    /// Returns the addresses of all members except this one.
    pub fn other_addresses(&self) -> Vec<String> {
        let group = self.group.status();
        let known = group.members.iter().map(|member| member.raft_id);
        let reported: Vec<_> = self.hints.borrow().keys().copied().collect();
        let ids = known.chain(reported).filter(|id| *id != group.raft_id);
        let mut all: Vec<_> = ids.filter_map(|id| self.address(id)).collect();
        all.sort();
        all.dedup();
        all
    }
}

/// Replaces an unspecified IP by the source IP of the member. Returns `None` if that is unknown.
fn reachable(address: &str, seen: Option<IpAddr>) -> Option<String> {
    let address = Address::from_str(address).ok()?;
    let address = match seen {
        Some(from) => address.with_ip(from),
        None => address,
    };
    (!address.is_unspecified()).then(|| address.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    fn member(raft_id: u64, address: &str) -> GroupMember {
        GroupMember { raft_id, node_id: format!("node{raft_id}"), address: address.to_owned() }
    }

    #[test]
    fn member_without_a_specific_address_is_reached_at_its_source_ip() {
        let directory = MemberAddresses::default();
        directory.add_members(&[
            member(1, "0.0.0.0:4242"),
            member(2, "10.0.0.2:4242"),
            member(3, "host:1"),
            member(4, "[::]:7"),
        ]);
        assert_eq!(directory.address(1), None);
        assert_eq!(directory.other_addresses(), ["10.0.0.2:4242", "host:1"]);
        let from = |text: &str| IpAddr::from_str(text).expect("an address");
        for (raft_id, seen) in [(1, "10.0.0.1"), (2, "10.0.0.9"), (3, "10.0.0.9"), (4, "fd00::1")] {
            directory.record_source_ip(raft_id, from(seen));
        }
        let found: Vec<_> = (1..=5).map(|id| directory.address(id)).collect();
        let expected = ["10.0.0.1:4242", "10.0.0.2:4242", "host:1", "[fd00::1]:7"];
        assert_eq!(found[..4], expected.map(|address| Some(address.to_owned())));
        assert_eq!(found[4], None);
    }

    #[test]
    fn advertised_address_is_used_until_the_log_changes() {
        let directory = MemberAddresses::default();
        let found = |address: &str| Some(address.to_owned());
        directory.group.name(vec![member(1, "10.0.0.1:1")]);
        directory.record_source_ip(1, IpAddr::from([10, 0, 0, 9]));
        for (said, expected) in [
            ("10.0.0.1:1", "10.0.0.1:1"),
            ("10.0.0.1:2", "10.0.0.1:2"),
            ("0.0.0.0:1", "10.0.0.1:1"),
            ("0.0.0.0:3", "10.0.0.9:3"),
            ("no address", "10.0.0.9:3"),
        ] {
            directory.record_advertised(1, "node1", Some(said));
            assert_eq!(directory.address(1), found(expected), "{said}");
        }
        directory.record_advertised(1, "node1", Some("10.0.0.1:2"));
        directory.group.name(vec![member(1, "10.0.0.1:3")]);
        assert_eq!(directory.address(1), found("10.0.0.1:3"), "the log is no longer behind");
    }

    #[test]
    fn member_that_the_log_does_not_contain_is_reached_at_its_advertised_address() {
        let directory = MemberAddresses::default();
        let found = |address: &str| Some(address.to_owned());
        directory.record_advertised(7, "node7", Some("0.0.0.0:1"));
        directory.record_source_ip(7, IpAddr::from([10, 0, 0, 7]));
        assert_eq!(directory.address(7), found("10.0.0.7:1"));
        assert_eq!(directory.node_id(7), Some("node7".into()));
        for made_up in [8, 9] {
            directory.record_advertised(made_up, "node7", Some("made-up:1"));
        }
        let all: Vec<_> = (7..10).map(|id| directory.address(id)).collect();
        assert_eq!(all, [None, None, found("made-up:1")], "a node is one member");
        directory.group.name(vec![member(9, "a:1")]);
        assert_eq!(directory.address(9), found("a:1"), "the log is no longer behind");
        directory.group.name(Vec::new());
        directory.remove(9);
        directory.record_advertised(0, "node0", Some("unknown:1"));
        assert_eq!(directory.other_addresses(), Vec::<String>::new(), "it was removed");
        directory.record_advertised(5, "node5", None);
        assert_eq!((directory.address(5), directory.node_id(5)), (None, Some("node5".into())));
        directory.add_members(&[member(5, "told:1")]);
        directory.record_advertised(5, "node5", None);
        assert_eq!(directory.address(5), found("told:1"));
    }

    #[test]
    fn member_that_advertises_no_address_counts_as_swarmkit() {
        let directory = MemberAddresses::default();
        directory.group.name(vec![member(1, "a:1"), member(2, "b:1")]);
        assert!(!directory.has_swarmkit_members(), "no member has called");
        directory.record_advertised(1, "node1", Some("a:1"));
        assert!(!directory.has_swarmkit_members());
        directory.record_advertised(3, "node3", None);
        assert!(!directory.has_swarmkit_members(), "it is no member");
        directory.record_advertised(2, "node2", None);
        assert!(directory.has_swarmkit_members());
        directory.record_advertised(2, "node2", Some("b:1"));
        assert!(!directory.has_swarmkit_members(), "its daemon is another now");
        directory.record_advertised(2, "node2", None);
        directory.group.name(vec![member(1, "a:1")]);
        assert!(!directory.has_swarmkit_members(), "it is gone");
    }

    #[test]
    fn reported_address_replaces_a_wrong_one_in_the_log() {
        let directory = MemberAddresses::default();
        let found = |address: &str| Some(address.to_owned());
        directory.report_wrong_address(1, found("new:1"));
        assert_eq!(directory.address(1), None, "its address is unknown");
        directory.add_members(&[member(1, "told:1")]);
        directory.group.name(vec![member(1, "old:1")]);
        assert_eq!(directory.address(1), found("old:1"), "the log knows better");
        directory.report_wrong_address(1, None);
        directory.report_wrong_address(1, found("old:1"));
        assert_eq!(directory.address(1), found("old:1"));
        directory.report_wrong_address(1, found("new:1"));
        assert_eq!(directory.address(1), found("new:1"));
        directory.report_wrong_address(1, found("other:1"));
        assert_eq!(directory.address(1), found("old:1"), "it is not there either");
        directory.report_wrong_address(1, found("new:1"));
        directory.group.name(vec![member(1, "newest:1")]);
        assert_eq!(directory.address(1), found("newest:1"), "the log is no longer behind");
    }

    #[tokio::test(start_paused = true)]
    async fn address_that_a_member_advertises_during_a_search_is_kept() {
        let directory = MemberAddresses::default();
        directory.group.name(vec![member(1, "old:1")]);
        let fruitless_search = async {
            directory.record_advertised(1, "node1", Some("new:1"));
            tokio::time::sleep(Duration::from_secs(5)).await;
            None
        };

        directory.replace_wrong_address(1, directory.address(1), fruitless_search).await;

        assert_eq!(directory.address(1).as_deref(), Some("new:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_with_a_new_source_ip_log_entry_or_advertised_address() {
        let directory = MemberAddresses::default();
        directory.add_members(&[member(1, "0.0.0.0:1")]);
        type Change = fn(&MemberAddresses);
        let changes: [(&str, Change); 3] = [
            ("10.0.0.1:1", |directory| directory.record_source_ip(1, IpAddr::from([10, 0, 0, 1]))),
            ("a:1", |directory| directory.group.name(vec![member(1, "a:1")])),
            ("a:2", |directory| directory.record_advertised(1, "node1", Some("a:2"))),
        ];
        for (expected, change) in changes {
            let found = directory.wait_for(|| directory.address(1).filter(|now| now == expected));
            let found = timeout(Duration::from_secs(1), found);
            let (found, ()) = tokio::join!(found, async { change(&directory) });
            assert!(found.is_ok(), "{expected}");
        }
    }

    #[test]
    fn source_ip_of_a_non_member_is_not_recorded() {
        let directory = MemberAddresses::default();
        directory.record_source_ip(1, IpAddr::from([10, 0, 0, 1]));
        directory.add_members(&[member(1, "0.0.0.0:1")]);
        assert_eq!(directory.address(1), None);
    }
}
