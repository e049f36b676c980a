//! Tests of the flags of logs, and of what is shown for a line.

use clap::Parser;
use prost_types::Timestamp;
use protocol::wire::{LogContext, LogMessage, LogStream};

use super::{LinePrinter, LogFlags, since, tail};
use crate::text;

#[derive(Parser)]
struct Typed {
    #[command(flatten)]
    flags: LogFlags,
}

#[test]
fn numbers_of_lines_are_those_of_the_protocol() {
    for (given, expected) in [("all", 0), ("0", -1), ("1", -2), ("4294967295", -4_294_967_296)] {
        assert_eq!(tail(given), Ok(expected), "{given}");
    }
    for invalid in ["", "-1", "some", "4294967296"] {
        assert!(tail(invalid).is_err(), "{invalid}");
    }
    let options = Typed::parse_from(["logs"]).flags.options();
    assert_eq!((options.tail, options.since, options.follow), (0, None, false));
    let options = Typed::parse_from(["logs", "-f", "--tail", "5"]).flags.options();
    assert_eq!((options.tail, options.follow), (-6, true));
}

#[test]
fn logs_begin_at_a_time_or_an_age() {
    let expected = Timestamp { seconds: 1_000_000_000, nanos: 0 };
    assert_eq!(since("2001-09-09T01:46:40Z"), Ok(expected));
    let age = text::now().seconds - since("10m").unwrap().seconds;
    assert!((600..700).contains(&age), "{age} seconds");
    for invalid in ["", "yesterday", "-10m", "4711"] {
        assert!(since(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn lines_are_shown_as_they_were_written() {
    let line = LogMessage {
        timestamp: Some(Timestamp { seconds: 0, nanos: 50_000_000 }),
        data: "\u{fffd}\r\n".to_owned().into(),
        ..LogMessage::default()
    };
    let check = |origin, has_time, expected: &str| {
        let mut printer = LinePrinter::new(false, has_time);
        printer.add(&line, origin);
        assert_eq!(printer.take(), [(LogStream::Unknown, expected.as_bytes().to_vec())]);
    };
    check("web.1@n1❯ ", false, "web.1@n1❯ \u{fffd}\r\n");
    check("web.1@n1❯ ", true, "1970-01-01T00:00:00.050000000Z web.1@n1❯ \u{fffd}\r\n");
    check("", true, "1970-01-01T00:00:00.050000000Z \u{fffd}\r\n");
}

#[test]
fn no_line_contains_the_output_of_two_tasks() {
    let part = "x".repeat(16 << 10);
    let shown = |is_raw, messages: &[(&str, &str)]| {
        let mut printer = LinePrinter::new(is_raw, false);
        for (task, data) in messages {
            let context = LogContext { task_id: (*task).to_owned(), ..LogContext::default() };
            let data = data.replace("PART", &part).into();
            let message = LogMessage { context: Some(context), data, ..LogMessage::default() };
            printer.add(&message, if is_raw { "" } else { task });
        }
        let bytes = printer.finish().into_iter().flat_map(|(_, bytes)| bytes).collect();
        String::from_utf8(bytes).unwrap().replace(&part, "PART")
    };
    let unfinished = [("a:", "1"), ("b:", "2")];
    assert_eq!(shown(false, &unfinished), "a:1\nb:2\n");
    assert_eq!(shown(true, &unfinished), "1\n2");
    let parts = [("a:", "PART"), ("a:", "1\n"), ("a:", "PART"), ("b:", "PART")];
    assert_eq!(shown(false, &parts), "a:PART1\na:PART\nb:PART\n");
}
