//! The parts of a parsed template.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{
    function::{Dialect, Function},
    value::Value,
};

#[derive(Debug)]
pub(super) struct Template<'a> {
    pub(super) text: &'a str,
    pub(super) dialect: Dialect,
    pub(super) nodes: Vec<TemplateNode<'a>>,
    /// The bodies of `define` and `block`, by name.
    pub(super) definitions: BTreeMap<Arc<str>, Vec<TemplateNode<'a>>>,
}

/// A part of a template. `at` is the position that errors report.
#[derive(Debug)]
pub(super) enum TemplateNode<'a> {
    Text {
        text: &'a str,
        at: usize,
    },
    Action(Pipeline<'a>),
    /// `if` or `with`, and each `else if` or `else with` after it.
    Branch {
        arms: Vec<Arm<'a>>,
        otherwise: Vec<Self>,
    },
    Range {
        over: Pipeline<'a>,
        body: Vec<Self>,
        otherwise: Vec<Self>,
    },
    Break,
    Continue,
    /// `template` or `block`.
    Call {
        name: Arc<str>,
        argument: Option<Pipeline<'a>>,
        at: usize,
    },
}

#[derive(Debug)]
pub(super) struct Arm<'a> {
    /// Whether the condition becomes the value of `.` in the body, as in `with`.
    pub(super) sets_dot: bool,
    pub(super) condition: Pipeline<'a>,
    pub(super) body: Vec<TemplateNode<'a>>,
}

/// A variable, identified by the position of its declaration.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Variable(pub(super) usize);

impl Variable {
    /// `$`, the argument of the template.
    pub(super) const ROOT: Self = Self(0);
}

/// Commands. Each one gets the result of the previous one as its last argument.
#[derive(Debug)]
pub(super) struct Pipeline<'a> {
    /// The variables that get the result. `range` can have two, for the key and the element.
    pub(super) variables: Vec<Variable>,
    pub(super) commands: Vec<Command<'a>>,
    pub(super) span: Range<usize>,
}

/// A value, or a function with its arguments.
#[derive(Debug)]
pub(super) struct Command<'a> {
    pub(super) first: Operand<'a>,
    pub(super) arguments: Vec<Operand<'a>>,
    pub(super) span: Range<usize>,
}

/// One value.
#[derive(Debug)]
pub(super) struct Operand<'a> {
    pub(super) kind: OperandKind<'a>,
    /// Names of fields that are read from the value, in order.
    pub(super) fields: Vec<&'a str>,
    /// The position that errors report.
    pub(super) at: usize,
    pub(super) span: Range<usize>,
}

#[derive(Debug)]
pub(super) enum OperandKind<'a> {
    Dot,
    Variable(Variable),
    Literal(Value),
    Function(&'static Function),
    Pipeline(Box<Pipeline<'a>>),
}
