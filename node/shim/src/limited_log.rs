//! A log for failures that repeat.

use std::{
    error,
    io::{self, Write},
};

use node_os::error_chain::error_chain;

/// The maximum number of lines for one kind of failure per shim.
const TOLD_MAX: u32 = 100;

/// An operation that may fail repeatedly. A failure is logged only if it is the first one or follows a
/// success, and only up to the maximum.
#[derive(Debug)]
pub(super) struct LimitedLog {
    /// The failure, as the beginning of a line.
    what: &'static str,
    is_told: bool,
    told: u32,
}

impl LimitedLog {
    pub(super) fn new(what: &'static str) -> Self {
        Self { what, is_told: false, told: 0 }
    }

    /// Logs a failure into the directory of the task.
    pub(super) fn log(&mut self, error: &dyn error::Error) {
        if !self.is_told && self.told < TOLD_MAX {
            // The standard error of the shim is the file `trouble` of the task.
            writeln!(io::stderr(), "{}: {}", self.what, error_chain(error)).ok();
            self.told += 1;
        }
        self.is_told = true;
    }

    /// Records a success, so that the next failure is logged.
    pub(super) fn reset(&mut self) {
        self.is_told = false;
    }
}
