//! All output: formats of values, pages, tables and warnings. Only `raw` writes anything but a `Page`.

pub(crate) mod findings;
mod hints;
pub(crate) mod human;
mod page;
pub(crate) mod raw;
pub(crate) mod table;

#[cfg(test)]
mod tests;

use std::fmt::Display;
use swarm_client::Error;

pub(crate) use swarm_client::time::now;

pub(crate) use self::page::{Page, escaped};

/// Writes a page to standard output. A reader that closes the pipe early is no error.
pub(crate) fn print(page: &Page) -> Result<(), Error> {
    print_part(page).map(drop)
}

/// The same for an output that goes on. Returns false if the reader has closed the pipe.
pub(crate) fn print_part(page: &Page) -> Result<bool, Error> {
    raw::to_stdout(page.as_bytes())
}

/// Writes one line to standard output.
pub(crate) fn print_line(line: impl Display) -> Result<(), Error> {
    print(&Page::of_lines([line]))
}

/// Writes a page to standard error. A command continues if that fails.
pub(crate) fn report(page: &Page) {
    let _ = raw::to_stderr(page.as_bytes());
}

/// Writes one line to standard error.
pub(crate) fn report_line(line: impl Display) {
    report(&Page::of_lines([line]));
}

/// Writes an error to standard error; `advice` returns what follows an error of the command line.
pub(crate) fn report_error(error: &Error, advice: impl FnOnce() -> Page) {
    report_line(format!("Error: {error}"));
    if let Some(hint) = hints::for_error(&error.to_string()) {
        report_line(format!("Hint: {hint}"));
    }
    if let Error::Usage(_) = error {
        report(&advice());
    }
}
