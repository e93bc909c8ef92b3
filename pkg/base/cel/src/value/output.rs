//! Conversion of results for callers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map as JsonMap, Value as Json};

use super::{Value, seconds_text};
use crate::failure::EvalError;
use crate::run::CostMeter;

impl Value<'_> {
    /// The value, if it is a bool.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// The value, if it is a text.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The items, if it is a list of texts.
    #[must_use]
    pub fn to_texts(&self) -> Option<Vec<String>> {
        let Self::List(list) = self else { return None };
        list.iter().map(|item| item.ok()?.as_str().map(str::to_owned)).collect()
    }

    /// The value as JSON; times, durations and bytes are in the API's notation.
    pub fn to_json(&self) -> Result<Json, EvalError> {
        self.json(&mut CostMeter::for_output())
    }

    fn json(&self, meter: &mut CostMeter) -> Result<Json, EvalError> {
        meter.step()?;
        meter.reserve(size_of::<Json>())?;
        Ok(match self {
            Self::Null | Self::Optional(None) => Json::Null,
            Self::Bool(value) => Json::Bool(*value),
            Self::Int(value) => Json::from(*value),
            Self::Uint(value) => Json::from(*value),
            Self::Double(value) => Json::from(*value),
            Self::String(text) | Self::Type(text) => {
                meter.reserve(text.len())?;
                Json::from(&**text)
            }
            Self::Bytes(bytes) => Json::String(STANDARD.encode(bytes)),
            Self::Timestamp(at) => Json::String(at.to_string()),
            Self::Duration(nanos) => Json::String(seconds_text(*nanos)),
            Self::Optional(Some(value)) => value.json(meter)?,
            Self::List(list) => {
                let items: Result<Vec<Json>, EvalError> = list.iter().map(|item| item?.json(meter)).collect();
                Json::Array(items?)
            }
            Self::Map(map) => {
                let mut entries = JsonMap::new();
                for (key, value) in map.entries(meter)? {
                    let Self::String(key) = key else { return Err(no_json(&key)) };
                    entries.insert(map.property_name(&key).into_owned(), value.json(meter)?);
                }
                Json::Object(entries)
            }
            Self::Object(object) => {
                let fields = object.fields.iter().map(|(name, value)| Ok((name.to_string(), value.json(meter)?)));
                Json::Object(fields.collect::<Result<_, EvalError>>()?)
            }
            Self::Quantity(quantity) => Json::String(quantity.to_string()),
            Self::Ip(ip) => Json::String(ip.to_string()),
            Self::Cidr(network) => Json::String(network.to_string()),
            Self::Semver(version) => Json::String(version.to_string()),
            _ => return Err(no_json(self)),
        })
    }
}

fn no_json(value: &Value<'_>) -> EvalError {
    EvalError::error(format!("a value of type '{}' cannot be written as JSON", value.type_name()))
}
