//! What the error of a manager means, for clients that act on it. The code is metadata of the gRPC
//! status. SwarmKit's managers send none, so clients then compare the text.

use tonic::{Status, metadata::AsciiMetadataValue};

/// The meaning of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The manager does not lead and has not executed the call.
    NotLeader,
    /// The leader rejects the manager that forwards the call, not its caller.
    ForwarderRejected,
    /// The leader changed during a write, which may have been committed or not.
    OutcomeUnknown,
    /// The update contains an outdated version of the object.
    OutOfSequence,
    /// The sender of the raft message was removed from the raft group.
    MemberRemoved,
    /// The manager no longer has the version at which a watch begins.
    VersionCompacted,
    /// The manager does not have that version yet.
    VersionInFuture,
    /// The agent reports the status of a task of another node.
    TaskNotAssigned,
    /// The logs have ended, and those of some tasks are missing.
    LogsIncomplete,
}

impl ErrorCode {
    /// The metadata key.
    pub const KEY: &str = "swarm-error";

    const ALL: [Self; 9] = [
        Self::NotLeader,
        Self::ForwarderRejected,
        Self::OutcomeUnknown,
        Self::OutOfSequence,
        Self::MemberRemoved,
        Self::VersionCompacted,
        Self::VersionInFuture,
        Self::TaskNotAssigned,
        Self::LogsIncomplete,
    ];

    fn value(self) -> &'static str {
        match self {
            Self::NotLeader => "not-leader",
            Self::ForwarderRejected => "forwarder-rejected",
            Self::OutcomeUnknown => "outcome-unknown",
            Self::OutOfSequence => "out-of-sequence",
            Self::MemberRemoved => "member-removed",
            Self::VersionCompacted => "version-compacted",
            Self::VersionInFuture => "version-in-future",
            Self::TaskNotAssigned => "task-not-assigned",
            Self::LogsIncomplete => "logs-incomplete",
        }
    }

    /// Adds the code to a status.
    pub fn add_to(self, mut status: Status) -> Status {
        status.metadata_mut().insert(Self::KEY, AsciiMetadataValue::from_static(self.value()));
        status
    }

    /// Returns the code of a status; none if it has no code, or one of a later version.
    pub fn of(status: &Status) -> Option<Self> {
        let value = status.metadata().get(Self::KEY)?.to_str().ok()?;
        Self::ALL.into_iter().find(|code| code.value() == value)
    }

    /// Whether a status has this code, or has none and a text that `is_text` accepts.
    pub fn matches(self, status: &Status, is_text: impl FnOnce(&str) -> bool) -> bool {
        Self::of(status).map_or_else(|| is_text(status.message()), |code| code == self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_read_as_it_was_written() {
        for code in ErrorCode::ALL {
            let status = code.add_to(Status::unknown("text"));
            assert_eq!((ErrorCode::of(&status), status.message()), (Some(code), "text"));
        }
    }

    #[test]
    fn text_counts_only_without_a_code() {
        for (status, expected) in [
            (Status::unknown("text"), true),
            (Status::unknown("other"), false),
            (ErrorCode::NotLeader.add_to(Status::unknown("other")), true),
            (ErrorCode::OutOfSequence.add_to(Status::unknown("text")), false),
        ] {
            assert_eq!(ErrorCode::NotLeader.matches(&status, |text| text == "text"), expected);
        }
    }

    #[test]
    fn missing_and_unknown_codes_are_none() {
        let mut status = Status::unknown("text");
        assert_eq!(ErrorCode::of(&status), None);
        let later = AsciiMetadataValue::from_static("of-a-later-version");
        status.metadata_mut().insert(ErrorCode::KEY, later);
        assert_eq!(ErrorCode::of(&status), None);
    }
}
