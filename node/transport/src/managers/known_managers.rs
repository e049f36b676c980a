//! Records the members of the raft group among the managers that this node knows. The agent also
//! receives these from the leader, which may fail before it has sent them.

use actors_state::raft::LeaderLocation;
use node_os::blocking::spawn_blocking;
use protocol::{
    id::NodeId,
    wire::{Peer, WeightedPeer},
};

use super::{addresses::MemberAddresses, persistent_remotes::PersistentRemotes};

/// Updates the known managers whenever a member or its address changes, but only while the log
/// contains the leader: otherwise it may be older than the saved managers. Never returns.
pub async fn record_managers(remotes: PersistentRemotes, directory: MemberAddresses) {
    let mut known = KnownMembers::default();
    loop {
        let changed = || {
            let is_led = directory.group().status().leader() != LeaderLocation::Unknown;
            let now = KnownMembers::of(&directory);
            (is_led && now != known).then_some(now)
        };
        let now = directory.wait_for(changed).await;
        known.clone_from(&now);

        let remotes = remotes.clone();
        let record = move || {
            remotes.update(&now.peers);
            remotes.keep_members(&now.ids);
        };
        // The update syncs a file, which blocks.
        spawn_blocking(record).await.ok();
    }
}

/// The members of the raft group.
#[derive(Clone, Default, PartialEq)]
struct KnownMembers {
    ids: Vec<NodeId>,
    /// Those that have an address.
    peers: Vec<WeightedPeer>,
}

impl KnownMembers {
    fn of(directory: &MemberAddresses) -> Self {
        let group = directory.group().status();
        let ids = group.members.iter().map(|member| member.node_id.as_str().into()).collect();

        Self { ids, peers: manager_peers(directory) }
    }
}

/// Updates the known managers when the node `own` stops its manager. They do not include this node.
pub fn record_other_managers(
    remotes: &PersistentRemotes,
    directory: &MemberAddresses,
    own: &NodeId,
) {
    let mut others = manager_peers(directory);
    others.retain(|other| other.peer.as_ref().is_none_or(|peer| own.as_str() != peer.node_id));
    remotes.update(&others);
}

/// Returns all managers, in the form in which agents receive them.
fn manager_peers(directory: &MemberAddresses) -> Vec<WeightedPeer> {
    let group = directory.group().status();
    let named = group.members.iter().filter_map(|member| {
        let addr = directory.address(member.raft_id)?;
        let peer = Some(Peer { node_id: member.node_id.clone(), addr });
        Some(WeightedPeer { peer, weight: 10 })
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actors_state::raft::GroupMember;
    use tokio::time::sleep;

    use super::*;

    fn member(raft_id: u64) -> GroupMember {
        let (node_id, address) = (format!("m{raft_id}"), format!("m{raft_id}:4242"));
        GroupMember { raft_id, node_id, address }
    }

    #[tokio::test(start_paused = true)]
    async fn new_members_are_recorded_at_once_while_there_is_a_leader() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let remotes = PersistentRemotes::open(folder.path(), []).expect("opened");
        let directory = MemberAddresses::default();
        let used = async {
            for (leader, members, expected) in [
                (None, 2, 0),
                (Some(1), 1, 1),
                (Some(2), 3, 3),
                (None, 2, 3),
                // The log is so old that it does not contain the leader.
                (Some(4), 2, 3),
                (Some(2), 2, 2),
            ] {
                directory.group().set_for_test(1, leader, (1..=members).map(member).collect());
                // The paused clock stands still while the file is written.
                sleep(Duration::from_millis(1)).await;
                let known: Vec<_> = (1..=expected).map(|one| member(one).address).collect();
                assert_eq!(remotes.addresses(), known, "{leader:?} {members}");
            }
        };
        tokio::select! {
            biased;
            () = used => {}
            () = record_managers(remotes.clone(), directory.clone()) => panic!("it never ends"),
        }
    }

    #[test]
    fn former_manager_does_not_record_itself() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let remotes = PersistentRemotes::open(folder.path(), []).expect("opened");
        let directory = MemberAddresses::default();
        directory.group().set_for_test(1, None, (1..=3).map(member).collect());
        record_other_managers(&remotes, &directory, &"m1".into());
        assert_eq!(remotes.addresses(), ["m2:4242", "m3:4242"]);
    }
}
