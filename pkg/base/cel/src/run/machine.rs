//! Executes the steps of a program.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::lookup;
use super::node::{LiteralItem, PlanNode, PlannedComprehension};
use super::{CostBudget, CostMeter, EvalDepth, Variables};
use crate::failure::{EvalError, Outcome};
use crate::value::{List, Map, MapKey, Object, Value, ValueReader};

pub struct Interpreter<'a, 'v> {
    /// The variables of the program.
    names: &'a [(String, ValueReader)],
    variables: &'v Variables<'a>,
    budget: &'v mut CostBudget,
    levels: EvalDepth,
    meter: CostMeter,
    /// Variables of loops, innermost last.
    locals: Vec<LocalVariable<'a>>,
}

/// An accumulator can be an error, which a later item may replace with a value.
struct LocalVariable<'a> {
    value: Outcome<'a>,
    /// The cost of using its name, in addition to that of every name.
    price: u64,
}

impl<'a, 'v> Interpreter<'a, 'v> {
    pub fn new(
        names: &'a [(String, ValueReader)],
        variables: &'v Variables<'a>,
        budget: &'v mut CostBudget,
        levels: EvalDepth,
    ) -> Self {
        let meter = CostMeter::new(budget);
        Self { names, variables, budget, levels, meter, locals: Vec::new() }
    }

    pub fn run(mut self, root: &'a PlanNode) -> Outcome<'a> {
        let result = self.take(root);
        self.budget.spend(self.meter.spent());
        result
    }

    fn take(&mut self, node: &'a PlanNode) -> Outcome<'a> {
        match node {
            PlanNode::Constant(value) => Ok(value.clone()),
            PlanNode::Variable { index, price } => {
                self.meter.pay(*price)?;
                let (name, reader) = &self.names[*index];
                self.variables.read(name, reader)
            }
            PlanNode::Local { slot, price } => {
                let local = &self.locals[*slot];
                self.meter.pay(price + local.price)?;
                local.value.clone()
            }
            PlanNode::Lazy { name, test } => {
                self.meter.pay(2)?;
                let value = self.variables.lazy(name, self.budget, &mut self.levels)?;
                Ok(if *test { Value::Bool(true) } else { value })
            }
            PlanNode::Select { operand, key, price } => {
                let operand = self.take(operand)?;
                self.meter.pay(*price)?;
                lookup::select(&operand, key)
            }
            PlanNode::Has { operand, key } => {
                let operand = self.take(operand)?;
                lookup::has(&operand, key).map(Value::Bool)
            }
            PlanNode::Index { operand, key, price } => {
                let operand = self.take(operand)?;
                let key = self.take(key)?;
                self.meter.pay(*price)?;
                lookup::select(&operand, &key)
            }
            PlanNode::Optional { operand, key } => {
                let operand = self.take(operand)?;
                let key = self.take(key)?;
                self.meter.pay(1)?;
                lookup::find(&operand, &key).map(|found| Value::Optional(found.map(Arc::new)))
            }
            PlanNode::Call { function, args, price } => self.call(function, args, *price),
            PlanNode::And(parts) => self.logical(parts, false),
            PlanNode::Or(parts) => self.logical(parts, true),
            PlanNode::Conditional(parts) => match self.take(&parts[0])? {
                Value::Bool(true) => self.take(&parts[1]),
                Value::Bool(false) => self.take(&parts[2]),
                _ => Err(EvalError::Misfit),
            },
            PlanNode::NotFalse(operand) => {
                let found = self.take(operand);
                self.meter.pay(1)?;
                match found {
                    Err(failure) if failure.is_final() => Err(failure),
                    found => Ok(Value::Bool(!matches!(found, Ok(Value::Bool(false))))),
                }
            }
            PlanNode::List(_) | PlanNode::Map(_) | PlanNode::Object { .. } => self.construct(node),
            PlanNode::Loop(inner) => self.repeat(inner),
            PlanNode::Append { slot, item } => self.append(*slot, item),
            PlanNode::Insert { slot, key, value } => self.insert(*slot, key.as_deref(), value),
        }
    }

    /// Evaluates a call. All arguments are evaluated before the first error is returned.
    fn call(
        &mut self,
        function: &'static crate::library::Function,
        args: &'a [PlanNode],
        has_price: bool,
    ) -> Outcome<'a> {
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
            EvalError::Misfit => function.misfit(&values),
            _ => failure,
        })
    }

    /// `&&`, which `false` decides, and `||`, which `true` decides, whatever the other operand is.
    fn logical(&mut self, parts: &'a [PlanNode; 2], decides: bool) -> Outcome<'a> {
        let mut wrong = None;
        for part in parts {
            match self.take(part) {
                Ok(Value::Bool(value)) if value == decides => return Ok(Value::Bool(decides)),
                Ok(Value::Bool(_)) => {}
                Ok(_) => wrong = wrong.or(Some(EvalError::Misfit)),
                Err(failure) if failure.is_final() => return Err(failure),
                Err(failure) => wrong = wrong.or(Some(failure)),
            }
        }
        wrong.map_or(Ok(Value::Bool(!decides)), Err)
    }

    /// The value of a part; `None` if it is optional and missing.
    fn item(&mut self, item: &'a LiteralItem) -> Result<Option<Value<'a>>, EvalError> {
        match self.take(&item.value)? {
            Value::Optional(value) if item.optional => Ok(value.map(|value| (*value).clone())),
            value if item.optional => {
                let text = format!("cannot initialize optional element from non-optional value {}", value.type_name());
                Err(EvalError::error(text))
            }
            value => Ok(Some(value)),
        }
    }

    fn construct(&mut self, node: &'a PlanNode) -> Outcome<'a> {
        match node {
            PlanNode::Map(entries) => {
                let mut made = BTreeMap::new();
                for (key, item) in entries {
                    let key = self.take(key)?;
                    let Some(value) = self.item(item)? else { continue };
                    let unsupported = || EvalError::error(format!("unsupported key type: {}", key.type_name()));
                    made.insert(MapKey::of(&key).ok_or_else(unsupported)?, value);
                }
                self.meter.pay(30)?;
                Ok(Value::Map(Map::made(made)))
            }
            PlanNode::Object { name, fields } => {
                let mut made = Vec::with_capacity(fields.len());
                for (field, item) in fields {
                    if let Some(value) = self.item(item)? {
                        made.push((Arc::clone(field), value));
                    }
                }
                self.meter.pay(40)?;
                crate::library::objects::make(Object { name: Arc::clone(name), fields: made }, &mut self.meter)
            }
            PlanNode::List(items) => {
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

    fn repeat(&mut self, inner: &'a PlannedComprehension) -> Outcome<'a> {
        let range = self.take(&inner.range)?;
        let before = self.meter.spent();
        let init = self.take(&inner.init);
        let price = if inner.repeated { self.meter.spent() - before } else { 0 };
        let slot = self.locals.len();
        self.locals.push(LocalVariable { value: init, price });
        let result = self.iterate(inner, &range, slot).and_then(|()| self.take(&inner.result));
        self.locals.truncate(slot);
        result
    }

    /// Executes a loop while its condition holds.
    fn iterate(&mut self, inner: &'a PlannedComprehension, range: &Value<'a>, slot: usize) -> Result<(), EvalError> {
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
            self.locals.push(LocalVariable { value: first, price: 0 });
            if inner.two {
                self.locals.push(LocalVariable { value: second, price: 0 });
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

    fn append(&mut self, slot: usize, item: &'a PlanNode) -> Outcome<'a> {
        // A name, a list and a sum.
        self.meter.pay(12)?;
        let item = self.take(item);
        let accumulated = self.accumulated(slot)?;
        let Value::List(mut list) = accumulated else { return Err(EvalError::Misfit) };
        list.push(item?, &mut self.meter)?;
        Ok(Value::List(list))
    }

    fn insert(&mut self, slot: usize, key: Option<&'a PlanNode>, value: &'a PlanNode) -> Outcome<'a> {
        self.meter.pay(2)?;
        let key = key.map(|key| self.take(key)).transpose()?;
        let value = self.take(value)?;
        let accumulated = self.accumulated(slot)?;
        let Value::Map(mut map) = accumulated else { return Err(EvalError::Misfit) };
        let entries = match (key, value) {
            (Some(key), value) => vec![(key, value)],
            (None, Value::Map(entries)) => entries.entries(&mut self.meter)?,
            _ => return Err(EvalError::Misfit),
        };
        for (key, value) in entries {
            let place = MapKey::of(&key).ok_or(EvalError::Misfit)?;
            if !map.insert(place, value, &mut self.meter)? {
                let text = format!("insert failed: key {} already exists", crate::library::text::shown(&key));
                return Err(EvalError::error(text));
            }
        }
        Ok(Value::Map(map))
    }
}
