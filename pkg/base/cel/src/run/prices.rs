//! Actual costs of calls at evaluation: the figures of cel-go and Kubernetes. They correspond to the estimates in
//! `cost`.

use crate::value::{List, Value};

/// The cost of a call, given its arguments.
pub type Price = for<'a> fn(&[Value<'a>]) -> u64;

const PER_BYTE: f64 = 0.1;

/// A multiple of the cost of examining each character or byte.
pub fn scan(size: u64, times: f64) -> u64 {
    (size as f64 * PER_BYTE * times).ceil() as u64
}

pub fn one(_: &[Value<'_>]) -> u64 {
    1
}

fn size(args: &[Value<'_>], index: usize) -> u64 {
    args.get(index).map_or(0, Value::size)
}

pub fn scan_first(args: &[Value<'_>]) -> u64 {
    scan(size(args, 0), 1.0)
}

pub fn scan_twice(args: &[Value<'_>]) -> u64 {
    scan(size(args, 0), 2.0)
}

/// Examines a whole list, including the content of its texts.
pub fn traversal(args: &[Value<'_>]) -> u64 {
    fn of(value: &Value<'_>) -> u64 {
        match value {
            Value::String(_) | Value::Bytes(_) => scan(value.size(), 1.0),
            Value::List(list) => each_item(list, of),
            _ => 1,
        }
    }
    args.first().map_or(0, of)
}

/// The sum of the items' costs.
pub fn each_item(list: &List<'_>, cost: fn(&Value<'_>) -> u64) -> u64 {
    list.iter().map(|item| item.map_or(1, |item| cost(&item))).fold(0, u64::saturating_add)
}

/// A comparison ends with the shorter value.
pub fn compared(args: &[Value<'_>]) -> u64 {
    scan(size(args, 0).min(size(args, 1)), 1.0)
}

pub fn equality(args: &[Value<'_>]) -> u64 {
    match args.first() {
        Some(Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_)) => compared(args),
        _ => 1,
    }
}

/// Comparison of texts.
pub fn order(args: &[Value<'_>]) -> u64 {
    match args.first() {
        Some(Value::String(_) | Value::Bytes(_)) => compared(args),
        _ => 1,
    }
}

/// Texts are copied; in upstream, lists are not.
pub fn sum(args: &[Value<'_>]) -> u64 {
    match args.first() {
        Some(Value::String(_) | Value::Bytes(_)) => scan(size(args, 0).saturating_add(size(args, 1)), 1.0),
        _ => 1,
    }
}

pub fn membership(args: &[Value<'_>]) -> u64 {
    match args.get(1) {
        Some(Value::List(list)) => list.len() as u64,
        _ => 1,
    }
}

/// A pattern has one part per four characters.
pub fn matching(args: &[Value<'_>]) -> u64 {
    match_cost(size(args, 0), size(args, 1))
}

pub fn match_cost(text: u64, pattern: u64) -> u64 {
    scan(text.saturating_add(1), 1.0).saturating_mul((pattern as f64 * 0.25).ceil() as u64)
}

pub fn containment(args: &[Value<'_>]) -> u64 {
    scan(size(args, 0), 1.0).saturating_mul(scan(size(args, 1), 1.0))
}

/// Conversion of text to bytes.
pub fn to_bytes(args: &[Value<'_>]) -> u64 {
    if matches!(args, [Value::String(_)]) { scan_first(args) } else { 1 }
}

/// Conversion of bytes to text.
pub fn to_text(args: &[Value<'_>]) -> u64 {
    if matches!(args, [Value::Bytes(_)]) { scan_first(args) } else { 1 }
}

/// A call that creates a list and examines this many values.
pub fn listing(steps: f64) -> u64 {
    (steps as u64).saturating_add(11)
}

pub fn copied_list(args: &[Value<'_>]) -> u64 {
    listing(size(args, 0) as f64)
}

pub fn range(args: &[Value<'_>]) -> u64 {
    match args.first() {
        Some(Value::Int(count)) => listing((*count).max(0) as f64),
        _ => 1,
    }
}

pub fn slice(args: &[Value<'_>]) -> u64 {
    match args {
        [_, Value::Int(start), Value::Int(end)] => listing(end.saturating_sub(*start).max(0) as f64),
        _ => 1,
    }
}

pub fn flattened(args: &[Value<'_>]) -> u64 {
    let depth = match args.get(1) {
        Some(Value::Int(depth)) => (*depth).max(0) as f64,
        _ => 1.0,
    };
    listing(size(args, 0) as f64 * depth)
}

/// Each item is compared with every other.
fn self_compared(args: &[Value<'_>], index: usize) -> u64 {
    let Some(Value::List(list)) = args.get(index) else { return 1 };
    let factor = match list.get(0) {
        Some(Ok(Value::String(_) | Value::Bytes(_))) => 2.0 + PER_BYTE,
        _ => 2.0,
    };
    listing((list.len() as f64).powi(2) * factor)
}

pub fn sorted(args: &[Value<'_>]) -> u64 {
    self_compared(args, 0)
}

pub fn sorted_by(args: &[Value<'_>]) -> u64 {
    self_compared(args, 1)
}

pub fn sets(args: &[Value<'_>]) -> u64 {
    size(args, 0).saturating_mul(size(args, 1)).saturating_add(1)
}

pub fn sets_twice(args: &[Value<'_>]) -> u64 {
    size(args, 0).saturating_mul(size(args, 1)).saturating_mul(2).saturating_add(1)
}

/// An authorizer check; one evaluation can contain two.
pub fn check(_: &[Value<'_>]) -> u64 {
    350_000
}

/// Parses a selector. The shortest requirement has two characters, and creates a list and an object.
pub fn selector(args: &[Value<'_>]) -> u64 {
    let length = size(args, 1);
    10 + scan(length, 1.0) + (length.div_ceil(2)).saturating_mul(50)
}

/// Tests for an address in a network; a text is parsed first.
pub fn contains_address(args: &[Value<'_>]) -> u64 {
    scan(size(args, 0).saturating_mul(2), 1.0) + reading(args)
}

pub fn contains_network(args: &[Value<'_>]) -> u64 {
    contains_address(args) + scan_first(args) + 1
}

fn reading(args: &[Value<'_>]) -> u64 {
    match args.get(1) {
        Some(Value::String(_)) => scan(size(args, 1), 1.0),
        _ => 0,
    }
}

/// Named formats cost as much as their patterns.
pub fn format(args: &[Value<'_>]) -> u64 {
    match args.first() {
        Some(Value::Format(format)) => match_cost(size(args, 1), format.pattern_size),
        _ => 1,
    }
}
