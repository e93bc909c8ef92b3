//! Cost estimates for version 3 of the list extensions, and for sets.

use super::call::{CallEstimate, CallOperands};
use super::{CostRange, LIST, PER_BYTE};
use crate::functions::Overload;
use crate::types::Type;

pub fn estimate(call: &CallOperands<'_>, overload: &Overload) -> Option<CallEstimate> {
    let target = call.target.as_ref();
    let args = &call.args[..];
    let sets = |factor| match args {
        [first, second] => {
            Some(CallEstimate::new(first.size().times(second.size()).scaled(factor).plus(CostRange::ONE)))
        }
        _ => None,
    };
    let found = match (overload.function, overload.args.first()?) {
        ("sets.contains" | "sets.intersects", _) => return sets(1.0),
        ("sets.equivalent", _) => return sets(2.0),
        ("lists.range", _) => copy(CostRange::fixed(whole(args.first()?.int, u64::MAX)), 1.0),
        ("slice", _) => {
            let start = whole(args.first()?.int, 0);
            let end = whole(args.get(1)?.int, target?.size().max);
            // As upstream: a range that ends before it starts counts as huge.
            copy(CostRange::fixed(end.wrapping_sub(start)), 1.0)
        }
        ("reverse", Type::List(_)) => copy(target?.size(), 1.0),
        ("flatten", _) => {
            let depth = args.first().map_or(1, |depth| whole(depth.int, u64::MAX));
            copy(target?.size(), depth as f64)
        }
        ("distinct", _) => copy(squared(target?.size()), 2.0),
        ("sort", Type::List(item)) => copy(squared(target?.size()), comparison(item)),
        ("@sortByAssociatedKeys", _) => match overload.args.get(1) {
            Some(Type::List(key)) => copy(squared(args.first()?.size()), comparison(key)),
            _ => return None,
        },
        _ => return None,
    };
    Some(found)
}

/// The value of a non-negative literal; `otherwise` if it is not a literal.
fn whole(literal: Option<i64>, otherwise: u64) -> u64 {
    literal.map_or(otherwise, |value| u64::try_from(value).unwrap_or(0))
}

/// A new list with this many items.
fn copy(size: CostRange, factor: f64) -> CallEstimate {
    CallEstimate::sized(size.scaled(factor).plus(CostRange::ONE).plus(LIST), size)
}

fn squared(size: CostRange) -> CostRange {
    size.times(size)
}

/// The cost of comparing two items.
fn comparison(item: &Type) -> f64 {
    match item {
        Type::String | Type::Bytes => 2.0 + PER_BYTE,
        _ => 2.0,
    }
}
