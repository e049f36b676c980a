//! The response to a manager that joined the raft group, saved until its log exists.

use std::{fs, io, path::Path};

use actors_state::raft::GroupMember;
use node_os::atomic_file::{MODE_PRIVATE, write_durable};
use prost::Message;
use protocol::wire::{JoinResponse, RaftMember};

use super::JoinedMember;

/// Name of the file in the log's folder. It can only be lost together with the log.
const NAME: &str = "joined";

impl JoinedMember {
    /// Converts the response of the leader.
    pub(super) fn from_response(answer: JoinResponse) -> Self {
        let founder = |member: RaftMember| GroupMember {
            raft_id: member.raft_id,
            node_id: member.node_id,
            address: member.addr,
        };
        let members = answer.members.into_iter().map(founder).collect();
        Self { raft_id: answer.raft_id, members }
    }

    /// Writes the response to the log's folder, so that a manager that is killed before its log
    /// exists restarts as the same member. That is safe, because this member has not voted or
    /// acknowledged entries yet. Leaving the group could fail instead: in a group of two, the other
    /// member has no quorum to remove this one.
    pub fn save(&self, folder: &Path) -> io::Result<()> {
        let member = |member: &GroupMember| RaftMember {
            raft_id: member.raft_id,
            node_id: member.node_id.clone(),
            addr: member.address.clone(),
            status: None,
        };
        let members = self.members.iter().map(member).collect();
        let answer = JoinResponse { raft_id: self.raft_id, members, ..JoinResponse::default() };
        write_durable(folder, NAME, &answer.encode_to_vec(), MODE_PRIVATE)
    }

    /// Reads the saved response, if it exists and is complete.
    pub fn load(folder: &Path) -> Option<Self> {
        let kept = fs::read(folder.join(NAME)).ok()?;
        let member = Self::from_response(JoinResponse::decode(kept.as_slice()).ok()?);
        let is_in = |founder: &GroupMember| founder.raft_id == member.raft_id;
        (member.raft_id != 0 && member.members.iter().any(is_in)).then_some(member)
    }
}

/// Removes the saved response, which the log replaces.
pub fn remove_saved_response(folder: &Path) -> io::Result<()> {
    match fs::remove_file(folder.join(NAME)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member() -> JoinedMember {
        let founder = |raft_id: u64| GroupMember {
            raft_id,
            node_id: format!("node{raft_id}"),
            address: format!("host{raft_id}:1"),
        };
        JoinedMember { raft_id: 2, members: vec![founder(1), founder(2)] }
    }

    #[test]
    fn saved_response_is_loaded_until_it_is_removed() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        assert!(JoinedMember::load(folder.path()).is_none());
        member().save(folder.path()).expect("written");
        let kept = JoinedMember::load(folder.path()).expect("it is whole");
        assert_eq!((kept.raft_id, kept.members), (2, member().members));
        remove_saved_response(folder.path()).expect("removed");
        remove_saved_response(folder.path()).expect("there is nothing to forget");
        assert!(JoinedMember::load(folder.path()).is_none());
    }

    proptest! {
        #[test]
        fn no_bytes_make_an_invalid_member(bytes: Vec<u8>, at in 0_usize..30, with: u8) {
            let folder = tempfile::tempdir().expect("a temporary folder");
            member().save(folder.path()).expect("written");
            let mut damaged = fs::read(folder.path().join(NAME)).expect("it exists");
            damaged[at] = with;
            for bytes in [bytes, damaged] {
                fs::write(folder.path().join(NAME), bytes).expect("written");
                if let Some(kept) = JoinedMember::load(folder.path()) {
                    prop_assert!(kept.members.iter().any(|member| member.raft_id == kept.raft_id));
                }
            }
        }
    }
}
