//! What the generated clients and servers have in common.
//!
//! tonic's machinery for a call is generic over the request and the response, so the compiler would translate it again
//! for each method, in each crate that uses the method. Unary calls, which are most of them, therefore pass through
//! tonic without their types. Each message is encoded and decoded by code that only this crate compiles.

pub(crate) mod client;
pub(crate) mod codec;
mod messages;
pub(crate) mod server;
#[cfg(test)]
mod tests;

pub use client::call_path;
