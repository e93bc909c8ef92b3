//! Converts a checked tree to steps: resolves names, finds functions, and evaluates constants.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::node::{Item, Loop, Node};
use super::{Budget, Meter};
use crate::ast::{Comprehension, Element, Expr, Kind, Literal, operator};
use crate::check::Notes;
use crate::environment::{Environment, VARIABLES};
use crate::failure::Failure;
use crate::functions::Overload;
use crate::library;
use crate::macros;
use crate::pattern::{Pattern, fault};
use crate::types::Type;
use crate::value::{Key, List, Map, Reader, Text, Value};

/// Conversions whose result is constant if their argument is.
const CONVERSIONS: &[&str] =
    &["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

pub struct Planned {
    pub root: Node,
    pub variables: Vec<(String, Reader)>,
}

pub fn plan(expr: &Expr, notes: &Notes, environment: &Environment) -> Result<Planned, Failure> {
    let mut planner = Planner { notes, environment, variables: Vec::new(), locals: Vec::new() };
    let root = planner.node(expr)?;
    Ok(Planned { root, variables: planner.variables })
}

struct Planner<'e> {
    notes: &'e Notes,
    environment: &'e Environment,
    variables: Vec<(String, Reader)>,
    /// Names of loop variables, innermost last. The index in this list is also the index at evaluation.
    locals: Vec<&'e str>,
}

type Step = Result<Node, Failure>;

impl<'e> Planner<'e> {
    fn node(&mut self, expr: &'e Expr) -> Step {
        Ok(match &expr.kind {
            Kind::Literal(literal) => Node::Constant(constant(literal)),
            Kind::Ident(name) => self.named(name),
            Kind::Select { operand, field, test } => return self.select(expr, operand, field, *test),
            Kind::Call { target, function, args } => return self.call(expr, target.as_deref(), function, args),
            Kind::List(elements) => self.list(elements)?,
            Kind::Map(entries) => {
                let entry = |entry: &'e crate::ast::Entry| {
                    Ok((self.node(&entry.key)?, self.item(entry.optional, &entry.value)?))
                };
                let entries: Vec<(Node, Item)> = entries.iter().map(entry).collect::<Result<_, _>>()?;
                constant_map(&entries).unwrap_or(Node::Map(entries))
            }
            Kind::Object { name, fields } => {
                let name = name.strip_prefix('.').unwrap_or(name);
                let field = |field: &'e crate::ast::Field| {
                    Ok((field.name.as_str().into(), self.item(field.optional, &field.value)?))
                };
                Node::Object { name: name.into(), fields: fields.iter().map(field).collect::<Result<_, _>>()? }
            }
            Kind::Comprehension(inner) => self.comprehension(inner)?,
            Kind::Error => return Err(Failure::error("expression was not read")),
        })
    }

    /// A variable of a loop or of the environment, or a type.
    fn named(&mut self, name: &str) -> Node {
        let name = name.strip_prefix('.').unwrap_or(name);
        if let Some(slot) = self.locals.iter().rposition(|local| *local == name) {
            return Node::Local { slot, price: 1 };
        }
        match self.environment.reader(name) {
            Some(reader) => {
                let known = self.variables.iter().position(|(known, _)| known == name);
                let index = known.unwrap_or_else(|| {
                    self.variables.push((name.to_owned(), reader));
                    self.variables.len() - 1
                });
                Node::Variable { index, price: 1 }
            }
            None => {
                let of = self.environment.identifier(name);
                let name = match &of {
                    Some(Type::Type(Some(of))) => of.runtime_name(),
                    _ => name.to_owned(),
                };
                Node::Constant(Value::Type(Text::Shared(name.into())))
            }
        }
    }

    fn select(&mut self, expr: &'e Expr, operand: &'e Expr, field: &str, test: bool) -> Step {
        if let Some(name) = self.notes.name(expr) {
            return Ok(self.named(name));
        }
        if matches!(&operand.kind, Kind::Ident(name) if name == "variables")
            && self.environment.identifier("variables") == Some(Type::object(VARIABLES))
        {
            return Ok(Node::Lazy { name: field.to_owned(), test });
        }
        let operand = self.node(operand)?;
        let key = Value::String(Text::Shared(field.into()));
        if test {
            return Ok(Node::Has { operand: Box::new(operand), key });
        }
        let price = step_price(&operand);
        Ok(Node::Select { operand: Box::new(operand), key, price })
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
        let pair = |nodes: Vec<Node>| <[Node; 2]>::try_from(nodes).map(Box::new).map_err(|_| Failure::Misfit);
        Ok(match name {
            operator::AND => Node::And(pair(nodes)?),
            operator::OR => Node::Or(pair(nodes)?),
            operator::CONDITIONAL => {
                nodes.iter_mut().skip(1).for_each(free_name);
                Node::Conditional(nodes.try_into().map(Box::new).map_err(|_| Failure::Misfit)?)
            }
            operator::NOT_STRICTLY_FALSE => Node::NotFalse(Box::new(nodes.pop().ok_or(Failure::Misfit)?)),
            operator::INDEX => {
                let [operand, mut key] = *pair(nodes)?;
                free_name(&mut key);
                let price = step_price(&operand);
                Node::Index { operand: Box::new(operand), key: Box::new(key), price }
            }
            operator::OPTIONAL_INDEX | operator::OPTIONAL_SELECT => {
                let [operand, key] = *pair(nodes)?;
                Node::Optional { operand: Box::new(operand), key: Box::new(key) }
            }
            _ => return function_call(name, nodes),
        })
    }

    fn item(&mut self, optional: bool, value: &'e Expr) -> Result<Item, Failure> {
        Ok(Item { optional, value: self.node(value)? })
    }

    /// A list. One that only contains constants is built once and costs nothing.
    fn list(&mut self, elements: &'e [Element]) -> Step {
        let items: Vec<Item> = elements.iter().map(|e| self.item(e.optional, &e.value)).collect::<Result<_, _>>()?;
        let constants = items.iter().map(|item| match &item.value {
            Node::Constant(value) if !item.optional => Some(value.clone()),
            _ => None,
        });
        Ok(match constants.collect::<Option<Vec<_>>>() {
            Some(values) => Node::Constant(Value::List(List::made(values))),
            None => Node::List(items),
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
        Ok(Node::Loop(Box::new(Loop { two, range, init, condition, step, result, repeated })))
    }

    /// The step of a loop. Additions to the accumulator happen in place.
    fn step(&mut self, expr: &'e Expr, slot: usize) -> Step {
        let Kind::Call { target: None, function, args } = &expr.kind else { return self.node(expr) };
        let is_accumulator = |expr: &Expr| matches!(&expr.kind, Kind::Ident(name) if name == macros::ACCUMULATOR);
        match (function.as_str(), &args[..]) {
            (operator::CONDITIONAL, [filter, step, otherwise]) if is_accumulator(otherwise) => {
                let mut otherwise = self.node(otherwise)?;
                free_name(&mut otherwise);
                Ok(Node::Conditional(Box::new([self.node(filter)?, self.step(step, slot)?, otherwise])))
            }
            (operator::ADD, [first, Expr { kind: Kind::List(items), .. }]) if is_accumulator(first) => match &items[..]
            {
                [Element { optional: false, value }] => Ok(Node::Append { slot, item: Box::new(self.node(value)?) }),
                _ => self.node(expr),
            },
            ("cel.@mapInsert", [first, rest @ .., value]) if is_accumulator(first) => {
                let key = rest.first().map(|key| self.node(key)).transpose()?;
                Ok(Node::Insert { slot, key: key.map(Box::new), value: Box::new(self.node(value)?) })
            }
            _ => self.node(expr),
        }
    }
}

/// A map of constants, which is built once and costs nothing.
fn constant_map(entries: &[(Node, Item)]) -> Option<Node> {
    let mut made = BTreeMap::new();
    for entry in entries {
        let (Node::Constant(key), Item { optional: false, value: Node::Constant(value) }) = entry else { return None };
        made.insert(Key::of(key)?, value.clone());
    }
    Some(Node::Constant(Value::Map(Map::made(made))))
}

fn function_call(name: &str, mut args: Vec<Node>) -> Step {
    let function = library::find(name).ok_or_else(|| Failure::error(format!("unknown function: {name}")))?;
    if let ("matches" | "find" | "findAll", Some(Node::Constant(pattern))) = (name, args.get_mut(1))
        && let Value::String(text) = pattern
    {
        if let Some(why) = fault(text) {
            return Err(Failure::error(why));
        }
        *pattern = Value::Pattern(Arc::new(Pattern::new(text)));
    }
    if let ([Node::Constant(value)], true) = (&args[..], CONVERSIONS.contains(&name)) {
        let mut meter = Meter::new(&Budget::new(Budget::CALL_MAX));
        let args = [value.clone()];
        let found = (function.call)(&mut meter, &args);
        return found.map(Node::Constant).map_err(|failure| match failure {
            Failure::Misfit => function.misfit(&args),
            _ => failure,
        });
    }
    // Upstream searches a list of constants with a lookup table.
    let price = !(name == operator::IN && matches!(args.get(1), Some(Node::Constant(Value::List(_)))));
    Ok(Node::Call { function, args, price })
}

/// A step into a value without a name costs as much as an additional name.
fn step_price(operand: &Node) -> u64 {
    match operand {
        Node::Variable { .. } | Node::Local { .. } | Node::Lazy { .. } | Node::Select { .. } | Node::Index { .. } => 1,
        _ => 2,
    }
}

/// Names selected by a conditional expression, and names used as keys, cost nothing; steps from them do.
fn free_name(node: &mut Node) {
    match node {
        Node::Variable { price, .. } | Node::Local { price, .. } => *price = 0,
        Node::Select { operand, .. } | Node::Index { operand, .. } => free_name(operand),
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
