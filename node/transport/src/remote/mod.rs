//! Connections between nodes: the port for other nodes, and the clients for other managers.

mod connections;
mod dial;
mod gossip_relay;
mod leader_connections;
mod listener;
pub mod peer;
mod presented_certificate;
mod raft_transport;
mod rejections;
mod selector;

pub use self::{
    connections::PeerConnections,
    dial::{Error as DialError, ExpectedPeer, ManagerConnection, dial, dial_bulk},
    gossip_relay::relay_gossip,
    leader_connections::{ConnectionKind, Dial, LeaderConnections},
    listener::RemoteListener,
    peer::{ClientCertificate, Peer},
    presented_certificate::PresentedCertificate,
    raft_transport::{ChunkAssembler, ChunkError, RaftTransport, TransportConfig, TransportWorker},
    selector::{
        DedicatedThread, NodeUpdateHandler, PersistentRemotes, Removal, SelectorConfig,
        WeightedSelector,
    },
};
pub use crate::managers::addresses::MemberAddresses;
pub use node_os::error_chain::error_chain;

pub use self::dial::start_http2;
pub use self::raft_transport::ADDRESS;
