//! Evaluates a parsed template.

use std::{collections::BTreeMap, mem, ops::Range};

use super::{
    PayloadValues,
    budget::{Budget, Output},
    error::{Error, Reason},
    function::{Body, Call, Dialect, Function},
    printf,
    syntax::{Arm, Command, Operand, OperandKind, Pipeline, Template, TemplateNode, Variable},
    value::Value,
};

/// The maximum depth of blocks and calls of templates together. Each level uses stack space.
const CALL_DEPTH_MAX: usize = 100;

/// Returns the expansion of a template, with `root` as the value of `.`.
pub(super) fn evaluate(
    template: &Template<'_>,
    root: &Value,
    payloads: &PayloadValues,
    budget: &mut Budget,
) -> Result<String, Error> {
    let (out, variables) = (budget.output(), [(Variable::ROOT, root.clone())].into());
    let mut evaluation = Evaluation { template, payloads, budget, out, variables, depth: 0 };
    evaluation.block(&template.nodes, root)?;
    Ok(evaluation.out.into_text())
}

struct Evaluation<'a> {
    template: &'a Template<'a>,
    payloads: &'a PayloadValues,
    budget: &'a mut Budget,
    out: Output,
    variables: BTreeMap<Variable, Value>,
    depth: usize,
}

/// How a block ended.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Flow {
    Completed,
    Break,
    Continue,
}

impl Evaluation<'_> {
    fn error(&self, at: usize, reason: Reason) -> Error {
        Error::parsing(self.template.text, at, reason)
    }

    fn error_in(&self, at: usize, span: &Range<usize>, reason: Reason) -> Error {
        let text = self.template.text;
        Error::executing(text, at, text.get(span.clone()).unwrap_or_default(), reason)
    }

    fn step(&mut self, at: usize, bytes: usize) -> Result<(), Error> {
        self.budget.spend(1, bytes).map_err(|reason| self.error(at, reason))
    }

    fn block(&mut self, nodes: &[TemplateNode<'_>], dot: &Value) -> Result<Flow, Error> {
        self.depth += 1;
        let mut flow = Flow::Completed;
        for node in nodes {
            flow = self.node(node, dot)?;
            if flow != Flow::Completed {
                break;
            }
        }
        self.depth -= 1;
        Ok(flow)
    }

    fn node(&mut self, node: &TemplateNode<'_>, dot: &Value) -> Result<Flow, Error> {
        match node {
            TemplateNode::Text { text, at } => {
                self.step(*at, text.len())?;
                self.out.push(text).map_err(|reason| self.error(*at, reason))?;
            }
            TemplateNode::Action(pipeline) => self.action(pipeline, dot)?,
            TemplateNode::Branch { arms, otherwise } => return self.branch(arms, otherwise, dot),
            TemplateNode::Range { over, body, otherwise } => {
                if self.range(over, body, dot)? {
                    return self.block(otherwise, dot);
                }
            }
            TemplateNode::Break => return Ok(Flow::Break),
            TemplateNode::Continue => return Ok(Flow::Continue),
            TemplateNode::Call { name, argument, at } => {
                let argument = argument.as_ref().map(|argument| self.pipeline(argument, dot));
                self.named_template(name, &argument.unwrap_or(Ok(Value::Nil))?, *at)?;
            }
        }
        Ok(Flow::Completed)
    }

    fn action(&mut self, pipeline: &Pipeline<'_>, dot: &Value) -> Result<(), Error> {
        let value = self.pipeline(pipeline, dot)?;
        if !pipeline.variables.is_empty() {
            return Ok(());
        }
        let (at, before) = (pipeline.span.start, self.out.bytes());
        value.check_present().map_err(|reason| self.error_in(at, &pipeline.span, reason))?;
        printf::show(&value, &mut self.out).map_err(|reason| self.error(at, reason))?;
        self.budget.spend(value.steps(), 0).map_err(|reason| self.error(at, reason))?;
        self.step(at, self.out.bytes() - before)
    }

    fn branch(
        &mut self,
        arms: &[Arm<'_>],
        otherwise: &[TemplateNode<'_>],
        dot: &Value,
    ) -> Result<Flow, Error> {
        let conditional = |error: Error| error.computed(true);
        for arm in arms {
            let value = self.pipeline(&arm.condition, dot)?;
            if value.is_true() {
                return self
                    .block(&arm.body, if arm.sets_dot { &value } else { dot })
                    .map_err(conditional);
            }
        }
        self.block(otherwise, dot).map_err(conditional)
    }

    /// Runs a loop. Returns whether it had no elements.
    fn range(
        &mut self,
        over: &Pipeline<'_>,
        body: &[TemplateNode<'_>],
        dot: &Value,
    ) -> Result<bool, Error> {
        let (value, at) = (self.pipeline(over, dot)?, over.span.start);
        let elements = value.elements().map_err(|reason| self.error_in(at, &over.span, reason))?;
        let mut is_empty = true;
        for (key, element) in elements {
            is_empty = false;
            self.step(at, 0)?;
            let assigned = over.variables.iter().rev().copied().zip([element.clone(), key]);
            self.variables.extend(assigned);
            if self.block(body, &element)? == Flow::Break {
                break;
            }
        }
        Ok(is_empty)
    }

    fn named_template(&mut self, name: &str, dot: &Value, at: usize) -> Result<(), Error> {
        self.step(at, name.len())?;
        if self.depth >= CALL_DEPTH_MAX {
            return Err(self.error(at, Reason::TooDeep));
        }
        let Some(body) = self.template.definitions.get(name) else {
            return Err(self.error(at, Reason::UnknownTemplate(name.to_owned())));
        };
        let outer = mem::replace(&mut self.variables, [(Variable::ROOT, dot.clone())].into());
        self.block(body, dot)?;
        self.variables = outer;
        Ok(())
    }

    fn pipeline(&mut self, pipeline: &Pipeline<'_>, dot: &Value) -> Result<Value, Error> {
        let mut passed = None;
        for command in &pipeline.commands {
            passed = Some(self.command(command, passed, dot)?);
        }
        let value = passed.unwrap_or(Value::Nil);
        self.variables.extend(pipeline.variables.iter().map(|variable| (*variable, value.clone())));
        Ok(value)
    }

    fn command(
        &mut self,
        command: &Command<'_>,
        passed: Option<Value>,
        dot: &Value,
    ) -> Result<Value, Error> {
        let Command { first, arguments, span } = command;
        if let OperandKind::Function(function) = first.kind
            && first.fields.is_empty()
        {
            return self.call(function, arguments, passed, span, dot);
        }
        if passed.is_some() || !arguments.is_empty() {
            let shown = self.template.text.get(first.span.clone()).unwrap_or_default();
            return Err(self.error_in(span.start, span, Reason::NoFunction(shown.to_owned())));
        }
        if matches!(first.kind, OperandKind::Literal(Value::Nil)) {
            return Err(self.error_in(span.start, span, Reason::Nil));
        }
        self.operand(first, dot)
    }

    fn call(
        &mut self,
        function: &Function,
        arguments: &[Operand<'_>],
        passed: Option<Value>,
        span: &Range<usize>,
        dot: &Value,
    ) -> Result<Value, Error> {
        let is_literal = |argument: &Operand<'_>| matches!(argument.kind, OperandKind::Literal(_));
        let is_computed = passed.is_some() || !arguments.iter().all(is_literal);
        let mut values = Vec::new();
        for argument in arguments {
            let value = self.operand(argument, dot)?;
            if matches!(function.body, Body::FirstThatIs(truth) if truth == value.is_true()) {
                return Ok(value);
            }
            values.push(value);
        }
        values.extend(passed);
        self.apply(function, &values)
            .map_err(|reason| self.error_in(span.start, span, reason).computed(is_computed))
    }

    fn apply(&mut self, function: &Function, arguments: &[Value]) -> Result<Value, Reason> {
        for argument in arguments {
            self.budget.spend(0, argument.bytes())?;
        }
        let call =
            Call { name: function.name, arguments, payloads: self.payloads, budget: self.budget };
        let result = function.apply(call)?;
        self.budget.spend(1, result.bytes())?;
        Ok(result)
    }

    fn operand(&mut self, operand: &Operand<'_>, dot: &Value) -> Result<Value, Error> {
        let Operand { kind, fields, at, span } = operand;
        self.step(*at, 0)?;
        let mut value = match kind {
            OperandKind::Dot => dot.clone(),
            // `and` and `or` can skip a declaration.
            OperandKind::Variable(name) => self.variables.get(name).cloned().unwrap_or(Value::Nil),
            OperandKind::Literal(value) => value.clone(),
            OperandKind::Function(function) => self.call(function, &[], None, span, dot)?,
            OperandKind::Pipeline(pipeline) => self.pipeline(pipeline, dot)?,
        };
        for field in fields {
            self.step(*at, field.len())?;
            value = value.field(field).map_err(|reason| self.error_in(*at, span, reason))?;
            if self.template.dialect != Dialect::Command {
                value.check_present().map_err(|reason| self.error_in(*at, span, reason))?;
            }
        }
        Ok(value)
    }
}
