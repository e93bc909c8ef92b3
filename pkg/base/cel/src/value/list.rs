//! Lists from the data, and lists built by expressions.

use std::sync::Arc;

use serde_json::Value as Json;

use super::data::ListIdentity;
use super::{ListReader, Map, Value, ValueReader, equal};
use crate::failure::{EvalError, Outcome};
use crate::run::CostMeter;

#[derive(Clone, Debug)]
pub enum List<'a> {
    Data(&'a [Json], &'a ListReader),
    Made(Arc<ComputedList<'a>>),
}

/// Items created by an expression, or combined from lists in the data.
#[derive(Clone, Debug)]
pub struct ComputedList<'a> {
    items: Vec<Value<'a>>,
    /// It has the identity of its first part, if that is a set or a map.
    identity: Option<&'a ListIdentity>,
}

impl<'a> List<'a> {
    pub fn made(items: Vec<Value<'a>>) -> Self {
        Self::Made(Arc::new(ComputedList { items, identity: None }))
    }

    /// Whether it has a schema. Then only operations that the schema supports are allowed.
    pub fn is_declared(&self) -> bool {
        matches!(self, Self::Data(_, lists) if !matches!(lists.item, ValueReader::Dyn))
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Data(items, _) => items.len(),
            Self::Made(made) => made.items.len(),
        }
    }

    /// The item at an index; `None` after the end.
    pub fn get(&self, index: usize) -> Option<Outcome<'a>> {
        match self {
            Self::Data(items, lists) => items.get(index).map(|item| lists.item.read(item)),
            Self::Made(made) => made.items.get(index).cloned().map(Ok),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Outcome<'a>> + '_ {
        (0..self.len()).map_while(|index| self.get(index))
    }

    /// All items, as far as the memory limit allows.
    pub fn items(&self, meter: &mut CostMeter) -> Result<Vec<Value<'a>>, EvalError> {
        meter.reserve_items(self.len())?;
        self.iter().collect()
    }

    fn identity(&self) -> &'a ListIdentity {
        match self {
            Self::Data(_, lists) => &lists.identity,
            Self::Made(made) => made.identity.unwrap_or(&ListIdentity::Position),
        }
    }

    /// Appends an item, in place if nobody else has the list.
    pub fn push(&mut self, item: Value<'a>, meter: &mut CostMeter) -> Result<(), EvalError> {
        if let Self::Made(made) = self
            && let Some(made) = Arc::get_mut(made)
        {
            meter.reserve_items(1)?;
            made.items.push(item);
            return Ok(());
        }
        let identity = Some(self.identity()).filter(|identity| **identity != ListIdentity::Position);
        let mut items = self.items(meter)?;
        items.push(item);
        *self = Self::Made(Arc::new(ComputedList { items, identity }));
        Ok(())
    }

    /// Concatenates two lists. A set only gets items that it does not have; in a list with keys, items of the second
    /// replace those with the same key.
    pub fn plus(&self, other: &Self, meter: &mut CostMeter) -> Result<Self, EvalError> {
        let identity = self.identity();
        if *identity == ListIdentity::Position && other.len() == 0 {
            return Ok(self.clone());
        }
        let mut items = self.items(meter)?;
        let added = other.items(meter)?;
        if *identity == ListIdentity::Position {
            items.extend(added);
            return Ok(Self::made(items));
        }
        for item in added {
            match find(&items, &item, identity, meter)? {
                Some(place) if *identity != ListIdentity::Value => items[place] = item,
                Some(_) => {}
                None => items.push(item),
            }
        }
        Ok(Self::Made(Arc::new(ComputedList { items, identity: Some(identity) })))
    }

    /// Whether both have the same items. The order does not matter for sets and lists with keys.
    pub fn equals(&self, other: &Self, meter: &mut CostMeter) -> Result<bool, EvalError> {
        if self.len() != other.len() {
            return Ok(false);
        }
        let identity = self.identity();
        if *identity != ListIdentity::Position {
            let items = self.items(meter)?;
            for item in other.iter() {
                let item = item?;
                let Some(place) = find(&items, &item, identity, meter)? else { return Ok(false) };
                if !equal(&items[place], &item, meter)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        for (left, right) in self.iter().zip(other.iter()) {
            if !equal(&left?, &right?, meter)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub fn contains(&self, wanted: &Value<'a>, meter: &mut CostMeter) -> Result<bool, EvalError> {
        for item in self.iter() {
            if equal(&item?, wanted, meter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The index of the item with the same identity.
fn find<'a>(
    items: &[Value<'a>],
    wanted: &Value<'a>,
    identity: &ListIdentity,
    meter: &mut CostMeter,
) -> Result<Option<usize>, EvalError> {
    for (place, item) in items.iter().enumerate() {
        let same = match identity {
            ListIdentity::Position | ListIdentity::Value => equal(item, wanted, meter)?,
            ListIdentity::Keys(keys) => has_same_keys(item, wanted, keys, meter)?,
        };
        if same {
            return Ok(Some(place));
        }
    }
    Ok(None)
}

fn has_same_keys<'a>(
    first: &Value<'a>,
    second: &Value<'a>,
    keys: &[String],
    meter: &mut CostMeter,
) -> Result<bool, EvalError> {
    let (Value::Map(first), Value::Map(second)) = (first, second) else { return Ok(false) };
    let property = |map: &Map<'a>, key: &str| map.property(key).map(|found| found.unwrap_or(Value::Null));
    for key in keys {
        if !equal(&property(first, key)?, &property(second, key)?, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}
