//! Keeps what matters of the standard error of restic or rclone, in bounded memory.

use std::process::ExitStatus;

use serde_json::Value;

use crate::error::{Cause, Error};

/// How much of a message an error quotes.
const QUOTE_CHARACTERS_MAX: usize = 300;

/// restic doubles its delays for a quarter of an hour. When one reaches this, a request has failed for about half a minute.
const RETRY_DELAY_SECONDS_MAX: f64 = 20.0;

/// The number of `ENOENT`, which restic 0.14 prints in place of a message.
const NO_SUCH_FILE: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Restic,
    Rclone,
}

impl Program {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Restic => "restic",
            Self::Rclone => "rclone",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Transcript {
    program: Program,
    /// A cause that may have passed since.
    cause: Option<Cause>,
    /// The error for a damaged file of the repository, unless a cause has followed. Another attempt may still read that file.
    damage: Option<Error>,
    is_hopeless: bool,
    /// The last error of rclone, or else the last request that restic has repeated.
    of_destination: Option<String>,
    fatal: Option<String>,
    /// The first message of restic that is not about its connection.
    pub(crate) complaint: Option<String>,
    /// The first file that was gone when restic came to it.
    pub(crate) vanished: Option<String>,
    /// The first file that restic could not read or write for another reason.
    pub(crate) failed_file: Option<String>,
}

impl Transcript {
    pub(crate) fn new(program: Program) -> Self {
        Self {
            program,
            cause: None,
            damage: None,
            is_hopeless: false,
            of_destination: None,
            fatal: None,
            complaint: None,
            vanished: None,
            failed_file: None,
        }
    }

    pub(crate) fn add(&mut self, line: &str) {
        let line = line.trim().trim_start_matches("\x1b[2K").trim();
        let of_rclone = match self.program {
            Program::Rclone => Some(line),
            Program::Restic => line.strip_prefix("rclone:"),
        };

        if let Some(message) = of_rclone {
            self.add_of_rclone(message.trim());
        } else if let Ok(message @ Value::Object(_)) = serde_json::from_str(line) {
            self.add_json(&message);
        } else if !line.is_empty() {
            self.add_of_restic(line);
        }
    }

    fn add_of_rclone(&mut self, message: &str) {
        self.note(Cause::of_rclone(message));

        let is_remark = message.is_empty() || message.starts_with("status code:");
        if !is_remark {
            self.of_destination = Some(quote(message));
        }
    }

    fn add_of_restic(&mut self, message: &str) {
        if message.contains("operation successful after") {
            self.cause = self.cause.filter(|cause| cause.is_final());
            self.damage = None;
            self.of_destination = None;
            return;
        }

        // The names of files are the user's text, which must not select a cause.
        if let Some(failure) = message.strip_prefix("ignoring error for ") {
            self.add_failed_file(failure);
            return;
        }

        let cause = Cause::of_restic(message);
        self.note(cause);
        if let Some(damage) = Error::of_damaged_file(message) {
            self.damage = Some(damage);
        }

        if let Some((_, rest)) = message.split_once("returned error, retrying after ") {
            self.is_hopeless |= is_long_delay(rest);
            self.of_destination.get_or_insert_with(|| quote(message));
        } else if let Some(reason) = message.strip_prefix("Fatal: ") {
            self.fatal.get_or_insert_with(|| quote(reason));
        } else {
            self.complaint.get_or_insert_with(|| quote(message));
        }
    }

    fn add_json(&mut self, message: &Value) {
        if let Some(text) = message["message"].as_str() {
            text.lines().for_each(|line| self.add_of_restic(line));
            return;
        }
        // The scan only estimates the size.
        if message["during"] == "scan" {
            return;
        }

        let item = message["item"].as_str().unwrap_or_default();
        let error = &message["error"];
        let text = error["message"].as_str().map(str::to_owned).or_else(|| {
            let number = i32::try_from(error["Err"].as_u64()?).ok()?;
            Some(std::io::Error::from_raw_os_error(number).to_string())
        });

        let has_vanished = match &text {
            Some(text) => {
                text.ends_with("no such file or directory") || error["Err"] == NO_SUCH_FILE
            }
            // restic 0.14 loses the text of some errors.
            None => std::fs::symlink_metadata(item).is_err(),
        };
        if has_vanished {
            self.vanished.get_or_insert_with(|| quote(&format!("{item} has vanished")));
        } else {
            self.add_failed_file(&format!("{item}: {}", text.as_deref().unwrap_or("unreadable")));
        }
    }

    fn add_failed_file(&mut self, failure: &str) {
        if failure.ends_with("no space left on device") {
            self.note(Some(Cause::FullNode));
        }
        self.failed_file.get_or_insert_with(|| quote(failure));
    }

    /// Keeps the first final cause, because the later ones follow from it.
    fn note(&mut self, cause: Option<Cause>) {
        if cause.is_some() && !self.cause.is_some_and(Cause::is_final) {
            self.cause = cause;
            self.damage = None;
        }
    }

    /// Returns the error if waiting for the program is useless.
    pub(crate) fn verdict(&self) -> Option<Error> {
        let is_over = self.is_hopeless || self.cause.is_some_and(Cause::is_final);
        is_over.then(|| self.explain(None))
    }

    /// Returns the best explanation of a failure. `status` is `None` if the program has not failed by its exit code.
    pub(crate) fn explain(&self, status: Option<ExitStatus>) -> Error {
        if let Some(damage) = &self.damage
            && !self.cause.is_some_and(Cause::is_final)
        {
            return damage.clone();
        }
        if let Some(cause) = self.cause {
            return cause.into();
        }

        let own = self.failed_file.as_ref().or(self.fatal.as_ref()).or(self.complaint.as_ref());
        let reason = match (own, &self.of_destination, status) {
            (Some(own), Some(of_destination), _) => format!("{own} ({of_destination})"),
            (Some(reason), None, _) | (None, Some(reason), _) => reason.clone(),
            (None, None, Some(status)) => status.to_string(),
            (None, None, None) => "its output is incomplete".to_owned(),
        };
        Error::Other(format!("{} has failed: {reason}", self.program.name()))
    }

    pub(crate) fn cause(&self) -> Option<Cause> {
        self.cause
    }
}

/// Reads the start of a text such as `1.5s: reason` or `1m2s: reason`.
fn is_long_delay(text: &str) -> bool {
    let delay = text.split(':').next().unwrap_or_default();
    let seconds = delay.strip_suffix('s').and_then(|number| number.parse::<f64>().ok());
    let has_minutes = delay.contains('m') && !delay.ends_with("ms");

    has_minutes || seconds.is_some_and(|seconds| seconds >= RETRY_DELAY_SECONDS_MAX)
}

/// Shortens a message, and leaves out the time that rclone puts in front.
pub(crate) fn quote(message: &str) -> String {
    let is_of_time = |one: char| one.is_ascii_digit() || "/: ".contains(one);
    let time = message.get(.."2027/01/08 17:00:00 ".len());
    let time = time.filter(|time| time.chars().all(is_of_time)).unwrap_or_default();

    let characters = message[time.len()..].chars().take(QUOTE_CHARACTERS_MAX);
    characters.map(|one| if one.is_control() { ' ' } else { one }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_restic(lines: &[&str]) -> Transcript {
        let mut transcript = Transcript::new(Program::Restic);
        lines.iter().for_each(|line| transcript.add(line));
        transcript
    }

    #[test]
    fn cause_of_rclone_explains_what_restic_says_afterwards() {
        for (message, cause) in [
            ("couldn't connect SSH: dial tcp: lookup box: no such host", Cause::NoSuchHost),
            ("dial tcp: lookup box on [::1]:53: read: connection refused", Cause::NoSuchHost),
            ("Post request put error: write /a: no space left on device", Cause::Full),
            (r#"Update ReadFrom failed: sftp: "Failure" (SSH_FX_FAILURE)"#, Cause::Full),
            ("AccessDenied: Access Denied", Cause::Denied),
        ] {
            let line = format!("rclone: 2027/01/08 17:07:31 ERROR : {message}");
            let transcript = of_restic(&[&line, "Fatal: error talking HTTP to rclone: EOF"]);

            assert_eq!(transcript.explain(None), cause.into(), "{message}");
        }
    }

    #[test]
    fn retries_are_given_up_once_their_delay_is_long() {
        for (delay, is_over) in
            [("641.8ms", false), ("8.09s", false), ("21.5s", true), ("1m2s", true)]
        {
            let line = format!("Save(<data/1>) returned error, retrying after {delay}: 500");

            assert_eq!(of_restic(&[&line]).verdict().is_some(), is_over, "{delay}");
        }
    }

    #[test]
    fn refused_key_ends_a_call_at_once() {
        let transcript = of_restic(&["rclone: ERROR : SignatureDoesNotMatch: wrong"]);

        assert_eq!(transcript.verdict(), Some(Cause::RefusedS3Key.into()));
    }

    #[test]
    fn fault_that_has_passed_explains_nothing() {
        let transcript = of_restic(&[
            "rclone: ERROR : connection refused",
            "Save(<data/1>) operation successful after 1 retries",
            "Fatal: other",
        ]);

        assert_eq!(transcript.explain(None).to_string(), "restic has failed: other");
    }

    #[test]
    fn damaged_file_is_named_with_its_remedy() {
        for (line, file) in [
            ("Fatal: load <index/0f0f0f0f0f>: invalid data returned", "index/0f0f0f0f0f*"),
            ("LoadRaw(<index/0f0f0f0f0f>): invalid data returned", "index/0f0f0f0f0f*"),
            (
                "could not load snapshot aaaaaaaa: load <snapshot/aaaaaaaaaa>: invalid data returned",
                "snapshots/aaaaaaaaaa*",
            ),
        ] {
            let error = of_restic(&[line]).explain(None).to_string();

            assert!(error.contains(file) && error.contains("move it out"), "{error}");
        }
    }

    #[test]
    fn name_of_a_file_selects_no_cause() {
        let transcript = of_restic(&[
            r#"{"error":{"Err":5},"during":"archival","item":"/repository is already locked"}"#,
            "ignoring error for /wrong password or no key found: failed",
        ]);

        assert_eq!(transcript.verdict(), None);
        assert!(transcript.failed_file.is_some());
    }

    #[test]
    fn vanished_file_is_told_from_an_unreadable_one() {
        for error in [r#"{"Err":2}"#, r#"{"message":"lstat /x: no such file or directory"}"#, "{}"]
        {
            let line = format!(r#"{{"error":{error},"during":"archival","item":"/no/such"}}"#);
            let transcript = of_restic(&[&line]);

            assert_eq!(transcript.vanished.as_deref(), Some("/no/such has vanished"));
            assert_eq!(transcript.failed_file, None);
        }
    }

    #[test]
    fn unknown_message_is_quoted_as_one_short_line() {
        let line = format!("rclone: 2027/01/08 17:07:31 odd\x1b[31m{}", "ü".repeat(999));
        let error = of_restic(&[&line]).explain(None).to_string();

        assert!(error.starts_with("restic has failed: odd [31mü"), "{error}");
        assert!(error.chars().count() < 400);
    }
}
