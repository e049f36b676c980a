//! The files of kept logs: *pieces* with lines of one task, and the notes on what is gone.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use actors_agent::agent::traits::LogLine;
use bytes::Bytes;
use prost::Message;
use prost_types::Timestamp;
use protocol::swarm::LogOrigin;

/// More than a head can have.
const HEAD_BYTES_MAX: u64 = 4096;

/// The beginning of a piece. Its lines follow, and like the head each has its length in front.
#[derive(Clone, Message, PartialEq)]
pub(super) struct PieceHead {
    #[prost(message, required, tag = "1")]
    pub(super) origin: LogOrigin,
    /// Its position among the pieces of the task.
    #[prost(uint32, tag = "2")]
    pub(super) number: u32,
    /// When the task was removed, in seconds since 1970.
    #[prost(int64, tag = "3")]
    pub(super) kept_at: i64,
    #[prost(message, required, tag = "4")]
    pub(super) first_line_at: Timestamp,
    #[prost(message, required, tag = "5")]
    pub(super) last_line_at: Timestamp,
}

#[derive(Clone, Message)]
struct StoredLine {
    #[prost(message, required, tag = "1")]
    time: Timestamp,
    #[prost(enumeration = "protocol::wire::LogStream", tag = "2")]
    stream: i32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// What a node remembers of the logs that it does not have.
#[derive(Clone, Message, PartialEq)]
pub(super) struct LogNotes {
    /// At most one for each service of a project.
    #[prost(message, repeated, tag = "1")]
    pub(super) gaps: Vec<LogGap>,
    /// The IDs of the services whose output must not be kept, each with the time of that order in seconds since 1970.
    #[prost(btree_map = "string, int64", tag = "2")]
    pub(super) discarded_services: BTreeMap<String, i64>,
}

/// Lines of a service up to some time may be gone.
#[derive(Clone, Message, PartialEq)]
pub(super) struct LogGap {
    #[prost(string, tag = "1")]
    pub(super) project: String,
    #[prost(string, tag = "2")]
    pub(super) service_name: String,
    #[prost(message, required, tag = "3")]
    pub(super) until: Timestamp,
}

impl PieceHead {
    pub(super) fn file_name(&self) -> String {
        format!("{}.{}", self.origin.task_id, self.number)
    }

    pub(super) fn encode_with(&self, lines: Vec<LogLine>) -> Vec<u8> {
        let mut content = self.encode_length_delimited_to_vec();

        for LogLine { time, stream, data } in lines {
            let line = StoredLine { time, stream: stream.into(), data };
            line.encode_length_delimited(&mut content).expect("a vector grows");
        }
        content
    }
}

pub(super) fn read_head(path: &Path) -> io::Result<PieceHead> {
    let mut start = Vec::new();
    File::open(path)?.take(HEAD_BYTES_MAX).read_to_end(&mut start)?;

    Ok(PieceHead::decode_length_delimited(&start[..])?)
}

/// Returns the lines of a piece. A piece that a power failure has cut off is an error.
pub(super) fn read_lines(path: &Path) -> io::Result<Vec<LogLine>> {
    let mut content = Bytes::from(fs::read(path)?);
    let head = PieceHead::decode_length_delimited(&mut content)?;

    let mut lines = Vec::new();
    while !content.is_empty() {
        let line = StoredLine::decode_length_delimited(&mut content)?;
        lines.push(LogLine { time: line.time, stream: line.stream(), data: line.data });
    }

    let is_whole = lines.last().is_some_and(|last| last.time == head.last_line_at);
    if is_whole { Ok(lines) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Damaged notes count as none.
pub(super) fn read_notes(path: &Path) -> LogNotes {
    LogNotes::decode(&fs::read(path).unwrap_or_default()[..]).unwrap_or_default()
}
