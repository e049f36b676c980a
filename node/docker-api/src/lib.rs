//! The Docker Engine API of a node (`docs/internals/design/docker-api.md`).
//!
//! The swarm endpoints are a client of the gRPC services of this node, so they contain no rule of the cluster.
//! All other requests go to the engine.

mod attachments;
mod call;
mod cluster;
mod container_sockets;
mod distribution;
mod engine;
mod error;
mod events;
mod filters;
mod json;
mod node;
mod quota;
mod response;
mod routes;
mod server;
#[cfg(test)]
mod tests;

pub use self::{
    distribution::ImageService,
    node::{ClusterMember, Config, GrpcCalls, NodeState},
    server::start,
};
