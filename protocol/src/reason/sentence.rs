//! A text of a status together with its reason.

use std::{
    fmt::{self, Display},
    ops::Deref,
    sync::Arc,
};

use super::{decoder::decode, render::describe};
use crate::{
    scrambling::scrambled,
    swarm::{PlacementFilter, StatusReason, TaskReason},
};

/// The message or the error of a task. It can only be replaced as a whole, so its reason always belongs to its text.
///
/// It reads as its text. A text that is converted into a sentence gets its reason from the decoder.
#[derive(Clone, PartialEq)]
pub struct Sentence(Content);

/// Most sentences have no reason, and take no more memory than their text.
#[derive(Clone, PartialEq)]
enum Content {
    Plain(Arc<str>),
    Reasoned(Arc<ReasonedText>),
}

#[derive(PartialEq)]
struct ReasonedText {
    text: String,
    reason: TaskReason,
}

impl Sentence {
    /// Returns the sentence of a reason that has no details.
    pub fn of(reason: StatusReason) -> Self {
        Self::new(reason, "")
    }

    /// Returns the sentence of a reason. See [`describe`].
    pub fn new(reason: StatusReason, detail: impl Display) -> Self {
        Self::with_filters(reason, detail, &[])
    }

    /// The same for a detail which says that nodes fail these filters.
    pub fn with_filters(
        reason: StatusReason,
        detail: impl Display,
        filters: &[PlacementFilter],
    ) -> Self {
        let mut filters = Vec::from_iter(filters.iter().copied().map(i32::from));
        filters.sort_unstable();

        let typed = TaskReason { kind: reason.into(), filters, ..TaskReason::default() };
        let text = describe(reason, detail);

        // An empty reason is not sent. Other managers then ask the decoder, and must come to the same result.
        if typed == TaskReason::default() { text.into() } else { Self::assemble(&text, typed) }
    }

    /// Returns the error of a task for which a network has no address left.
    pub fn no_address(network_id: &str, usage: &str) -> Self {
        let kind = StatusReason::NoAddress;
        let network_id = network_id.to_owned();
        let text = describe(kind, format!("{network_id}: {usage}"));

        Self::assemble(&text, TaskReason { kind: kind.into(), network_id, ..TaskReason::default() })
    }

    /// Returns the sentence of two fields of a wire message.
    pub(super) fn received(text: &str, recorded: Option<&TaskReason>) -> Self {
        Self::assemble(text, recorded.cloned().unwrap_or_else(|| decode(text)))
    }

    fn assemble(text: &str, reason: TaskReason) -> Self {
        let text = scrambled(text);
        if reason == TaskReason::default() {
            return Self(Content::Plain(Arc::from(&*text)));
        }
        Self(Content::Reasoned(Arc::new(ReasonedText { text: text.into_owned(), reason })))
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Content::Plain(text) => text,
            Content::Reasoned(reasoned) => &reasoned.text,
        }
    }

    /// Returns the reason with its details, unless the sentence is only for people.
    pub(crate) fn typed(&self) -> Option<&TaskReason> {
        match &self.0 {
            Content::Plain(_) => None,
            Content::Reasoned(reasoned) => Some(&reasoned.reason),
        }
    }

    /// Returns the field that a wire message has beside the text.
    pub fn recorded_reason(&self) -> Option<Box<TaskReason>> {
        self.typed().cloned().map(Box::new)
    }

    /// Returns the reason without its details.
    pub fn reason(&self) -> StatusReason {
        self.typed().map_or(StatusReason::Other, TaskReason::kind)
    }

    /// Whether the sentence has this reason.
    pub fn is(&self, reason: StatusReason) -> bool {
        self.reason() == reason
    }

    /// Whether it says that nodes fail this filter.
    pub fn names_filter(&self, filter: PlacementFilter) -> bool {
        self.typed().is_some_and(|reason| reason.filters.contains(&i32::from(filter)))
    }

    /// Whether it says that nodes fail any filter.
    pub fn names_any_filter(&self) -> bool {
        self.typed().is_some_and(|reason| !reason.filters.is_empty())
    }

    /// Whether it says that this network has no address for the task.
    pub fn names_full_network(&self, network_id: &str) -> bool {
        self.is(StatusReason::NoAddress)
            && self.typed().is_some_and(|reason| reason.network_id == network_id)
    }

    /// Whether it says that another container has the `container_name` of the task.
    pub fn names_taken_name(&self) -> bool {
        self.typed().is_some_and(|reason| reason.is_name_taken)
    }

    /// Whether it says that a cluster volume keeps the task from a node.
    pub fn names_missing_volume(&self) -> bool {
        self.is(StatusReason::NoVolume) || self.names_filter(PlacementFilter::Volumes)
    }
}

impl StatusReason {
    /// Whether the program of the task has run, and has ended with an error.
    pub fn is_program_exit(self) -> bool {
        matches!(self, Self::ProgramExit | Self::OutOfMemory)
    }
}

impl Eq for Sentence {}

impl Default for Sentence {
    fn default() -> Self {
        Self(Content::Plain(Arc::default()))
    }
}

impl From<&str> for Sentence {
    fn from(text: &str) -> Self {
        Self::received(text, None)
    }
}

impl From<String> for Sentence {
    fn from(text: String) -> Self {
        Self::received(&text, None)
    }
}

impl Deref for Sentence {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl Display for Sentence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl fmt::Debug for Sentence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), formatter)
    }
}
