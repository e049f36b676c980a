//! The backup with plain data, for programs such as restic that store unchanged data only once.
//!
//! The file begins with [`MAGIC`], and a frame with a random key as an age file. Frames with *records* follow, which
//! are sealed with that key. A record has a part, ends the file, or announces a *run* of plain data.
//!
//! A run ends with a random boundary that its record names. Lengths within an archive would move against the data
//! whenever one file grows, so that all later data would look new.

mod reader;
mod record;
mod run_input;
mod writer;

pub(crate) use self::{reader::read, record::MAGIC, writer::PlainWriter};
