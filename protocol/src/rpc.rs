//! Which roles may call each RPC, whether only the leader answers it, and whether it only reads;
//! generated from the options in the `.proto` files.

use crate::operator::OperatorRole;

/// The role in a node's certificate (its organisational unit).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// `swarm-manager`
    Manager,
    /// `swarm-worker`
    Worker,
}

/// One method of a gRPC service.
#[derive(Clone, Copy, Debug)]
pub struct Rpc {
    /// The path of its HTTP/2 request.
    pub path: &'static str,
    /// The roles that may call it over the network.
    pub roles: &'static [Role],
    /// The lowest role of an operator that may call it.
    pub operator: Option<OperatorRole>,
    /// Whether anonymous clients may call it, too.
    pub allows_anonymous: bool,
    /// Whether only the leader answers; other managers forward the call.
    pub is_leader_only: bool,
    /// Whether it only reads, so that a call without a response can be repeated.
    pub is_read_only: bool,
    /// Whether requests are a stream.
    pub client_streaming: bool,
    /// Whether responses are a stream.
    pub server_streaming: bool,
}

/// Every method of every service, in the order of the descriptors.
pub const RPCS: &[Rpc] = include!(concat!(env!("OUT_DIR"), "/rpcs.rs"));

/// Returns the method with an HTTP/2 path.
pub fn find(path: &str) -> Option<&'static Rpc> {
    RPCS.iter().find(|rpc| rpc.path == path)
}
