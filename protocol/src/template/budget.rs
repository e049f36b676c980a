//! Limits of the time and the memory that templates use.

use super::{EXPANDED_BYTES_MAX, error::Reason};

/// The work that templates have done, and how much they may do.
///
/// A step is a token that is parsed, or a value, a node or an iteration that is evaluated. Bytes
/// are those of the templates, of the arguments and results of functions, and of the output.
#[derive(Clone, Debug)]
pub(super) struct Budget {
    steps: usize,
    steps_max: usize,
    bytes: usize,
    bytes_max: usize,
    /// The maximum length of the result of one function or template.
    text_bytes_max: usize,
}

impl Budget {
    /// For all templates of a task.
    pub(super) const TASK: Self = Self::new(1_000_000, 64 << 20, EXPANDED_BYTES_MAX);

    /// For a host name. The leader expands it for every task in an overlay network.
    pub(super) const HOSTNAME: Self = Self::new(10_000, 1 << 20, EXPANDED_BYTES_MAX);

    /// For one object that a command prints.
    pub(super) const FORMAT: Self = Self::new(10_000_000, 256 << 20, 64 << 20);

    const fn new(steps_max: usize, bytes_max: usize, text_bytes_max: usize) -> Self {
        Self { steps: 0, steps_max, bytes: 0, bytes_max, text_bytes_max }
    }

    pub(super) fn spend(&mut self, steps: usize, bytes: usize) -> Result<(), Reason> {
        self.steps = self.steps.saturating_add(steps);
        self.bytes = self.bytes.saturating_add(bytes);
        if self.steps > self.steps_max {
            Err(Reason::TooManySteps(self.steps_max))
        } else if self.bytes > self.bytes_max {
            Err(Reason::TooManyBytes(self.bytes_max))
        } else {
            Ok(())
        }
    }

    pub(super) fn output(&self) -> Output {
        Output { text: String::new(), bytes_max: self.text_bytes_max }
    }
}

/// A text that refuses to grow beyond its limit.
pub(super) struct Output {
    text: String,
    bytes_max: usize,
}

impl Output {
    pub(super) fn push(&mut self, text: &str) -> Result<(), Reason> {
        self.repeat(text, 1)
    }

    pub(super) fn repeat(&mut self, text: &str, count: usize) -> Result<(), Reason> {
        self.check(text.len().saturating_mul(count))?;
        self.text.extend(std::iter::repeat_n(text, count));
        Ok(())
    }

    /// Checks that this many further bytes fit.
    pub(super) fn check(&self, bytes: usize) -> Result<(), Reason> {
        if bytes > self.bytes_max - self.text.len() {
            return Err(Reason::TooLong(self.bytes_max));
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> usize {
        self.text.len()
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}
