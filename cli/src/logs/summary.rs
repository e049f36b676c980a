//! Judges whether a printed log can stand for the output of a command.

use protocol::wire::{LogMessage, LogStream};

/// The most output that is taken to fit into a log. Nodes do not report the lines that rotation has deleted.
const TRUSTED_BYTES_MAX: usize = 256 << 10;

/// What was seen while a log was printed.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogSummary {
    /// Whether lines are known to be missing.
    pub(super) has_gaps: bool,
    pub(super) is_binary: bool,
    pub(super) bytes: usize,
}

impl LogSummary {
    pub(super) fn add(&mut self, line: &LogMessage) {
        self.bytes = self.bytes.saturating_add(line.data.len());

        // Engines store the replacement character for bytes that are no text.
        let is_text =
            |text: &str| !text.contains('\0') && !text.contains(char::REPLACEMENT_CHARACTER);
        if line.stream() != LogStream::Stderr && !str::from_utf8(&line.data).is_ok_and(is_text) {
            self.is_binary = true;
        }
    }

    /// Returns why the log may differ from the output. A long log is good enough for a person at a terminal.
    pub(crate) fn defect(self, is_on_terminal: bool) -> Option<&'static str> {
        if self.has_gaps {
            Some("lines of the log are missing")
        } else if self.is_binary {
            Some("a log can change binary data")
        } else if self.bytes > TRUSTED_BYTES_MAX && !is_on_terminal {
            Some("a log of this size can lose lines")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_text_stands_for_the_output() {
        for (data, is_trusted) in [
            ("grün\n".into(), true),
            ("a\0".into(), false),
            ("\u{fffd}".into(), false),
            (vec![0xff], false),
            (vec![b'a'; TRUSTED_BYTES_MAX + 1], false),
        ] {
            let mut summary = LogSummary::default();
            summary.add(&LogMessage { data: data.into(), ..Default::default() });
            assert_eq!(summary.defect(false).is_none(), is_trusted);
        }
    }
}
