//! Merges queued raft messages into equivalent ones. They queue up during a call, and while the stream is full.

use std::time::Duration;

use prost::Message as _;
use protocol::raftpb::{Message, MessageType};
use tokio::{sync::mpsc, time::timeout};

/// The largest merged message. Raft's own appends are about as large.
const BYTES_MAX: usize = 1 << 20;
/// How long an append without entries waits for the next one. It only announces a commit, and under steady writes
/// the next append does that too, which halves the messages.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

/// Merges a message with those after it. Also returns the first one that could not be merged.
pub(super) async fn merge_waiting(
    message: Message,
    waiting: &mut mpsc::Receiver<Message>,
) -> (Message, Option<Message>) {
    let mut next = None;
    if message.r#type() == MessageType::MsgApp && message.entries.is_empty() {
        next = timeout(COMMIT_DELAY, waiting.recv()).await.unwrap_or_default();
    }
    coalesce(message, || next.take().or_else(|| waiting.try_recv().ok()))
}

/// Merges a message with those queued after it, as long as the result is equivalent to the single messages.
/// Returns it, and the first message that could not be merged.
fn coalesce(
    mut message: Message,
    mut waiting: impl FnMut() -> Option<Message>,
) -> (Message, Option<Message>) {
    let mut bytes = message.encoded_len();
    while let Some(next) = waiting() {
        bytes += next.encoded_len();
        if bytes > BYTES_MAX || !can_merge(&message, &next) {
            return (message, Some(next));
        }
        message = merge(message, next);
    }
    (message, None)
}

/// Returns whether two messages can be merged.
fn can_merge(message: &Message, next: &Message) -> bool {
    let envelope = |message: &Message| (message.r#type(), message.from, message.to, message.term);
    let is_plain = |message: &Message| {
        !message.reject() && message.snapshot.is_none() && message.context().is_empty()
    };
    if envelope(message) != envelope(next) || !is_plain(message) || !is_plain(next) {
        return false;
    }
    if message.r#type() == MessageType::MsgApp {
        let last = message.entries.last();
        let term = last.map_or(message.log_term(), |entry| entry.term());
        let index = last.map_or(message.index(), |entry| entry.index());
        (next.index(), next.log_term()) == (index, term)
    } else {
        message.r#type() == MessageType::MsgAppResp && next.index() >= message.index()
    }
}

fn merge(message: Message, next: Message) -> Message {
    let commit = message.commit.max(next.commit);
    if message.r#type() == MessageType::MsgApp {
        let mut both = message;
        both.entries.extend(next.entries);
        Message { commit, ..both }
    } else {
        // The higher index also acknowledges all entries before it.
        Message { commit, ..next }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::raftpb::Entry;

    use super::*;

    fn message(kind: MessageType, index: u64) -> Message {
        Message {
            r#type: Some(kind.into()),
            from: Some(1),
            to: Some(2),
            term: Some(5),
            log_term: Some(5),
            index: Some(index),
            ..Message::default()
        }
    }

    /// Returns an append of `count` entries after `index`.
    fn append(index: u64, count: u64) -> Message {
        let entry = |index| Entry { term: Some(5), index: Some(index), ..Entry::default() };
        let entries = (1..=count).map(|number| entry(index + number)).collect();
        let commit = Some(index);
        Message { entries, commit, ..message(MessageType::MsgApp, index) }
    }

    fn all(messages: Vec<Message>) -> (Message, usize) {
        let mut waiting = messages.into_iter();
        let first = waiting.next().expect("one at least");
        let (message, next) = coalesce(first, || waiting.next());
        (message, waiting.count() + next.iter().count())
    }

    #[test]
    fn consecutive_appends_are_merged() {
        let (message, left) = all(vec![append(7, 2), append(9, 0), append(9, 1), append(10, 3)]);
        assert_eq!((message, left), (Message { commit: Some(10), ..append(7, 6) }, 0));
    }

    #[test]
    fn later_acknowledgement_replaces_earlier_ones() {
        let has = |index| message(MessageType::MsgAppResp, index);
        let committed = Message { commit: Some(4), ..has(7) };
        let (message, left) = all(vec![committed, has(7), has(9)]);
        assert_eq!((message, left), (Message { commit: Some(4), ..has(9) }, 0));
    }

    #[test]
    fn different_messages_are_not_merged() {
        let has = |index| message(MessageType::MsgAppResp, index);
        let rejects = |index| Message { reject: Some(true), ..has(index) };
        for (what, first, next) in [
            ("a gap", append(7, 1), append(9, 1)),
            ("the same again", append(7, 1), append(7, 1)),
            ("another term", append(7, 1), Message { term: Some(6), ..append(8, 1) }),
            ("behind another entry", append(7, 1), Message { log_term: Some(4), ..append(8, 1) }),
            ("from another", append(7, 1), Message { from: Some(3), ..append(8, 1) }),
            ("a rejection before", rejects(7), has(8)),
            ("a rejection behind", has(7), rejects(8)),
            ("less than before", has(8), has(7)),
            ("another kind", append(7, 1), has(8)),
            (
                "heartbeats",
                message(MessageType::MsgHeartbeat, 0),
                message(MessageType::MsgHeartbeat, 0),
            ),
            ("a context", append(7, 1), Message { context: Some("c".into()), ..append(8, 1) }),
        ] {
            assert_eq!(all(vec![first.clone(), next, append(20, 1)]), (first, 2), "{what}");
        }
    }

    #[test]
    fn merged_messages_have_a_size_limit() {
        let large = |index| {
            let data = Some(Bytes::from(vec![7; BYTES_MAX / 3]));
            let entry = Entry { term: Some(5), index: Some(index + 1), data, r#type: None };
            Message { entries: vec![entry], ..append(index, 0) }
        };
        let (message, left) = all((7..12).map(large).collect());
        assert_eq!((message.entries.len(), left), (2, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_append_without_entries_waits_for_the_next() {
        let empty = Message { r#type: Some(MessageType::MsgApp.into()), ..Message::default() };
        let full = Message { entries: vec![Default::default()], ..empty.clone() };
        for first in [&empty, &full] {
            let (queue, mut waiting) = mpsc::channel(1);
            let (merged, _) =
                tokio::join!(merge_waiting(first.clone(), &mut waiting), queue.send(full.clone()));
            assert_eq!(merged, (full.clone(), None));
            assert_eq!(waiting.is_empty(), first.entries.is_empty());
        }
        let (_queue, mut waiting) = mpsc::channel(1);
        assert_eq!(merge_waiting(empty.clone(), &mut waiting).await, (empty, None));
    }
}
