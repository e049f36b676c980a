//! Splits a template into text and the tokens of its actions.

use super::{
    error::{Error, Reason},
    literal,
    value::Value,
};

/// Delimiters of an action.
pub(super) const BEGIN: &str = "{{";
const END: &str = "}}";

const COMMENT_BEGIN: &str = "/*";
const COMMENT_END: &str = "*/";

/// The kind of a token in an action.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenKind<'a> {
    /// `.`, the current value.
    Dot,
    /// `.NAME`, without the dot.
    Field(&'a str),
    /// `$` or `$NAME`.
    Variable(&'a str),
    /// A name: a function, a keyword or a constant.
    Name(&'a str),
    /// A string, a character or a number.
    Literal(Value),
    /// `:=`.
    Declare,
    /// `=`.
    Assign,
    Comma,
    Pipe,
    Open,
    Close,
    /// The end of the action.
    End,
}

/// A part of a template: text or an action.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Segment<'a> {
    /// Text and its position.
    Text(&'a str, usize),
    Action(Vec<Token<'a>>),
}

/// A token and its position.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Token<'a> {
    pub(super) word: TokenKind<'a>,
    pub(super) start: usize,
    pub(super) end: usize,
    /// Whether no space separates it from the token before it.
    pub(super) joined: bool,
}

/// Returns the segments of a template, with text trimmed next to braces with a dash.
pub(super) fn segments(text: &str) -> Result<Vec<Segment<'_>>, Error> {
    let mut lexer = Lexer { text, at: 0 };
    let mut pieces = Vec::new();
    let mut trim = false;
    while let Some(length) = lexer.rest().find(BEGIN) {
        let begin = lexer.at + length;
        let mut plain = &text[lexer.at..begin];
        lexer.at = begin + BEGIN.len();
        if trim {
            plain = plain.trim_start_matches(is_space);
        }
        if lexer.rest().starts_with('-') && lexer.rest()[1..].starts_with(is_space) {
            lexer.at += 1;
            plain = plain.trim_end_matches(is_space);
        }
        if !plain.is_empty() {
            pieces.push(Segment::Text(plain, begin));
        }
        if lexer.skip_comment()? {
            trim = lexer.end(begin)?;
        } else {
            let tokens;
            (tokens, trim) = lexer.action(begin)?;
            pieces.push(Segment::Action(tokens));
        }
    }
    let mut plain = lexer.rest();
    if trim {
        plain = plain.trim_start_matches(is_space);
    }
    if !plain.is_empty() {
        pieces.push(Segment::Text(plain, lexer.at));
    }
    Ok(pieces)
}

struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn fail<T>(&self, at: usize, reason: Reason) -> Result<T, Error> {
        Err(Error::parsing(self.text, at, reason))
    }

    fn skip_space(&mut self) {
        self.at = self.text.len() - self.rest().trim_start_matches(is_space).len();
    }

    /// Skips a comment and returns whether one was found. A comment must be the whole action.
    fn skip_comment(&mut self) -> Result<bool, Error> {
        let rest = self.rest().trim_start_matches(is_space);
        let Some(comment) = rest.strip_prefix(COMMENT_BEGIN) else { return Ok(false) };
        match comment.find(COMMENT_END) {
            None => self.fail(self.at, Reason::UnclosedComment),
            Some(length) => {
                let left = &comment[length + COMMENT_END.len()..];
                self.at = self.text.len() - left.len();
                Ok(true)
            }
        }
    }

    /// Consumes the end of the action that began at `begin`. Returns whether it trims the text after it.
    fn end(&mut self, begin: usize) -> Result<bool, Error> {
        match self.take_end() {
            Some(trim) => Ok(trim),
            None => self.fail(begin, Reason::UnclosedComment),
        }
    }

    /// Consumes the end of an action if it is next. Returns whether it trims the text after it.
    fn take_end(&mut self) -> Option<bool> {
        let before = self.at;
        self.skip_space();
        let spaced = self.at > before;
        for (end, trim) in [(END, false), ("-}}", true)] {
            if self.rest().starts_with(end) && (spaced || !trim) {
                self.at += end.len();
                return Some(trim);
            }
        }
        self.at = before;
        None
    }

    /// Returns the tokens of an action, and whether its end trims the text after it.
    fn action(&mut self, begin: usize) -> Result<(Vec<Token<'a>>, bool), Error> {
        let mut tokens = Vec::new();
        loop {
            let before = self.at;
            if let Some(trim) = self.take_end() {
                tokens.push(Token {
                    word: TokenKind::End,
                    start: before,
                    end: before,
                    joined: false,
                });
                return Ok((tokens, trim));
            }
            self.skip_space();
            let start = self.at;
            if self.rest().is_empty() || self.rest().starts_with(BEGIN) {
                return self.fail(begin, Reason::UnclosedAction);
            }
            let word = self.word(begin)?;
            tokens.push(Token { word, start, end: self.at, joined: start == before });
        }
    }

    fn word(&mut self, begin: usize) -> Result<TokenKind<'a>, Error> {
        let start = self.at;
        let Some(first) = self.rest().chars().next() else {
            return self.fail(begin, Reason::UnclosedAction);
        };
        self.at += first.len_utf8();
        match first {
            '|' => Ok(TokenKind::Pipe),
            '(' => Ok(TokenKind::Open),
            ')' => Ok(TokenKind::Close),
            ',' => Ok(TokenKind::Comma),
            '=' => Ok(TokenKind::Assign),
            ':' if self.rest().starts_with('=') => {
                self.at += 1;
                Ok(TokenKind::Declare)
            }
            '.' if self.rest().starts_with(|next: char| next.is_ascii_digit()) => {
                self.number(start)
            }
            '.' => match self.name() {
                "" => Ok(TokenKind::Dot),
                name => Ok(TokenKind::Field(name)),
            },
            '$' => {
                self.name();
                Ok(TokenKind::Variable(&self.text[start..self.at]))
            }
            '"' | '\'' => self.quoted(start, first),
            '`' => match self.rest().split_once('`') {
                Some((text, left)) => {
                    self.at = self.text.len() - left.len();
                    Ok(TokenKind::Literal(text.replace('\r', "").as_str().into()))
                }
                None => self.fail(start, Reason::UnclosedText),
            },
            '0'..='9' | '+' | '-' => self.number(start),
            letter if is_name(letter) => {
                self.name();
                Ok(TokenKind::Name(&self.text[start..self.at]))
            }
            other => self.fail(start, Reason::Unexpected(other.to_string())),
        }
    }

    fn name(&mut self) -> &'a str {
        let rest = self.rest();
        let name = &rest[..rest.len() - rest.trim_start_matches(is_name).len()];
        self.at += name.len();
        name
    }

    fn number(&mut self, start: usize) -> Result<TokenKind<'a>, Error> {
        self.name();
        if self.rest().starts_with('.') {
            self.at += 1;
            self.name();
        }
        if self.text[..self.at].ends_with(['e', 'E']) && self.rest().starts_with(['+', '-']) {
            self.at += 1;
            self.name();
        }
        let digits = &self.text[start..self.at];
        match literal::number(digits) {
            Some(number) => Ok(TokenKind::Literal(number)),
            None => self.fail(start, Reason::Number(digits.to_owned())),
        }
    }

    fn quoted(&mut self, start: usize, quote: char) -> Result<TokenKind<'a>, Error> {
        let (value, rest) =
            literal::quoted(self.rest(), quote).or_else(|reason| self.fail(start, reason))?;
        self.at = self.text.len() - rest.len();
        Ok(TokenKind::Literal(value))
    }
}

fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n')
}

fn is_name(character: char) -> bool {
    character == '_' || character.is_alphanumeric()
}
