//! Parses the pipelines in actions, and resolves their variables.

use std::collections::{BTreeMap, VecDeque};

use super::{
    error::{Error, Reason},
    function::Dialect,
    lexer::{Token, TokenKind},
    syntax::{Command, Operand, OperandKind, Pipeline, Variable},
    value::Value,
};

/// The maximum depth of nested blocks and parentheses. Each level uses stack space.
pub(super) const DEPTH_MAX: usize = 32;

/// The name of a variable and its position.
type VariableName<'a> = (&'a str, usize);

/// The variables that can be named at the current position.
pub(super) struct Scope<'a> {
    visible: BTreeMap<&'a str, Variable>,
    /// The declared names in order, each with the variable that it hides.
    declared: Vec<(&'a str, Option<Variable>)>,
}

impl<'a> Scope<'a> {
    pub(super) fn new() -> Self {
        Self { visible: [("$", Variable::ROOT)].into(), declared: Vec::new() }
    }

    pub(super) fn mark(&self) -> usize {
        self.declared.len()
    }

    /// Ends the declarations that were made after [`Self::mark`] returned `mark`.
    pub(super) fn leave(&mut self, mark: usize) {
        for (name, hidden) in self.declared.drain(mark..).rev() {
            match hidden {
                Some(hidden) => self.visible.insert(name, hidden),
                None => self.visible.remove(name),
            };
        }
    }

    fn declare(&mut self, name: &'a str, at: usize) -> Variable {
        self.declared.push((name, self.visible.insert(name, Variable(at))));
        Variable(at)
    }
}

/// Reads the tokens of one action after the other.
pub(super) struct Expressions<'a> {
    text: &'a str,
    dialect: Dialect,
    pub(super) scope: Scope<'a>,
    /// The remaining tokens of the action. The last one is [`TokenKind::End`].
    tokens: VecDeque<Token<'a>>,
    /// The position of the last token that was read.
    start: usize,
    end: usize,
}

impl<'a> Expressions<'a> {
    pub(super) fn new(text: &'a str, dialect: Dialect) -> Self {
        Self { text, dialect, scope: Scope::new(), tokens: VecDeque::new(), start: 0, end: 0 }
    }

    pub(super) fn begin(&mut self, tokens: Vec<Token<'a>>) {
        self.start = tokens.first().map_or(0, |token| token.start);
        self.tokens = tokens.into();
    }

    pub(super) fn position(&self) -> usize {
        self.start
    }

    pub(super) fn peek(&self) -> &TokenKind<'a> {
        self.tokens.front().map_or(&TokenKind::End, |token| &token.word)
    }

    pub(super) fn next(&mut self) -> TokenKind<'a> {
        let Some(token) = self.tokens.pop_front() else { return TokenKind::End };
        (self.start, self.end) = (token.start, token.end);
        token.word
    }

    fn take(&mut self, word: &TokenKind<'_>) -> bool {
        let is_next = self.peek() == word;
        if is_next {
            self.next();
        }
        is_next
    }

    /// Consumes a keyword if it is next.
    pub(super) fn keyword(&mut self, keyword: &str) -> bool {
        self.take(&TokenKind::Name(keyword))
    }

    pub(super) fn fail<T>(&self, reason: Reason) -> Result<T, Error> {
        Err(Error::parsing(self.text, self.start, reason))
    }

    /// Checks that the action has no further tokens.
    pub(super) fn finish(&mut self) -> Result<(), Error> {
        if self.next() == TokenKind::End { Ok(()) } else { self.unexpected() }
    }

    fn unexpected<T>(&self) -> Result<T, Error> {
        let shown = self.text.get(self.start..self.end).unwrap_or_default();
        self.fail(Reason::Unexpected(shown.to_owned()))
    }

    /// Parses the rest of the action. `place` names what the pipeline belongs to.
    pub(super) fn whole_pipeline(
        &mut self,
        depth: usize,
        place: &'static str,
    ) -> Result<Pipeline<'a>, Error> {
        let pipeline = self.pipeline(depth, place)?;
        self.finish()?;
        Ok(pipeline)
    }

    fn pipeline(&mut self, depth: usize, place: &'static str) -> Result<Pipeline<'a>, Error> {
        let (names, is_declaration) = self.targets(place)?;
        let first = self.command(depth, place)?;
        let start = first.span.start;
        let mut commands = vec![first];
        while self.take(&TokenKind::Pipe) {
            commands.push(self.command(depth, "command")?);
        }
        // The commands still see the variables that a declaration hides.
        let variables = names.into_iter().map(|(name, at)| {
            if is_declaration { Ok(self.scope.declare(name, at)) } else { self.variable(name) }
        });
        let variables = variables.collect::<Result<_, _>>()?;
        Ok(Pipeline { variables, commands, span: start..self.end })
    }

    /// Consumes the variables before `:=` or `=`. Returns their names and positions, and whether
    /// they are declared.
    fn targets(&mut self, place: &'static str) -> Result<(Vec<VariableName<'a>>, bool), Error> {
        let mut names = Vec::new();
        while let TokenKind::Variable(name) = *self.peek()
            && let Some(TokenKind::Declare | TokenKind::Assign | TokenKind::Comma) =
                self.tokens.get(1).map(|token| &token.word)
        {
            self.next();
            names.push((name, self.start));
            let separator = self.next();
            if separator != TokenKind::Comma {
                return Ok((names, separator == TokenKind::Declare));
            }
            if place != "range" || names.len() > 1 {
                return self.fail(Reason::Declarations(place));
            }
        }
        if names.is_empty() { Ok((names, false)) } else { self.unexpected() }
    }

    fn variable(&self, name: &str) -> Result<Variable, Error> {
        match self.scope.visible.get(name) {
            Some(variable) => Ok(*variable),
            None => self.fail(Reason::UnknownVariable(name.to_owned())),
        }
    }

    fn is_command_end(&self) -> bool {
        matches!(self.peek(), TokenKind::End | TokenKind::Close | TokenKind::Pipe)
    }

    fn command(&mut self, depth: usize, place: &'static str) -> Result<Command<'a>, Error> {
        if self.is_command_end() {
            return self.fail(Reason::Missing(place));
        }
        let first = self.operand(depth)?;
        let mut arguments = Vec::new();
        while !self.is_command_end() {
            arguments.push(self.operand(depth)?);
        }
        Ok(Command { span: first.span.start..self.end, first, arguments })
    }

    fn operand(&mut self, depth: usize) -> Result<Operand<'a>, Error> {
        let mut fields = Vec::new();
        let word = self.next();
        let start = self.start;
        let kind = match word {
            TokenKind::Dot => OperandKind::Dot,
            TokenKind::Field(name) => {
                fields.push(name);
                OperandKind::Dot
            }
            TokenKind::Variable(name) => OperandKind::Variable(self.variable(name)?),
            TokenKind::Literal(value) => OperandKind::Literal(value),
            TokenKind::Name("true") => OperandKind::Literal(Value::Truth(true)),
            TokenKind::Name("false") => OperandKind::Literal(Value::Truth(false)),
            TokenKind::Name("nil") => OperandKind::Literal(Value::Nil),
            TokenKind::Name(name) => match self.dialect.function(name) {
                Some(function) => OperandKind::Function(function),
                None => return self.fail(Reason::UnknownFunction(name.to_owned())),
            },
            TokenKind::Open => {
                if depth >= DEPTH_MAX {
                    return self.fail(Reason::TooDeep);
                }
                let inner = self.pipeline(depth + 1, "parenthesized pipeline")?;
                if self.next() != TokenKind::Close {
                    return self.fail(Reason::UnclosedParenthesis);
                }
                OperandKind::Pipeline(Box::new(inner))
            }
            TokenKind::Declare
            | TokenKind::Assign
            | TokenKind::Comma
            | TokenKind::Pipe
            | TokenKind::Close
            | TokenKind::End => return self.unexpected(),
        };
        // Errors in a chain of fields report the position of the second field.
        let mut at = start;
        while let Some(&Token { word: TokenKind::Field(field), joined: true, .. }) =
            self.tokens.front()
        {
            self.next();
            if fields.len() <= 1 && at == start {
                at = self.start;
            }
            fields.push(field);
        }
        Ok(Operand { kind, fields, at, span: start..self.end })
    }
}
