//! Errors of joining a cluster.

use protocol::error_code::ErrorCode;
use tonic::Status;

use super::clock_skew::ClockSkew;
use crate::{
    identity::{self, InvalidCertificate},
    remote::DialError,
};

/// Texts of managers that have no leader, or whose leader has just changed, for errors without an
/// [`ErrorCode`]. SwarmKit's managers return them with the gRPC code Unknown, so that only the text
/// identifies them.
const RETRYABLE_TEXTS: [&str; 8] = [
    "code = Unavailable",
    "code = Aborted",
    "it may have been written or not",
    "The swarm does not have a leader",
    "raft: no elected cluster leader",
    "raft: node is not yet part of a raft cluster",
    "raft: failed to process the request: node lost leader status",
    "raft: failed to process the request: node is stopped",
];

/// Why a node cannot join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The manager cannot be reached, or is not trusted.
    #[error("cannot connect to the cluster")]
    Dial(#[from] DialError),
    /// The manager refused the request.
    #[error("manager {address} refused the request: {answer}")]
    Refused {
        /// The manager's address.
        address: String,
        /// The status, in the form in which SwarmKit's tools print it.
        answer: String,
        /// The meaning of the status, if the manager has sent it.
        code: Option<ErrorCode>,
    },
    /// The manager did not respond in time.
    #[error("manager {address} timed out")]
    Timeout {
        /// The manager's address.
        address: String,
    },
    /// The cluster has accepted the request, but cannot sign at the moment.
    #[error("the cluster cannot sign certificates at the moment: {reason}")]
    Delayed {
        /// What the leader has recorded.
        reason: String,
    },
    /// The root certificate of the cluster does not match the token.
    #[error("remote CA does not match fingerprint. Expected: {expected}")]
    RootMismatch {
        /// The digest that the token pins.
        expected: String,
    },
    /// The manager's root certificate is invalid.
    #[error("the manager's root certificate cannot be used")]
    Root(#[source] InvalidCertificate),
    /// The cluster requires FIPS, which this version does not support.
    #[error("node is not FIPS-enabled but cluster requires FIPS")]
    Fips,
    /// The issued identity cannot be used or written.
    #[error("the cluster has issued an identity that cannot be used")]
    Identity(#[source] identity::Error),
    /// The issued certificate is invalid, or has another key.
    #[error("the cluster has issued a certificate that cannot be used")]
    Issued(#[source] InvalidCertificate),
    /// TLS cannot be set up.
    #[error("TLS cannot be set up")]
    Tls(#[source] rustls::Error),
    /// No manager is known.
    #[error("no raft state and no known manager: pass --join-addr, or restore the raft directory")]
    NoManager,
    /// The key file cannot be locked with the unlock key of the cluster.
    #[error("cannot lock the key file")]
    Lock(#[source] identity::Error),
    /// The clock skew is so large that no certificate would be valid.
    #[error("clock skew: this machine's clock is {skew}; synchronize it and try again")]
    Clock {
        /// The clock skew.
        skew: ClockSkew,
    },
    /// A request failed, possibly because of the clock skew.
    #[error("clock skew: this machine's clock is {skew}; synchronize it and try again")]
    Skewed {
        /// The clock skew.
        skew: ClockSkew,
        /// The failure.
        source: Box<Error>,
    },
}

impl Error {
    /// Converts the status that a manager returned.
    pub(super) fn refused(address: &str, status: &Status) -> Self {
        let answer = format!("rpc error: code = {:?} desc = {}", status.code(), status.message());
        Self::Refused { address: address.to_owned(), answer, code: ErrorCode::of(status) }
    }

    /// Adds the clock skew as a possible cause.
    pub(super) fn with(self, skew: Option<ClockSkew>) -> Self {
        match (skew, self) {
            (Some(skew), error) if !matches!(error, Self::Skewed { .. }) => {
                Self::Skewed { skew, source: Box::new(error) }
            }
            (_, error) => error,
        }
    }

    /// Whether the same request may succeed later. All requests of a joining node can be repeated,
    /// even if their outcome is unknown.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Dial(_) | Self::Timeout { .. } | Self::Delayed { .. } => true,
            Self::Refused { code: Some(code), .. } => {
                matches!(code, ErrorCode::NotLeader | ErrorCode::OutcomeUnknown)
            }
            Self::Refused { answer, code: None, .. } => {
                RETRYABLE_TEXTS.iter().any(|part| answer.contains(part))
            }
            Self::Skewed { source, .. } => source.is_retryable(),
            Self::RootMismatch { .. }
            | Self::Root(_)
            | Self::Fips
            | Self::Identity(_)
            | Self::Issued(_)
            | Self::Tls(_)
            | Self::NoManager
            | Self::Lock(_)
            | Self::Clock { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn errors_of_a_leader_change_are_retryable() {
        let unknown = "the leader changed while this was being written: it may have been written or not; \
                       look before you try again";
        for (code, text, expected) in [
            (Code::Unavailable, "raft: no elected cluster leader", true),
            (Code::Aborted, "CA signer is stopped", true),
            (Code::Unknown, unknown, true),
            (
                Code::Unknown,
                "The swarm does not have a leader. It's possible that too few managers are online. Make \
                 sure more than half of the managers are online.",
                true,
            ),
            (Code::Unknown, "raft: no elected cluster leader", true),
            (Code::Unknown, "raft: node is not yet part of a raft cluster", true),
            (Code::Unknown, "raft: failed to process the request: node lost leader status", true),
            (Code::Unknown, "raft: failed to process the request: node is stopped", true),
            (Code::Unknown, "raft: raft message is too large and can't be sent", false),
            (Code::InvalidArgument, "A valid join token is necessary to join this cluster", false),
        ] {
            let error = Error::refused("m1:4242", &Status::new(code, text));
            assert_eq!(error.is_retryable(), expected, "{error}");
        }
    }

    #[test]
    fn code_of_an_error_decides_before_its_text() {
        for (code, text, expected) in [
            (ErrorCode::NotLeader, "another text", true),
            (ErrorCode::OutcomeUnknown, "another text", true),
            (ErrorCode::ForwarderRejected, "raft: no elected cluster leader", false),
        ] {
            let error = Error::refused("m1:4242", &code.add_to(Status::unknown(text)));
            assert_eq!(error.is_retryable(), expected, "{code:?}");
        }
    }
}
