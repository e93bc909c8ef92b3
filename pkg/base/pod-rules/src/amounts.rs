//! Amounts by resource name.

use std::collections::BTreeSet;

use apimachinery::quantity::Quantity;
use serde_json::{Map, Value};

use crate::Amounts;

/// Reads a ResourceList, without invalid quantities (validation refuses those elsewhere).
pub fn amounts(list: Option<&Value>) -> Amounts {
    let list = list.and_then(Value::as_object).into_iter().flatten();
    list.filter_map(|(name, value)| Some((name.clone(), Quantity::from_value(value).ok()?))).collect()
}

pub fn to_value(amounts: &Amounts) -> Value {
    amounts.iter().map(|(name, q)| (name.clone(), Value::from(q.to_string()))).collect::<Map<_, _>>().into()
}

pub fn add(into: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        *into.entry(name.clone()).or_default() += *amount;
    }
}

pub fn subtract(from: &mut Amounts, less: &Amounts) {
    for (name, amount) in less {
        *from.entry(name.clone()).or_default() -= *amount;
    }
}

/// Only the given names.
pub fn mask(amounts: &Amounts, names: &BTreeSet<String>) -> Amounts {
    amounts.iter().filter(|(name, _)| names.contains(*name)).map(|(name, q)| (name.clone(), *q)).collect()
}

/// `cpu=1,memory=2Gi`
pub fn shown(amounts: &Amounts) -> String {
    amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>().join(",")
}
