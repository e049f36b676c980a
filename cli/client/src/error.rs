//! Errors: one line, and a pointer to `--help` if the command line is wrong.

use std::io;

use compose::{Diagnostic, notation::Invalid};
use protocol::error_code::ErrorCode;

/// How the message of a manager that sends no code ends if an update contains an outdated version of the
/// object.
const OUT_OF_SEQUENCE: &str = "update out of sequence";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A manager returned an error, whose message is shown unchanged.
    #[error("{}", status_message(.0))]
    Status(#[from] Box<tonic::Status>),
    /// No manager could be reached.
    #[error("{0}")]
    Connection(String),
    /// The command line is wrong. The output refers to `--help`.
    #[error("{0}")]
    Usage(String),
    /// The command failed.
    #[error("{0}")]
    Failed(String),
    /// The result could not be written.
    #[error("writing to standard output: {0}")]
    Output(#[from] io::Error),
}

/// Describes an error of the operating system, with the texts of SwarmKit for the usual ones.
pub fn reason(error: &io::Error) -> String {
    let known = [
        (io::ErrorKind::NotFound, "no such file or directory"),
        (io::ErrorKind::ConnectionRefused, "connection refused"),
        (io::ErrorKind::PermissionDenied, "permission denied"),
    ];
    let known = known.iter().find(|(kind, _)| *kind == error.kind());
    known.map_or_else(|| error.to_string(), |(_, reason)| (*reason).to_owned())
}

/// Returns the message of a manager. It is empty if the manager does not implement the call.
fn status_message(status: &tonic::Status) -> &str {
    match status.message() {
        "" if status.code() == tonic::Code::Unimplemented => {
            "this manager does not support the request"
        }
        "" => status.code().description(),
        message => message,
    }
}

impl Error {
    /// An error in the command line, also one that only a manager can detect, such as an unknown name.
    pub fn usage(text: impl Into<String>) -> Self {
        Self::Usage(text.into())
    }

    /// Converts the status of a call that Docker lacks; `what` names the missing feature.
    pub fn of_call(what: &str, status: tonic::Status) -> Self {
        // Docker answers "unknown service NAME". Any other text explains itself.
        let names_no_reason =
            status.message().is_empty() || status.message().starts_with("unknown ");

        if status.code() == tonic::Code::Unimplemented && names_no_reason {
            return Self::Failed(format!(
                "{what} are not supported by Docker: this manager and the leader must run swarmd"
            ));
        }
        status.into()
    }

    /// Combines the errors for several objects. A single one stays as it is.
    pub fn combined(mut errors: Vec<Self>) -> Result<(), Self> {
        let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
        match errors.pop() {
            None => Ok(()),
            Some(error) if errors.is_empty() => Err(error),
            Some(_) => Err(Self::Failed(texts.join("; "))),
        }
    }

    /// Whether a manager has answered with this code.
    pub fn has_code(&self, code: tonic::Code) -> bool {
        matches!(self, Self::Status(status) if status.code() == code)
    }

    /// Whether another update changed the object first, so that a retry with its new version may succeed.
    pub fn is_conflict(&self) -> bool {
        match self {
            Self::Status(status) => {
                ErrorCode::OutOfSequence.matches(status, |text| text.ends_with(OUT_OF_SEQUENCE))
            }
            Self::Connection(_) | Self::Usage(_) | Self::Failed(_) | Self::Output(_) => false,
        }
    }
}

impl From<Diagnostic> for Error {
    fn from(diagnostic: Diagnostic) -> Self {
        Self::Failed(diagnostic.to_string())
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Self::usage(invalid.to_string())
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        Self::Status(Box::new(status))
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn unimplemented_call_names_the_missing_feature() {
        let check = |status: Status, expected: &str| {
            assert_eq!(Error::of_call("unlock keys", status).to_string(), expected);
        };
        let missing =
            "unlock keys are not supported by Docker: this manager and the leader must run swarmd";
        check(Status::unimplemented(""), missing);
        check(Status::unimplemented("unknown service swarm.v1.LocalManager"), missing);
        check(Status::unimplemented("later"), "later");
        check(Status::unavailable("no leader"), "no leader");
    }

    #[test]
    fn code_of_an_error_decides_before_its_text() {
        for (status, expected) in [
            (Status::unknown(OUT_OF_SEQUENCE), true),
            (ErrorCode::OutOfSequence.add_to(Status::unknown("another text")), true),
            (ErrorCode::OutcomeUnknown.add_to(Status::unknown(OUT_OF_SEQUENCE)), false),
        ] {
            assert_eq!(Error::from(status.clone()).is_conflict(), expected, "{status:?}");
        }
    }
}
