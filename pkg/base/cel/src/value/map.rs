//! Maps and objects from the data, and those built by expressions.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map as JsonMap, Value as Json};

use super::data::{escape, unescape};
use super::{ObjectFields, Text, Value, ValueReader, equal};
use crate::failure::{EvalError, Outcome};
use crate::run::CostMeter;

#[derive(Clone, Debug)]
pub enum Map<'a> {
    /// All values have one type.
    Data(&'a JsonMap<String, Json>, &'a ValueReader),
    /// An object with a schema; properties that the schema does not contain are invisible.
    Object(&'a JsonMap<String, Json>, &'a ObjectFields),
    Made(Arc<BTreeMap<MapKey<'a>, Value<'a>>>),
}

/// A key of a map built by an expression. Numbers are equal if their values are.
#[derive(Clone, Debug)]
pub enum MapKey<'a> {
    Bool(bool),
    Int(i64),
    Uint(u64),
    String(Text<'a>),
}

impl<'a> MapKey<'a> {
    pub fn of(value: &Value<'a>) -> Option<Self> {
        Some(match value {
            Value::Bool(value) => Self::Bool(*value),
            Value::Int(value) => Self::Int(*value),
            Value::Uint(value) => Self::Uint(*value),
            Value::Double(value) if value.fract() == 0.0 && value.abs() < 9.2e18 => Self::Int(*value as i64),
            Value::String(text) => Self::String(text.clone()),
            _ => return None,
        })
    }

    pub fn value(&self) -> Value<'a> {
        match self {
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(value) => Value::Int(*value),
            Self::Uint(value) => Value::Uint(*value),
            Self::String(text) => Value::String(text.clone()),
        }
    }

    fn number(&self) -> Option<i128> {
        match self {
            Self::Int(value) => Some(i128::from(*value)),
            Self::Uint(value) => Some(i128::from(*value)),
            _ => None,
        }
    }
}

impl Ord for MapKey<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::String(a), Self::String(b)) => (**a).cmp(b),
            (Self::Bool(_), _) | (_, Self::String(_)) => Ordering::Less,
            (_, Self::Bool(_)) | (Self::String(_), _) => Ordering::Greater,
            _ => self.number().cmp(&other.number()),
        }
    }
}

impl PartialOrd for MapKey<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for MapKey<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for MapKey<'_> {}

impl<'a> Map<'a> {
    pub fn made(entries: BTreeMap<MapKey<'a>, Value<'a>>) -> Self {
        Self::Made(Arc::new(entries))
    }

    /// Whether it has a schema. Then only operations that the schema supports are allowed.
    pub fn is_declared(&self) -> bool {
        !matches!(self, Self::Data(_, ValueReader::Dyn) | Self::Made(_))
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Data(map, _) | Self::Object(map, _) => map.len(),
            Self::Made(entries) => entries.len(),
        }
    }

    /// The value of a key. A property without a value counts as missing.
    pub fn get(&self, key: &Value<'a>) -> Result<Option<Value<'a>>, EvalError> {
        match (self, key) {
            (Self::Made(entries), _) => Ok(MapKey::of(key).and_then(|key| entries.get(&key).cloned())),
            (_, Value::String(name)) => self.field(name),
            _ if self.is_declared() => Err(EvalError::Misfit),
            _ => Ok(None),
        }
    }

    /// The value of a text key.
    pub fn field(&self, name: &str) -> Result<Option<Value<'a>>, EvalError> {
        match self {
            Self::Data(map, reader) => map.get(name).map(|value| reader.read(value)).transpose(),
            Self::Object(..) => unescape(name).map_or(Ok(None), |property| self.property(&property)),
            Self::Made(entries) => Ok(entries.get(&MapKey::String(Text::Shared(name.into()))).cloned()),
        }
    }

    /// The value of a property by its name in JSON.
    pub fn property(&self, name: &str) -> Result<Option<Value<'a>>, EvalError> {
        match self {
            Self::Object(map, fields) => {
                let found = map.get(name).filter(|value| !value.is_null());
                found.zip(fields.0.get(name)).map(|(value, reader)| reader.read(value)).transpose()
            }
            _ => self.field(name),
        }
    }

    /// Sorted keys. In upstream their order is undefined.
    pub fn keys(&self, meter: &mut CostMeter) -> Result<Vec<Value<'a>>, EvalError> {
        meter.reserve_items(self.len())?;
        Ok(match self {
            Self::Data(map, _) => map.keys().map(|key| Value::String(Text::Borrowed(key))).collect(),
            Self::Object(map, fields) => {
                let known = map.keys().filter(|property| fields.0.contains_key(*property));
                known.map(|property| escape(property).map_or(Value::text(property.as_str()), Value::text)).collect()
            }
            Self::Made(entries) => entries.keys().map(MapKey::value).collect(),
        })
    }

    pub fn entries(&self, meter: &mut CostMeter) -> Result<Vec<(Value<'a>, Value<'a>)>, EvalError> {
        let mut entries = Vec::new();
        for key in self.keys(meter)? {
            if let Some(value) = self.get(&key)? {
                entries.push((key, value));
            }
        }
        Ok(entries)
    }

    /// Adds an entry, in place if nobody else has the map. Returns whether the key is new.
    pub fn insert(&mut self, key: MapKey<'a>, value: Value<'a>, meter: &mut CostMeter) -> Result<bool, EvalError> {
        if let Self::Made(entries) = self
            && let Some(entries) = Arc::get_mut(entries)
        {
            meter.reserve_items(2)?;
            return Ok(entries.insert(key, value).is_none());
        }
        let known = self.entries(meter)?;
        let mut entries: BTreeMap<_, _> =
            known.into_iter().filter_map(|(key, v)| Some((MapKey::of(&key)?, v))).collect();
        let is_new = entries.insert(key, value).is_none();
        *self = Self::made(entries);
        Ok(is_new)
    }

    pub fn equals(&self, other: &Self, meter: &mut CostMeter) -> Result<bool, EvalError> {
        if self.len() != other.len() {
            return Ok(false);
        }
        if let (Self::Object(first, fields), Self::Object(second, _)) = (self, other) {
            // Properties that are invisible to expressions count as well.
            let mut hidden = first.iter().filter(|(name, _)| !fields.0.contains_key(*name));
            if hidden.any(|(name, value)| second.get(name).is_some_and(|other| other != value)) {
                return Ok(false);
            }
        }
        for (key, value) in self.entries(meter)? {
            match other.get(&key)? {
                Some(found) if equal(&value, &found, meter)? => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// The name of a key in JSON.
    pub fn property_name<'k>(&self, key: &'k str) -> std::borrow::Cow<'k, str> {
        match self {
            Self::Object(..) => unescape(key).unwrap_or(std::borrow::Cow::Borrowed(key)),
            _ => std::borrow::Cow::Borrowed(key),
        }
    }

    /// The value, or an error if the key does not exist. Devices have every domain, though most are empty.
    pub fn require(&self, key: &Value<'a>) -> Outcome<'a> {
        match (self.get(key)?, self) {
            (Some(value), _) => Ok(value),
            (None, Self::Data(_, ValueReader::Map(inner)))
                if matches!(**inner, ValueReader::Attribute | ValueReader::Quantity) =>
            {
                Ok(Value::Map(Self::made(BTreeMap::new())))
            }
            _ => Err(EvalError::no_such_key(key)),
        }
    }
}
