//! The logs of services and tasks.

mod progress;
mod reader;
pub mod subject;

pub use self::reader::{LogReader, LogSource};
