//! Errors in the syntax or the expansion of a template.

use std::fmt;

/// An error in a template, with its position. The texts are those of Go's templates.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Error(Box<ErrorDetail>);

#[derive(Clone, Debug, Eq, PartialEq)]
struct ErrorDetail {
    line: usize,
    /// Where the expansion failed: the column and the expression.
    place: Option<(usize, String)>,
    reason: Reason,
    /// Whether the arguments of the failed function were not all literals, or a condition led to it.
    is_computed: bool,
}

/// How much of the failed expression is shown, in characters.
const PLACE_CHARACTERS_MAX: usize = 20;

/// How much of a reason or of a template is shown, in characters. Errors end up in the status of a
/// task and in the header of a response.
pub(super) const TEXT_CHARACTERS_MAX: usize = 256;

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum Reason {
    #[error("unclosed action")]
    UnclosedAction,
    #[error("unclosed comment")]
    UnclosedComment,
    #[error("unterminated quoted string")]
    UnclosedText,
    #[error("unclosed left paren")]
    UnclosedParenthesis,
    #[error("unexpected EOF")]
    UnclosedBlock,
    #[error("unexpected {{{{{0}}}}}")]
    NoBlock(&'static str),
    #[error("unexpected {0:?} in operand")]
    Unexpected(String),
    #[error("bad number syntax: {0:?}")]
    Number(String),
    #[error("missing value for {0}")]
    Missing(&'static str),
    #[error("function {0:?} not defined")]
    UnknownFunction(String),
    #[error("undefined variable {0:?}")]
    UnknownVariable(String),
    #[error("{{{{{0}}}}} outside {{{{range}}}}")]
    NoLoop(&'static str),
    #[error("too many declarations in {0}")]
    Declarations(&'static str),
    #[error("multiple definition of template {0:?}")]
    Redefined(String),
    #[error("template {0:?} not defined")]
    UnknownTemplate(String),
    #[error("range can't iterate over type {0}")]
    NoRange(&'static str),
    #[error("too many blocks and parentheses within each other")]
    TooDeep,
    #[error("can't evaluate field {field} in type {kind}")]
    NoField { field: String, kind: &'static str },
    #[error("map has no entry for key {0:?}")]
    NoEntry(String),
    #[error("can't give argument to non-function {0}")]
    NoFunction(String),
    #[error("wrong number of args for {function}: want {want} got {got}")]
    ArgumentCount { function: &'static str, want: &'static str, got: usize },
    #[error("wrong type for value; expected {expected}; got {got}")]
    ArgumentKind { expected: &'static str, got: &'static str },
    #[error("error calling {0}: incompatible types for comparison")]
    Incomparable(&'static str),
    #[error("error calling {kind}: {kind} target {name} not found")]
    NoFile { kind: &'static str, name: String },
    #[error("error calling {kind}: {kind} target {name} is not text")]
    NoText { kind: &'static str, name: String },
    #[error("the data has a value that JSON cannot express")]
    Data,
    #[error("nil is not a command")]
    Nil,
    #[error("error calling {function}: index out of range: {index}")]
    OutOfRange { function: &'static str, index: i64 },
    #[error("error calling slice: the index is inside a character")]
    InsideCharacter,
    #[error("the result is longer than {0} bytes")]
    TooLong(usize),
    #[error("the templates take more than {0} steps together. Use fewer or shorter loops")]
    TooManySteps(usize),
    #[error("the templates process more than {0} bytes together. Insert fewer or smaller texts")]
    TooManyBytes(usize),
}

impl Error {
    /// A syntax error at a byte offset.
    pub(super) fn parsing(text: &str, at: usize, reason: Reason) -> Self {
        Self(Box::new(ErrorDetail {
            line: line(text, at),
            place: None,
            reason,
            is_computed: false,
        }))
    }

    /// An error of the expansion at a byte offset.
    pub(super) fn executing(text: &str, at: usize, shown: &str, reason: Reason) -> Self {
        let before = text.get(..at).unwrap_or_default();
        let column = at - before.rfind('\n').map_or(0, |end| end + 1);
        let place = Some((column, clip(shown, PLACE_CHARACTERS_MAX)));
        Self(Box::new(ErrorDetail { line: line(text, at), place, reason, is_computed: false }))
    }

    pub(super) fn computed(mut self, is_computed: bool) -> Self {
        self.0.is_computed = is_computed;
        self
    }

    /// Whether the template may work with other values, as `{{config .Node.Hostname}}` does.
    pub fn depends_on_values(&self) -> bool {
        self.0.is_computed
            && matches!(
                self.0.reason,
                Reason::NoEntry(_)
                    | Reason::NoFile { .. }
                    | Reason::NoText { .. }
                    | Reason::OutOfRange { .. }
            )
    }
}

/// Returns the beginning of a text, with dots if there is more.
pub(super) fn clip(text: &str, characters: usize) -> String {
    match text.char_indices().nth(characters) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn line(text: &str, at: usize) -> usize {
    1 + text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count()
}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ErrorDetail { line, place, reason, .. } = &*self.0;
        let reason = clip(&reason.to_string(), TEXT_CHARACTERS_MAX);
        match place {
            None => write!(out, "template: expansion:{line}: {reason}"),
            Some((column, shown)) => write!(
                out,
                "template: expansion:{line}:{column}: executing \"expansion\" at <{shown}>: {reason}"
            ),
        }
    }
}

impl std::error::Error for Error {}
