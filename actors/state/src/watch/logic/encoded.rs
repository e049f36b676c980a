//! Watch messages whose tasks are encoded straight from the store. A `WatchMessage` takes several kilobytes for each
//! event, with a copy of the spec.

use prost::{
    Message,
    encoding::{int32, message},
};
use protocol::{
    objects::{Object, nested},
    wire::Version,
};

use super::{SelectedChange, WatchSelector, shown};
use crate::store::AppliedTransaction;

/// Field numbers: those of `WatchMessage.Event`, and `Object.task`.
const ACTION: u32 = 1;
const OBJECT: u32 = 2;
const OLD_OBJECT: u32 = 3;
const TASK: u32 = 4;

/// On the wire, this is a `WatchMessage`.
#[derive(Message)]
pub struct EncodedWatchMessage {
    /// The encoded events.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub events: Vec<Vec<u8>>,
    /// Where to resume after this message.
    #[prost(message, tag = "2")]
    pub version: Option<Version>,
}

impl WatchSelector {
    /// Like [`WatchSelector::message`].
    pub(in crate::watch) fn encoded(
        &self,
        applied: &AppliedTransaction,
    ) -> Option<EncodedWatchMessage> {
        let events = Vec::from_iter(self.select(applied).iter().map(encode_event));
        let version = Some(Version { index: applied.index() });
        (!events.is_empty()).then_some(EncodedWatchMessage { events, version })
    }
}

fn encode_event(change: &SelectedChange<'_>) -> Vec<u8> {
    let mut event = Vec::new();
    int32::encode(ACTION, &change.action.into(), &mut event);
    for (tag, object) in [(OBJECT, Some(change.object)), (OLD_OBJECT, change.old.as_ref())] {
        match object {
            Some(Object::Task(task)) => {
                nested(tag, &mut event, |out| nested(TASK, out, |out| task.encode(out)))
            }
            Some(other) => message::encode(tag, &shown(other), &mut event),
            None => {}
        }
    }
    event
}
