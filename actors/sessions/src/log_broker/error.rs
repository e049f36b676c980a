//! Errors of the log broker. Clients and agents receive the texts.

use super::{SUBSCRIPTIONS_MAX, logic::REQUEST_BYTES_MAX, subscription::READ_TIMEOUT};

/// Why the log broker refuses a call, or ends one early.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The request selects nothing.
    #[error("log selector must be provided")]
    NoSelector,
    /// The request has an empty selector.
    #[error("log selector must not be empty")]
    EmptySelector,
    /// The request selects too many objects by ID.
    #[error("log request too large: {bytes} bytes, limit {}", REQUEST_BYTES_MAX)]
    RequestTooLarge {
        /// Its encoded size.
        bytes: usize,
    },
    /// Too many clients read logs at once.
    #[error("too many log subscriptions: {} at most, end another one first", SUBSCRIPTIONS_MAX)]
    TooManySubscriptions,
    /// The client does not read its lines.
    #[error(
        "log subscription ended: the client has read nothing for {} minutes, subscribe again",
        READ_TIMEOUT.as_secs() / 60
    )]
    Unread,
    /// The subscription has ended without all the lines that it selects. Contains the reasons.
    #[error(
        "warning: incomplete log stream. some logs could not be retrieved for the following \
         reasons: {0}"
    )]
    Incomplete(String),
    /// An agent sends lines without the ID of a subscription.
    #[error("missing subscription ID")]
    NoSubscriptionId,
    /// The subscription has ended, or the agent was not asked for its lines.
    #[error("unknown subscription ID")]
    UnknownSubscription,
    /// An agent sends lines of two subscriptions in one call.
    #[error("different subscription IDs in the same session")]
    OtherSubscription,
    /// An agent sends lines in the name of another node.
    #[error("invalid NodeID: expected={expected};received={received}")]
    ForeignNode {
        /// The node that calls.
        expected: String,
        /// The node that the lines name.
        received: String,
    },
    /// The call of an agent was interrupted. Contains the reason.
    #[error("{0}")]
    Interrupted(String),
    /// This manager is not the leader, or no longer.
    #[error("broker is not running")]
    Stopped,
}
