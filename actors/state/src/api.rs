//! What the calls of all services have in common: the identity of their caller, and their errors.

use protocol::{id::NodeId, operator::OperatorRole, wire::NodeRole};

use crate::store;

/// The identity of an authorized caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A process that can open the control socket of this node. It counts as the node itself.
    LocalNode(NodeId),
    /// A node of this cluster, identified by its certificate or by a manager that forwards its
    /// call.
    Node {
        /// Its node ID.
        id: NodeId,
        /// The role in which it calls.
        role: NodeRole,
    },
    /// A node of this cluster whose certificate has expired or is not valid yet. It can only renew
    /// the certificate.
    Expired(NodeId),
    /// An operator whose key is in the store.
    Operator {
        /// Its name.
        name: String,
        /// Its role.
        role: OperatorRole,
    },
    /// An anonymous client.
    Anonymous,
}

impl Caller {
    /// Returns the ID of the calling node; `None` for an operator or an anonymous client.
    pub fn node(&self) -> Option<&NodeId> {
        match self {
            Self::LocalNode(id) | Self::Node { id, .. } | Self::Expired(id) => Some(id),
            Self::Operator { .. } | Self::Anonymous => None,
        }
    }
}

/// Why a call fails, by gRPC code. Clients show the texts
/// unchanged, so each text tells the user what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is invalid, regardless of the state of the cluster.
    #[error("{0}")]
    InvalidArgument(String),
    /// The object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Another object has this name.
    #[error("{0}")]
    AlreadyExists(String),
    /// The request is valid, but the state of the cluster does not allow it.
    #[error("{0}")]
    FailedPrecondition(String),
    /// The caller may not make this request.
    #[error("{0}")]
    PermissionDenied(String),
    /// This version does not support the request.
    #[error("{0}")]
    Unimplemented(String),
    /// SwarmKit reports this error without a specific code.
    #[error("{0}")]
    Unknown(String),
    /// An object in the store cannot be used.
    #[error("{0}")]
    Internal(String),
    /// The store rejected the write.
    #[error(transparent)]
    Store(#[from] store::Error),
}

impl Error {
    /// The error for a request without an ID, a version or a spec.
    pub fn incomplete() -> Self {
        Self::invalid("invalid argument")
    }

    pub fn invalid(text: impl Into<String>) -> Self {
        Self::InvalidArgument(text.into())
    }

    /// The error for an unknown ID. `kind` is the name of the object kind that users know.
    pub fn not_found(kind: &str, id: &str) -> Self {
        Self::NotFound(format!("{kind} {id} not found"))
    }
}
