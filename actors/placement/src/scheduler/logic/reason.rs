//! The reason that pending tasks show, and when it is written again.

use protocol::reason::{Sentence, StatusReason};

use super::filter::{Filter, sentence};

/// Why no node can run the tasks of one class.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reason {
    /// Empty before the nodes are evaluated.
    pub(crate) text: Sentence,
    main: Option<Filter>,
}

impl Reason {
    /// Creates the reason from the number of nodes that fail each filter, the most frequent first.
    pub(crate) fn new(counts: &[(Filter, usize)], image: &str) -> Self {
        let text = sentence(StatusReason::Unplaced, counts, image);
        // Nodes that accept no new tasks are the main cause only if no node fails another filter.
        let others = counts.iter().find(|(filter, _)| *filter != Filter::Ready);
        let main = others.or(counts.first()).map(|(filter, _)| *filter);
        Self { text, main }
    }

    /// Whether both are the same for users: they have the same main cause.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.main == other.main && self.text.is_empty() == other.text.is_empty()
    }

    /// Whether the error of a task names the main cause: the filter that most nodes fail.
    ///
    /// The numbers change whenever a node joins, leaves or is drained. Writing all pending tasks
    /// each time would delay other writes, and `service explain` returns the current numbers.
    pub(crate) fn is_known_from(&self, error: &Sentence) -> bool {
        let names_main_cause = match self.main {
            Some(filter) => error.names_filter(filter),
            None => !error.names_any_filter(),
        };
        !self.text.is_empty() && error.is(StatusReason::Unplaced) && names_main_cause
    }
}
