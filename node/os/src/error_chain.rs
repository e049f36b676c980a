//! The text of an error with its causes.

use std::{error::Error, iter::successors};

/// Returns an error and all its causes as one line.
pub fn error_chain(error: &dyn Error) -> String {
    let errors = successors(Some(error), |&error| error.source());
    errors.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Returns the innermost cause of an error, such as "Connection refused".
pub fn root_cause(error: &dyn Error) -> String {
    let errors = successors(Some(error), |&error| error.source());
    errors.last().unwrap_or(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_and_its_causes_are_one_line() {
        let error = anyhow::anyhow!("refused").context("cannot connect").context("cannot join");
        assert_eq!(error_chain(&*error), "cannot join: cannot connect: refused");
        assert_eq!(root_cause(&*error), "refused");
    }
}
