//! `swarm-proxy`: the process that serves HTTP routes. It outlives the daemon, which gives it
//! sockets, routes and keys (`docs/internals/design/http.md`).

mod acceptor;
mod body;
mod canaries;
mod client;
mod connection;
pub mod control;
mod exchange;
mod forward;
mod gzip;
pub mod handshake;
mod listeners;
mod load;
mod logic;
mod passwords;
mod plan;
mod pool;
mod process;
mod relay;
mod request;
mod response;
mod routing;
mod search;
mod state;
#[cfg(test)]
mod tests;
mod tls;
mod traffic;
mod transport;
mod tunnel;
mod upload;

pub use self::process::{main, requested};
