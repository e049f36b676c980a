//! HTTP routes, as clients, managers and proxies see them (`docs/internals/design/http.md`).

pub mod authority;
pub mod passwords;
pub mod readiness;
pub mod restriction;
mod route;
pub(crate) mod settings;
mod table;
#[cfg(test)]
mod tests;
mod traffic;
pub mod wildcard;

pub use self::{
    route::{ROUTES_MAX, is_under_localhost, read_routes},
    table::{PROXY_SUBNET, proxy_address},
    traffic::BUCKETS_MS,
};

/// The path at which every proxy answers a balancer's probe, for any host and without one.
pub const PROBE_PATH: &str = "/.well-known/swarm-ready";
