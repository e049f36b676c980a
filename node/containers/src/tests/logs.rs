//! Logs of containers.

use actors_agent::agent::traits::{LogLine, LogOptions};
use futures_util::StreamExt;
use proptest::prelude::*;
use prost_types::Timestamp;
use protocol::wire::LogStream;

use super::*;
use crate::streams::logs::LogDecoder;

const NAME: &str = "web.1.t";
const TIME: &str = "2026-01-02T03:04:05.000000006Z";

/// A line as the engine sends it for a container without a terminal.
fn frame(stream: u8, text: &str) -> Vec<u8> {
    let text = format!("{TIME} {text}");
    let length = u32::try_from(text.len()).unwrap().to_be_bytes();
    [&[stream, 0, 0, 0][..], &length, text.as_bytes()].concat()
}

fn all() -> LogOptions {
    LogOptions { stdout: true, stderr: true, ..LogOptions::default() }
}

/// The first call that has read a log.
fn log_call(node: &DockerNode) -> String {
    node.fake.calls().into_iter().find(|call| call.contains("/logs")).expect("a call")
}

/// Reads a log to its end: the stream and the text of each line.
async fn read(controller: &dyn Controller, options: LogOptions) -> Vec<(LogStream, String)> {
    let lines = controller.logs(options).map(|line| {
        let LogLine { time, stream, data } = line.expect("the engine answers");
        assert_eq!(time, Timestamp { seconds: 1_767_323_045, nanos: 6 });
        (stream, String::from_utf8_lossy(&data).into_owned())
    });
    lines.collect().await
}

#[test]
fn lines_have_their_time_and_stream() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        controller.prepare().await.unwrap();
        assert_eq!(read(&*controller, all()).await, [], "it has not started");
        controller.start().await.unwrap();
        let (stdout, stderr) = (LogStream::Stdout, LogStream::Stderr);
        node.fake.set_log(NAME, &[frame(1, "a b\n"), frame(2, "c\n"), frame(1, "d")].concat());
        let lines = [(stdout, "a b\n"), (stderr, "c\n"), (stdout, "d")];
        let lines = lines.map(|(stream, text)| (stream, text.to_owned()));
        assert_eq!(read(&*controller, all()).await, lines);
        // A container with a terminal.
        node.fake.set_log(NAME, format!("{TIME} a\r\n{TIME} $ ").as_bytes());
        let lines = [(stdout, "a\r\n".to_owned()), (stdout, "$ ".to_owned())];
        assert_eq!(read(&*controller, all()).await, lines);
    });
}

#[test]
fn parts_of_long_lines_are_joined_and_count_once() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        controller.prepare().await.unwrap();
        controller.start().await.unwrap();
        let part = frame(1, &"x".repeat(16 << 10));
        let longest = [part.repeat(64), frame(1, "\n")].concat();
        let mixed = [part.clone(), frame(2, "err\n"), part.clone(), frame(1, "y\n")].concat();
        node.fake.set_log(NAME, &[longest, mixed, part, frame(1, "z")].concat());
        let lengths = [(1 << 20) + 1, 4, (32 << 10) + 2, (16 << 10) + 1];
        for (tail, first) in [(None, 0), (Some(1), 3), (Some(2), 2), (Some(9), 0)] {
            let lines = read(&*controller, LogOptions { tail, ..all() }).await;
            let found: Vec<_> = lines.iter().map(|(_, text)| text.len()).collect();
            assert_eq!(found, lengths[first..], "{tail:?}");
        }
    });
}

#[test]
fn engine_selects_the_lines() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        controller.prepare().await.unwrap();
        controller.start().await.unwrap();
        node.fake.set_log(NAME, &frame(2, "a"));
        let since = |nanos| Some(Timestamp { seconds: 1_767_323_045, nanos });
        let options = LogOptions { stdout: false, tail: Some(5), since: since(6), ..all() };
        assert_eq!(read(&*controller, options).await.len(), 1);
        let call = log_call(&node);
        for part in ["stdout=false", "stderr=true", "tail=7", "since=1767323045", "follow=false"] {
            assert!(call.contains(part), "{call}");
        }
        // The engine compares whole seconds.
        assert_eq!(read(&*controller, LogOptions { since: since(7), ..options }).await, []);
    });
}

#[test]
fn followed_log_begins_with_the_container() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        node.fake.set_log(NAME, &frame(1, "a"));
        let start = async {
            sleep(Duration::from_secs(60)).await;
            let calls = node.fake.calls().len();
            sleep(Duration::from_secs(60)).await;
            assert_eq!(node.fake.calls().len(), calls, "the engine is not polled");
            controller.prepare().await.unwrap();
            sleep(Duration::from_secs(60)).await;
            controller.start().await.unwrap();
            node.fake.exit(NAME, 0);
        };
        let options = LogOptions { follow: true, tail: Some(0), ..all() };
        let (lines, ()) = tokio::join!(read(&*controller, options), start);
        assert_eq!(lines.len(), 1);
        assert!(log_call(&node).contains("tail=all"), "all lines are new");
    });
}

#[test]
fn followed_log_of_a_running_container_ends_only_with_an_error() {
    run_node(async |node: DockerNode| {
        let controller = node.controller(&task("t"));
        controller.prepare().await.unwrap();
        controller.start().await.unwrap();
        node.fake.set_log(NAME, &frame(1, "a\n"));
        let options = LogOptions { follow: true, ..all() };
        let items: Vec<_> = controller.logs(options).collect().await;
        assert!(matches!(&items[..], [Ok(_), Err(ExecutorError::Temporary(_))]), "{items:?}");
        node.fake.stop();
        let items: Vec<_> = controller.logs(options).collect().await;
        assert!(matches!(&items[..], [Err(ExecutorError::Temporary(_))]), "{items:?}");
    });
}

#[test]
fn long_line_of_a_terminal_arrives_in_parts() {
    let mut decoder = LogDecoder::default();
    let long = "x".repeat(16 << 10);
    let mut lengths = |text: String| {
        let lines = decoder.decode(Some(text.into()));
        lines.iter().map(|line| line.data.len()).collect::<Vec<_>>()
    };
    assert_eq!(lengths(format!("{TIME} {long}")), [long.len()], "it has no line break yet");
    assert_eq!(lengths(format!("{TIME} {long}{TIME} y")), [long.len()]);
    assert_eq!(lengths("z\n".to_owned()), [3]);
}

proptest! {
    #[test]
    fn no_log_panics(parts: Vec<Vec<u8>>) {
        let mut decoder = LogDecoder::default();
        for part in parts {
            decoder.decode(Some(part.into()));
        }
        decoder.decode(None);
    }

    #[test]
    fn parts_of_a_log_may_end_anywhere(texts in any::<Vec<String>>(), size in 1..100_usize) {
        let log: Vec<u8> = texts.iter().flat_map(|text| frame(1, text)).collect();
        let mut decoder = LogDecoder::default();
        let parts = log.chunks(size).map(|part| Some(part.to_vec().into())).chain([None]);
        let lines: Vec<_> = parts.flat_map(|part| decoder.decode(part)).collect();
        let lines: Vec<_> = lines.iter().map(|line| &*line.data).collect();
        prop_assert_eq!(lines, texts.iter().map(String::as_bytes).collect::<Vec<_>>());
    }
}
