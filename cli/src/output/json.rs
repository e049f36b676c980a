//! JSON on standard output.

use std::io::Write;

use serde::Serialize;
use swarm_client::Error;
pub(crate) use swarm_client::json::{all, descriptor, of, ours};

use crate::text::raw;

/// Writes a value to standard output.
pub(crate) fn print(value: &impl Serialize) -> Result<(), Error> {
    let written = raw::stream(|output| {
        serde_json::to_writer_pretty(&mut *output, value)?;
        output.write_all(b"\n")
    });
    written.map(drop)
}
