//! Executes the steps of a program.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::lookup;
use super::node::{Item, Loop, Node};
use super::{Budget, Levels, Meter, Variables};
use crate::failure::{Failure, Outcome};
use crate::value::{Key, List, Map, Object, Reader, Value};

pub struct Machine<'a, 'v> {
    /// The variables of the program.
    names: &'a [(String, Reader)],
    variables: &'v Variables<'a>,
    budget: &'v mut Budget,
    levels: Levels,
    meter: Meter,
    /// Variables of loops, innermost last.
    locals: Vec<Local<'a>>,
}

/// An accumulator can be an error, which a later item may replace with a value.
struct Local<'a> {
    value: Outcome<'a>,
    /// The cost of using its name, in addition to that of every name.
    price: u64,
}

impl<'a, 'v> Machine<'a, 'v> {
    pub fn new(
        names: &'a [(String, Reader)],
        variables: &'v Variables<'a>,
        budget: &'v mut Budget,
        levels: Levels,
    ) -> Self {
        let meter = Meter::new(budget);
        Self { names, variables, budget, levels, meter, locals: Vec::new() }
    }

    pub fn run(mut self, root: &'a Node) -> Outcome<'a> {
        let result = self.take(root);
        self.budget.spend(self.meter.spent());
        result
    }

    fn take(&mut self, node: &'a Node) -> Outcome<'a> {
        match node {
            Node::Constant(value) => Ok(value.clone()),
            Node::Variable { index, price } => {
                self.meter.pay(*price)?;
                let (name, reader) = &self.names[*index];
                self.variables.read(name, reader)
            }
            Node::Local { slot, price } => {
                let local = &self.locals[*slot];
                self.meter.pay(price + local.price)?;
                local.value.clone()
            }
            Node::Lazy { name, test } => {
                self.meter.pay(2)?;
                let value = self.variables.lazy(name, self.budget, &mut self.levels)?;
                Ok(if *test { Value::Bool(true) } else { value })
            }
            Node::Select { operand, key, price } => {
                let operand = self.take(operand)?;
                self.meter.pay(*price)?;
                lookup::select(&operand, key)
            }
            Node::Has { operand, key } => {
                let operand = self.take(operand)?;
                lookup::has(&operand, key).map(Value::Bool)
            }
            Node::Index { operand, key, price } => {
                let operand = self.take(operand)?;
                let key = self.take(key)?;
                self.meter.pay(*price)?;
                lookup::select(&operand, &key)
            }
            Node::Optional { operand, key } => {
                let operand = self.take(operand)?;
                let key = self.take(key)?;
                self.meter.pay(1)?;
                lookup::find(&operand, &key).map(|found| Value::Optional(found.map(Arc::new)))
            }
            Node::Call { function, args, price } => self.call(function, args, *price),
            Node::And(parts) => self.logical(parts, false),
            Node::Or(parts) => self.logical(parts, true),
            Node::Conditional(parts) => match self.take(&parts[0])? {
                Value::Bool(true) => self.take(&parts[1]),
                Value::Bool(false) => self.take(&parts[2]),
                _ => Err(Failure::Misfit),
            },
            Node::NotFalse(operand) => {
                let found = self.take(operand);
                self.meter.pay(1)?;
                match found {
                    Err(failure) if failure.is_final() => Err(failure),
                    found => Ok(Value::Bool(!matches!(found, Ok(Value::Bool(false))))),
                }
            }
            Node::List(_) | Node::Map(_) | Node::Object { .. } => self.construct(node),
            Node::Loop(inner) => self.repeat(inner),
            Node::Append { slot, item } => self.append(*slot, item),
            Node::Insert { slot, key, value } => self.insert(*slot, key.as_deref(), value),
        }
    }

    /// Evaluates a call. All arguments are evaluated before the first error is returned.
    fn call(&mut self, function: &'static crate::library::Function, args: &'a [Node], has_price: bool) -> Outcome<'a> {
        let mut values = Vec::with_capacity(args.len());
        let mut wrong = None;
        for arg in args {
            match self.take(arg) {
                Ok(value) => values.push(value),
                Err(failure) if failure.is_final() => return Err(failure),
                Err(failure) => wrong = wrong.or(Some(failure)),
            }
        }
        if let Some(failure) = wrong {
            return Err(failure);
        }
        if has_price {
            self.meter.pay((function.price)(&values))?;
        }
        (function.call)(&mut self.meter, &values).map_err(|failure| match failure {
            Failure::Misfit => function.misfit(&values),
            _ => failure,
        })
    }

    /// `&&`, which `false` decides, and `||`, which `true` decides, whatever the other operand is.
    fn logical(&mut self, parts: &'a [Node; 2], decides: bool) -> Outcome<'a> {
        let mut wrong = None;
        for part in parts {
            match self.take(part) {
                Ok(Value::Bool(value)) if value == decides => return Ok(Value::Bool(decides)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => wrong = wrong.or(Some(Failure::Misfit)),
                Err(failure) if failure.is_final() => return Err(failure),
                Err(failure) => wrong = wrong.or(Some(failure)),
            }
        }
        wrong.map_or(Ok(Value::Bool(!decides)), Err)
    }

    /// The value of a part; `None` if it is optional and missing.
    fn item(&mut self, item: &'a Item) -> Result<Option<Value<'a>>, Failure> {
        match self.take(&item.value)? {
            Value::Optional(value) if item.optional => Ok(value.map(|value| (*value).clone())),
            value if item.optional => {
                let text = format!("cannot initialize optional element from non-optional value {}", value.type_name());
                Err(Failure::error(text))
            }
            value => Ok(Some(value)),
        }
    }

    fn construct(&mut self, node: &'a Node) -> Outcome<'a> {
        match node {
            Node::Map(entries) => {
                let mut made = BTreeMap::new();
                for (key, item) in entries {
                    let key = self.take(key)?;
                    let Some(value) = self.item(item)? else { continue };
                    let unsupported = || Failure::error(format!("unsupported key type: {}", key.type_name()));
                    made.insert(Key::of(&key).ok_or_else(unsupported)?, value);
                }
                self.meter.pay(30)?;
                Ok(Value::Map(Map::made(made)))
            }
            Node::Object { name, fields } => {
                let mut made = Vec::with_capacity(fields.len());
                for (field, item) in fields {
                    if let Some(value) = self.item(item)? {
                        made.push((Arc::clone(field), value));
                    }
                }
                self.meter.pay(40)?;
                crate::library::objects::make(Object { name: Arc::clone(name), fields: made }, &mut self.meter)
            }
            Node::List(items) => {
                let mut made = Vec::with_capacity(items.len());
                for item in items {
                    made.extend(self.item(item)?);
                }
                self.meter.pay(10)?;
                Ok(Value::List(List::made(made)))
            }
            _ => self.take(node),
        }
    }

    fn repeat(&mut self, inner: &'a Loop) -> Outcome<'a> {
        let range = self.take(&inner.range)?;
        let before = self.meter.spent();
        let init = self.take(&inner.init);
        let price = if inner.repeated { self.meter.spent() - before } else { 0 };
        let slot = self.locals.len();
        self.locals.push(Local { value: init, price });
        let result = self.iterate(inner, &range, slot).and_then(|()| self.take(&inner.result));
        self.locals.truncate(slot);
        result
    }

    /// Executes a loop while its condition holds.
    fn iterate(&mut self, inner: &'a Loop, range: &Value<'a>, slot: usize) -> Result<(), Failure> {
        let keys = match range {
            Value::Map(map) => map.keys(&mut self.meter)?,
            Value::List(_) => Vec::new(),
            other => return Err(lookup::not_iterable(other)),
        };
        let mut index = 0;
        loop {
            let (first, second) = match range {
                Value::List(list) => match list.get(index) {
                    Some(item) if inner.two => (Ok(Value::Int(index as i64)), item),
                    Some(item) => (item, Ok(Value::Null)),
                    None => return Ok(()),
                },
                _ => match keys.get(index) {
                    Some(key) if inner.two => (Ok(key.clone()), lookup::select(range, key)),
                    Some(key) => (Ok(key.clone()), Ok(Value::Null)),
                    None => return Ok(()),
                },
            };
            self.locals.push(Local { value: first, price: 0 });
            if inner.two {
                self.locals.push(Local { value: second, price: 0 });
            }
            let step = match self.take(&inner.condition)? {
                Value::Bool(true) => self.take(&inner.step),
                _ => {
                    self.locals.truncate(slot + 1);
                    return Ok(());
                }
            };
            self.locals.truncate(slot + 1);
            match step {
                Err(failure) if failure.is_final() => return Err(failure),
                step => self.locals[slot].value = step,
            }
            index += 1;
        }
    }

    /// Takes the accumulator of a loop. Nobody else has it then, so it is changed in place.
    fn accumulated(&mut self, slot: usize) -> Outcome<'a> {
        std::mem::replace(&mut self.locals[slot].value, Ok(Value::Null))
    }

    fn append(&mut self, slot: usize, item: &'a Node) -> Outcome<'a> {
        // A name, a list and a sum.
        self.meter.pay(12)?;
        let item = self.take(item);
        let accumulated = self.accumulated(slot)?;
        let Value::List(mut list) = accumulated else { return Err(Failure::Misfit) };
        list.push(item?, &mut self.meter)?;
        Ok(Value::List(list))
    }

    fn insert(&mut self, slot: usize, key: Option<&'a Node>, value: &'a Node) -> Outcome<'a> {
        self.meter.pay(2)?;
        let key = key.map(|key| self.take(key)).transpose()?;
        let value = self.take(value)?;
        let accumulated = self.accumulated(slot)?;
        let Value::Map(mut map) = accumulated else { return Err(Failure::Misfit) };
        let entries = match (key, value) {
            (Some(key), value) => vec![(key, value)],
            (None, Value::Map(entries)) => entries.entries(&mut self.meter)?,
            _ => return Err(Failure::Misfit),
        };
        for (key, value) in entries {
            let place = Key::of(&key).ok_or(Failure::Misfit)?;
            if !map.insert(place, value, &mut self.meter)? {
                let text = format!("insert failed: key {} already exists", crate::library::text::shown(&key));
                return Err(Failure::error(text));
            }
        }
        Ok(Value::Map(map))
    }
}
