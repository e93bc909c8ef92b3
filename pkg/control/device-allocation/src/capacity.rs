//! The share of a device's capacity that a request consumes.

use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use k8s_openapi::api::resource::v1 as api;

use crate::names::full_name;

/// Reads a quantity that the API server has checked.
pub fn read(quantity: &k8s_openapi::apimachinery::pkg::api::resource::Quantity) -> Quantity {
    Quantity::parse(&quantity.0).unwrap_or_default()
}

/// A capacity of a device, and the amounts that can be requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// As in the slice, and therefore also in the claim's status.
    pub name: CompactString,
    /// With its domain.
    pub full_name: CompactString,
    pub value: Quantity,
    default: Option<Quantity>,
    amounts: ValidAmounts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ValidAmounts {
    Any,
    /// In ascending order.
    Values(Vec<Quantity>),
    Range {
        min: Quantity,
        max: Option<Quantity>,
        step: Option<Quantity>,
    },
}

impl ValidAmounts {
    fn of(policy: &api::CapacityRequestPolicy) -> Self {
        if let Some(range) = &policy.valid_range {
            let max = range.max.as_ref().map(read);
            let step = range.step.as_ref().map(read);
            return Self::Range { min: read(&range.min), max, step };
        }
        match &policy.valid_values {
            Some(values) if !values.is_empty() => Self::Values(values.iter().map(read).collect()),
            _ => Self::Any,
        }
    }

    /// The smallest permitted amount that is large enough.
    fn round_up(&self, wanted: Quantity) -> Option<Quantity> {
        match self {
            Self::Any => Some(wanted),
            Self::Values(values) => values.iter().copied().find(|value| *value >= wanted),
            Self::Range { min, max, step } => {
                let amount = if wanted <= *min { *min } else { next_step(*min, *step, wanted)? };
                Some(amount).filter(|amount| max.is_none_or(|max| *amount <= max))
            }
        }
    }
}

/// `min` plus the smallest number of steps to reach `wanted`; `None` if that is out of range.
fn next_step(min: Quantity, step: Option<Quantity>, wanted: Quantity) -> Option<Quantity> {
    let Some(step) = step.filter(|step| *step > Quantity::ZERO) else { return Some(wanted) };
    let is_whole = [min, step, wanted].iter().all(Quantity::is_whole);
    let number = |quantity: Quantity| i128::from(if is_whole { quantity.value() } else { quantity.milli_value() });
    let distance = number(wanted) - number(min);
    let size = number(step);
    let reached = number(min) + (distance + size - 1) / size * size;
    let reached = i64::try_from(reached).ok()?;
    let format = step.format();
    Some(if is_whole { Quantity::new(reached, format) } else { Quantity::from_milli(reached, format) })
}

impl Capacity {
    /// The capacities of a device. A name with the driver's domain takes precedence over one without.
    pub fn all(published: &[(&String, &api::DeviceCapacity)], driver: &str) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::with_capacity(published.len());
        for (name, capacity) in published {
            let full_name = full_name(name, driver);
            let known = all.iter().position(|known| known.full_name == full_name);
            if known.is_some() && !name.contains('/') {
                continue;
            }
            let policy = capacity.request_policy.as_ref();
            let new = Self {
                name: name.as_str().into(),
                full_name,
                value: read(&capacity.value),
                default: policy.and_then(|policy| policy.default.as_ref()).map(read),
                amounts: policy.map_or(ValidAmounts::Any, ValidAmounts::of),
            };
            match known {
                Some(known) => all[known] = new,
                None => all.push(new),
            }
        }
        all
    }

    /// The amount that a request consumes; `None` if the device does not offer so much. Without a requested amount, it
    /// is the default or else everything.
    pub fn consumed(&self, wanted: Option<Quantity>) -> Option<Quantity> {
        let amount = match wanted {
            Some(wanted) => self.amounts.round_up(wanted)?,
            None => self.default.unwrap_or(self.value),
        };
        Some(amount).filter(|amount| !amount.is_negative() && *amount <= self.value)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn capacity(policy: Value) -> Capacity {
        let capacity = json!({ "value": "10Gi", "requestPolicy": policy });
        let capacity: api::DeviceCapacity = serde_json::from_value(capacity).expect("a capacity");
        Capacity::all(&[(&"memory".to_owned(), &capacity)], "d").remove(0)
    }

    #[test]
    fn amounts_follow_the_policy() {
        let range = json!({ "default": "2Gi", "validRange": { "min": "1Gi", "max": "6Gi", "step": "1Gi" } });
        let values = json!({ "default": "2Gi", "validValues": ["2Gi", "4Gi"] });
        let fractions = json!({ "default": "500m", "validRange": { "min": "500m", "step": "250m" } });
        for (policy, wanted, expected) in [
            (Value::Null, None, Some("10Gi")),
            (Value::Null, Some("3Gi"), Some("3Gi")),
            (Value::Null, Some("11Gi"), None),
            (Value::Null, Some("-1"), None),
            (range.clone(), None, Some("2Gi")),
            (range.clone(), Some("1"), Some("1Gi")),
            (range.clone(), Some("2Gi"), Some("2Gi")),
            (range.clone(), Some("2049Mi"), Some("3Gi")),
            (range.clone(), Some("7Gi"), None),
            (range, Some("9223372036854775807"), None),
            (values.clone(), Some("1"), Some("2Gi")),
            (values.clone(), Some("3Gi"), Some("4Gi")),
            (values, Some("5Gi"), None),
            (fractions, Some("900m"), Some("1")),
        ] {
            let consumed =
                capacity(policy.clone()).consumed(wanted.map(|text| Quantity::parse(text).expect("a number")));
            let expected = expected.map(|text| Quantity::parse(text).expect("a number"));
            assert_eq!(consumed, expected, "{wanted:?} with {policy}");
        }
    }
}
