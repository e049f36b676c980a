//! Parses the blocks of a template.

use std::{collections::BTreeMap, mem, sync::Arc};

use super::{
    budget::Budget,
    error::{Error, Reason},
    expression::{DEPTH_MAX, Expressions, Scope},
    function::Dialect,
    lexer::{Segment, TokenKind, segments},
    syntax::{Arm, Template, TemplateNode},
    value::Value,
};

/// The maximum number of conditions in one chain of `else if`.
const ARMS_MAX: usize = 1000;

/// The reason why a list of nodes ends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum End {
    Text,
    Block,
    /// The rest of the action has not been read.
    Else,
}

pub(super) fn parse<'a>(
    text: &'a str,
    dialect: Dialect,
    budget: &mut Budget,
) -> Result<Template<'a>, Error> {
    let mut spend =
        |steps, bytes| budget.spend(steps, bytes).map_err(|reason| Error::parsing(text, 0, reason));
    spend(0, text.len())?;
    let segments = segments(text)?;
    for segment in &segments {
        spend(if let Segment::Action(tokens) = segment { tokens.len() } else { 1 }, 0)?;
    }
    let mut parser = Parser {
        segments: segments.into_iter(),
        action: Expressions::new(text, dialect),
        is_in_loop: false,
        definitions: BTreeMap::new(),
    };
    match parser.nodes(0)? {
        (nodes, End::Text) => {
            Ok(Template { text, dialect, nodes, definitions: parser.definitions })
        }
        (_, End::Block) => parser.action.fail(Reason::NoBlock("end")),
        (_, End::Else) => parser.action.fail(Reason::NoBlock("else")),
    }
}

struct Parser<'a> {
    segments: std::vec::IntoIter<Segment<'a>>,
    action: Expressions<'a>,
    is_in_loop: bool,
    definitions: BTreeMap<Arc<str>, Vec<TemplateNode<'a>>>,
}

impl<'a> Parser<'a> {
    /// Parses nodes up to the end of a block. The variables that they declare end there too.
    fn nodes(&mut self, depth: usize) -> Result<(Vec<TemplateNode<'a>>, End), Error> {
        if depth > DEPTH_MAX {
            return self.action.fail(Reason::TooDeep);
        }
        let outer = self.action.scope.mark();
        let mut nodes = Vec::new();
        let end = loop {
            match self.segments.next() {
                None => break End::Text,
                Some(Segment::Text(text, at)) => nodes.push(TemplateNode::Text { text, at }),
                Some(Segment::Action(tokens)) => {
                    self.action.begin(tokens);
                    if self.action.keyword("end") {
                        self.action.finish()?;
                        break End::Block;
                    } else if self.action.keyword("else") {
                        break End::Else;
                    }
                    nodes.extend(self.node(depth)?);
                }
            }
        };
        self.action.scope.leave(outer);
        Ok((nodes, end))
    }

    /// Parses an action with its blocks. A definition yields no node.
    fn node(&mut self, depth: usize) -> Result<Option<TemplateNode<'a>>, Error> {
        let node = if let Some(keyword) = self.keyword(["if", "with"]) {
            self.branch(keyword, depth + 1)?
        } else if self.action.keyword("range") {
            self.range(depth + 1)?
        } else if let Some(keyword) = self.keyword(["break", "continue"]) {
            self.action.finish()?;
            if !self.is_in_loop {
                return self.action.fail(Reason::NoLoop(keyword));
            }
            if keyword == "break" { TemplateNode::Break } else { TemplateNode::Continue }
        } else if self.action.keyword("define") {
            let name = self.name()?;
            self.action.finish()?;
            self.define(name, depth + 1)?;
            return Ok(None);
        } else if let Some(keyword) = self.keyword(["template", "block"]) {
            self.call(keyword, depth)?
        } else {
            TemplateNode::Action(self.action.whole_pipeline(depth, "command")?)
        };
        Ok(Some(node))
    }

    fn keyword(&mut self, keywords: [&'static str; 2]) -> Option<&'static str> {
        keywords.into_iter().find(|keyword| self.action.keyword(keyword))
    }

    /// Parses `if` or `with` from its condition on.
    fn branch(&mut self, first: &'static str, depth: usize) -> Result<TemplateNode<'a>, Error> {
        let outer = self.action.scope.mark();
        let (mut arms, mut keyword) = (Vec::new(), first);
        let otherwise = loop {
            if arms.len() == ARMS_MAX {
                return self.action.fail(Reason::TooDeep);
            }
            let condition = self.action.whole_pipeline(depth, keyword)?;
            let (body, end) = self.nodes(depth)?;
            arms.push(Arm { sets_dot: keyword == "with", condition, body });
            match self.keyword(["if", "with"]) {
                Some(next) => keyword = next,
                None => break self.otherwise(end, depth)?,
            }
        };
        self.action.scope.leave(outer);
        Ok(TemplateNode::Branch { arms, otherwise })
    }

    fn range(&mut self, depth: usize) -> Result<TemplateNode<'a>, Error> {
        let outer = self.action.scope.mark();
        let over = self.action.whole_pipeline(depth, "range")?;
        let was_in_loop = mem::replace(&mut self.is_in_loop, true);
        let (body, end) = self.nodes(depth)?;
        self.is_in_loop = was_in_loop;
        let otherwise = self.otherwise(end, depth)?;
        self.action.scope.leave(outer);
        Ok(TemplateNode::Range { over, body, otherwise })
    }

    /// Parses the block after `else`, if the one before it ended with that.
    fn otherwise(&mut self, end: End, depth: usize) -> Result<Vec<TemplateNode<'a>>, Error> {
        match end {
            End::Block => Ok(Vec::new()),
            End::Text => self.action.fail(Reason::UnclosedBlock),
            End::Else => {
                self.action.finish()?;
                self.last_block(depth)
            }
        }
    }

    fn last_block(&mut self, depth: usize) -> Result<Vec<TemplateNode<'a>>, Error> {
        match self.nodes(depth)? {
            (nodes, End::Block) => Ok(nodes),
            (_, End::Text) => self.action.fail(Reason::UnclosedBlock),
            (_, End::Else) => self.action.fail(Reason::NoBlock("else")),
        }
    }

    fn call(&mut self, keyword: &'static str, depth: usize) -> Result<TemplateNode<'a>, Error> {
        let name = self.name()?;
        let at = self.action.position();
        let has_argument = keyword == "block" || *self.action.peek() != TokenKind::End;
        let argument = has_argument.then(|| self.action.whole_pipeline(depth, keyword));
        let argument = argument.transpose()?;
        if keyword == "block" {
            self.define(name.clone(), depth + 1)?;
        }
        Ok(TemplateNode::Call { name, argument, at })
    }

    /// Parses the body of a named template, which sees neither variables nor loops around it.
    fn define(&mut self, name: Arc<str>, depth: usize) -> Result<(), Error> {
        let outer = mem::replace(&mut self.action.scope, Scope::new());
        let was_in_loop = mem::take(&mut self.is_in_loop);
        let body = self.last_block(depth)?;
        (self.action.scope, self.is_in_loop) = (outer, was_in_loop);
        match self.definitions.insert(name.clone(), body) {
            Some(_) => self.action.fail(Reason::Redefined(name.to_string())),
            None => Ok(()),
        }
    }

    fn name(&mut self) -> Result<Arc<str>, Error> {
        let TokenKind::Literal(Value::Text(name)) = self.action.next() else {
            return self.action.fail(Reason::Missing("the name of the template"));
        };
        Ok(name)
    }
}
