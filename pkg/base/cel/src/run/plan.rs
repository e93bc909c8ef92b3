//! Converts a checked tree to steps: resolves names, finds functions, and evaluates constants.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::node::{LiteralItem, PlanNode, PlannedComprehension};
use super::{CostBudget, CostMeter};
use crate::ast::{Comprehension, Expr, ExprKind, ListElement, Literal, operator};
use crate::check::TypeInfoTable;
use crate::environment::{Environment, VARIABLES};
use crate::failure::EvalError;
use crate::functions::Overload;
use crate::library;
use crate::macros;
use crate::pattern::{Pattern, fault};
use crate::types::Type;
use crate::value::{List, Map, MapKey, Text, Value, ValueReader};

/// Conversions whose result is constant if their argument is.
const CONVERSIONS: &[&str] =
    &["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

pub struct PlannedExpr {
    pub root: PlanNode,
    pub variables: Vec<(String, ValueReader)>,
}

pub fn plan(expr: &Expr, notes: &TypeInfoTable, environment: &Environment) -> Result<PlannedExpr, EvalError> {
    let mut planner = Planner { notes, environment, variables: Vec::new(), locals: Vec::new() };
    let root = planner.node(expr)?;
    Ok(PlannedExpr { root, variables: planner.variables })
}

struct Planner<'e> {
    notes: &'e TypeInfoTable,
    environment: &'e Environment,
    variables: Vec<(String, ValueReader)>,
    /// Names of loop variables, innermost last. The index in this list is also the index at evaluation.
    locals: Vec<&'e str>,
}

type Step = Result<PlanNode, EvalError>;

impl<'e> Planner<'e> {
    fn node(&mut self, expr: &'e Expr) -> Step {
        Ok(match &expr.kind {
            ExprKind::Literal(literal) => PlanNode::Constant(constant(literal)),
            ExprKind::Ident(name) => self.named(name),
            ExprKind::Select { operand, field, test } => return self.select(expr, operand, field, *test),
            ExprKind::Call { target, function, args } => return self.call(expr, target.as_deref(), function, args),
            ExprKind::List(elements) => self.list(elements)?,
            ExprKind::Map(entries) => {
                let entry = |entry: &'e crate::ast::MapEntry| {
                    Ok((self.node(&entry.key)?, self.item(entry.optional, &entry.value)?))
                };
                let entries: Vec<(PlanNode, LiteralItem)> = entries.iter().map(entry).collect::<Result<_, _>>()?;
                constant_map(&entries).unwrap_or(PlanNode::Map(entries))
            }
            ExprKind::Object { name, fields } => {
                let name = name.strip_prefix('.').unwrap_or(name);
                let field = |field: &'e crate::ast::FieldInitializer| {
                    Ok((field.name.as_str().into(), self.item(field.optional, &field.value)?))
                };
                PlanNode::Object { name: name.into(), fields: fields.iter().map(field).collect::<Result<_, _>>()? }
            }
            ExprKind::Comprehension(inner) => self.comprehension(inner)?,
            ExprKind::Error => return Err(EvalError::error("expression was not read")),
        })
    }

    /// A variable of a loop or of the environment, or a type.
    fn named(&mut self, name: &str) -> PlanNode {
        let name = name.strip_prefix('.').unwrap_or(name);
        if let Some(slot) = self.locals.iter().rposition(|local| *local == name) {
            return PlanNode::Local { slot, price: 1 };
        }
        match self.environment.reader(name) {
            Some(reader) => {
                let known = self.variables.iter().position(|(known, _)| known == name);
                let index = known.unwrap_or_else(|| {
                    self.variables.push((name.to_owned(), reader));
                    self.variables.len() - 1
                });
                PlanNode::Variable { index, price: 1 }
            }
            None => {
                let of = self.environment.identifier(name);
                let name = match &of {
                    Some(Type::Type(Some(of))) => of.runtime_name(),
                    _ => name.to_owned(),
                };
                PlanNode::Constant(Value::Type(Text::Shared(name.into())))
            }
        }
    }

    fn select(&mut self, expr: &'e Expr, operand: &'e Expr, field: &str, test: bool) -> Step {
        if let Some(name) = self.notes.name(expr) {
            return Ok(self.named(name));
        }
        if matches!(&operand.kind, ExprKind::Ident(name) if name == "variables")
            && self.environment.identifier("variables") == Some(Type::object(VARIABLES))
        {
            return Ok(PlanNode::Lazy { name: field.to_owned(), test });
        }
        let operand = self.node(operand)?;
        let key = Value::String(Text::Shared(field.into()));
        if test {
            return Ok(PlanNode::Has { operand: Box::new(operand), key });
        }
        let price = step_price(&operand);
        Ok(PlanNode::Select { operand: Box::new(operand), key, price })
    }

    fn call(&mut self, expr: &'e Expr, target: Option<&'e Expr>, name: &'e str, args: &'e [Expr]) -> Step {
        let overload = self.notes.first_overload(expr);
        let target = target.filter(|_| overload.is_none_or(|overload| overload.member));
        let name = match overload {
            // The sum of an empty list is a zero of this type.
            Some(Overload { function: "sum", result: Type::Double, .. }) => "sum(double)",
            Some(Overload { function: "sum", result: Type::Uint, .. }) => "sum(uint)",
            Some(Overload { function: "sum", result: Type::Duration, .. }) => "sum(duration)",
            Some(overload) => overload.function,
            None => name,
        };
        let mut nodes = target.into_iter().chain(args).map(|arg| self.node(arg)).collect::<Result<Vec<_>, _>>()?;
        let pair = |nodes: Vec<PlanNode>| <[PlanNode; 2]>::try_from(nodes).map(Box::new).map_err(|_| EvalError::Misfit);
        Ok(match name {
            operator::AND => PlanNode::And(pair(nodes)?),
            operator::OR => PlanNode::Or(pair(nodes)?),
            operator::CONDITIONAL => {
                nodes.iter_mut().skip(1).for_each(free_name);
                PlanNode::Conditional(nodes.try_into().map(Box::new).map_err(|_| EvalError::Misfit)?)
            }
            operator::NOT_STRICTLY_FALSE => PlanNode::NotFalse(Box::new(nodes.pop().ok_or(EvalError::Misfit)?)),
            operator::INDEX => {
                let [operand, mut key] = *pair(nodes)?;
                free_name(&mut key);
                let price = step_price(&operand);
                PlanNode::Index { operand: Box::new(operand), key: Box::new(key), price }
            }
            operator::OPTIONAL_INDEX | operator::OPTIONAL_SELECT => {
                let [operand, key] = *pair(nodes)?;
                PlanNode::Optional { operand: Box::new(operand), key: Box::new(key) }
            }
            _ => return function_call(name, nodes),
        })
    }

    fn item(&mut self, optional: bool, value: &'e Expr) -> Result<LiteralItem, EvalError> {
        Ok(LiteralItem { optional, value: self.node(value)? })
    }

    /// A list. One that only contains constants is built once and costs nothing.
    fn list(&mut self, elements: &'e [ListElement]) -> Step {
        let items: Vec<LiteralItem> =
            elements.iter().map(|e| self.item(e.optional, &e.value)).collect::<Result<_, _>>()?;
        let constants = items.iter().map(|item| match &item.value {
            PlanNode::Constant(value) if !item.optional => Some(value.clone()),
            _ => None,
        });
        Ok(match constants.collect::<Option<Vec<_>>>() {
            Some(values) => PlanNode::Constant(Value::List(List::made(values))),
            None => PlanNode::List(items),
        })
    }

    fn comprehension(&mut self, inner: &'e Comprehension) -> Step {
        let range = self.node(&inner.range)?;
        let init = self.node(&inner.init)?;
        let slot = self.locals.len();
        self.locals.push(&inner.accumulator);
        self.locals.extend(inner.variables.iter().map(String::as_str));
        let condition = self.node(&inner.condition)?;
        let step = self.step(&inner.step, slot)?;
        self.locals.truncate(slot + 1);
        let result = self.node(&inner.result)?;
        self.locals.truncate(slot);
        let two = inner.variables.len() == 2;
        let repeated = inner.accumulator == macros::REPEATED;
        Ok(PlanNode::Loop(Box::new(PlannedComprehension { two, range, init, condition, step, result, repeated })))
    }

    /// The step of a loop. Additions to the accumulator happen in place.
    fn step(&mut self, expr: &'e Expr, slot: usize) -> Step {
        let ExprKind::Call { target: None, function, args } = &expr.kind else { return self.node(expr) };
        let is_accumulator = |expr: &Expr| matches!(&expr.kind, ExprKind::Ident(name) if name == macros::ACCUMULATOR);
        match (function.as_str(), &args[..]) {
            (operator::CONDITIONAL, [filter, step, otherwise]) if is_accumulator(otherwise) => {
                let mut otherwise = self.node(otherwise)?;
                free_name(&mut otherwise);
                Ok(PlanNode::Conditional(Box::new([self.node(filter)?, self.step(step, slot)?, otherwise])))
            }
            (operator::ADD, [first, Expr { kind: ExprKind::List(items), .. }]) if is_accumulator(first) => {
                match &items[..] {
                    [ListElement { optional: false, value }] => {
                        Ok(PlanNode::Append { slot, item: Box::new(self.node(value)?) })
                    }
                    _ => self.node(expr),
                }
            }
            ("cel.@mapInsert", [first, rest @ .., value]) if is_accumulator(first) => {
                let key = rest.first().map(|key| self.node(key)).transpose()?;
                Ok(PlanNode::Insert { slot, key: key.map(Box::new), value: Box::new(self.node(value)?) })
            }
            _ => self.node(expr),
        }
    }
}

/// A map of constants, which is built once and costs nothing.
fn constant_map(entries: &[(PlanNode, LiteralItem)]) -> Option<PlanNode> {
    let mut made = BTreeMap::new();
    for entry in entries {
        let (PlanNode::Constant(key), LiteralItem { optional: false, value: PlanNode::Constant(value) }) = entry else {
            return None;
        };
        made.insert(MapKey::of(key)?, value.clone());
    }
    Some(PlanNode::Constant(Value::Map(Map::made(made))))
}

fn function_call(name: &str, mut args: Vec<PlanNode>) -> Step {
    let function = library::find(name).ok_or_else(|| EvalError::error(format!("unknown function: {name}")))?;
    if let ("matches" | "find" | "findAll", Some(PlanNode::Constant(pattern))) = (name, args.get_mut(1))
        && let Value::String(text) = pattern
    {
        if let Some(why) = fault(text) {
            return Err(EvalError::error(why));
        }
        *pattern = Value::Pattern(Arc::new(Pattern::new(text)));
    }
    if let ([PlanNode::Constant(value)], true) = (&args[..], CONVERSIONS.contains(&name)) {
        let mut meter = CostMeter::new(&CostBudget::new(CostBudget::CALL_MAX));
        let args = [value.clone()];
        let found = (function.call)(&mut meter, &args);
        return found.map(PlanNode::Constant).map_err(|failure| match failure {
            EvalError::Misfit => function.misfit(&args),
            _ => failure,
        });
    }
    // Upstream searches a list of constants with a lookup table.
    let price = !(name == operator::IN && matches!(args.get(1), Some(PlanNode::Constant(Value::List(_)))));
    Ok(PlanNode::Call { function, args, price })
}

/// A step into a value without a name costs as much as an additional name.
fn step_price(operand: &PlanNode) -> u64 {
    match operand {
        PlanNode::Variable { .. }
        | PlanNode::Local { .. }
        | PlanNode::Lazy { .. }
        | PlanNode::Select { .. }
        | PlanNode::Index { .. } => 1,
        _ => 2,
    }
}

/// Names selected by a conditional expression, and names used as keys, cost nothing; steps from them do.
fn free_name(node: &mut PlanNode) {
    match node {
        PlanNode::Variable { price, .. } | PlanNode::Local { price, .. } => *price = 0,
        PlanNode::Select { operand, .. } | PlanNode::Index { operand, .. } => free_name(operand),
        _ => {}
    }
}

fn constant(literal: &Literal) -> Value<'static> {
    match literal {
        Literal::Null => Value::Null,
        Literal::Bool(value) => Value::Bool(*value),
        Literal::Int(value) => Value::Int(*value),
        Literal::Uint(value) => Value::Uint(*value),
        Literal::Double(value) => Value::Double(*value),
        Literal::String(text) => Value::text(text.as_str()),
        Literal::Bytes(bytes) => Value::Bytes(bytes.as_slice().into()),
    }
}
