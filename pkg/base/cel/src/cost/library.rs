//! Cost estimates for Kubernetes' own functions, and for standard functions to which it assigns its own costs. They
//! decide which expressions are refused, so they must not change.

use super::call::{CallEstimate, CallOperands, Operand, match_cost};
use super::shape::{ShapeStep, ValueOrigin};
use super::{CostRange, LIST, OBJECT, PER_BYTE};
use crate::ast::operator;
use crate::functions::Overload;
use crate::types::Type;

/// An authorizer check; an expression can contain two.
const CHECK: CostRange = CostRange::fixed(350_000);
/// Bytes of an IPv4 or IPv6 address.
const ADDRESS: CostRange = CostRange::new(4, 16);
/// The longest pattern of a named format, as cost per byte of text.
const NAMED_FORMAT: f64 = 128.0 * 0.25;
/// The longest name of a format.
const FORMAT_NAME_MAX: u64 = 64;
/// Maximum number of values of a device attribute.
const ATTRIBUTE_VALUES_MAX: u64 = 48;

pub fn estimate(call: &CallOperands<'_>, overload: &Overload) -> Option<CallEstimate> {
    let target = call.target.as_ref();
    let args = &call.args[..];
    let scan = |operand: &Operand<'_>| operand.size().scaled(PER_BYTE);
    let found = match overload.function {
        "check" => CallEstimate::new(CHECK),
        "fieldSelector" | "labelSelector" => CallEstimate::new(selector(args.first()?.size())),
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => CallEstimate::new(each(call, target?)),
        "cidr" | "isCIDR" | "isIP" | "quantity" | "isQuantity" | "semver" | "isSemver" => {
            CallEstimate::new(scan(args.first()?))
        }
        // The address of a network is already parsed.
        "ip" => CallEstimate::new(args.first().map_or(CostRange::ONE, scan)),
        "ip.isCanonical" => CallEstimate::new(args.first()?.size().scaled(2.0 * PER_BYTE)),
        "url" | "jsonpatch.escapeKey" => CallEstimate::sized(scan(args.first()?), args.first()?.size()),
        "lowerAscii" | "upperAscii" | "substring" | "trim" => CallEstimate::sized(scan(target?), target?.size()),
        "replace" => replace(target?.size(), args.first()?.size(), args.get(1)?.size()),
        "split" => {
            let text = target?.size();
            // Without a limit, every character may become a separate part.
            let most = args.get(1).and_then(|limit| limit.int).map_or(text.max, i64::cast_unsigned);
            CallEstimate::sized(text.scaled(2.0 * PER_BYTE), CostRange::new(0, most))
        }
        "join" => {
            let size = joined(call, target?);
            CallEstimate::sized(size.scaled(PER_BYTE), size)
        }
        "find" | "findAll" => {
            let text = target?.size();
            CallEstimate::sized(match_cost(text, args.first()?.size()), CostRange::new(0, text.max))
        }
        "containsIP" | "containsCIDR" => CallEstimate::new(contains(overload, args.first()?)),
        "validate" => CallEstimate::new(scan(args.first()?).scaled(NAMED_FORMAT)),
        "includes" => CallEstimate::new(CostRange::new(0, ATTRIBUTE_VALUES_MAX)),
        operator::EQUAL => return equal(args),
        _ => return None,
    };
    Some(found)
}

/// Parses a selector into requirements, the shortest of which has two characters.
fn selector(text: CostRange) -> CostRange {
    let requirements = text.scaled(0.5).scaled((LIST.max + OBJECT.max) as f64);
    LIST.plus(text.scaled(PER_BYTE)).plus(requirements)
}

/// Examines each item of a list, or each character of a text.
fn each(call: &CallOperands<'_>, target: &Operand<'_>) -> CostRange {
    let Type::List(item) = &target.of else { return target.size().scaled(PER_BYTE) };
    let item = match item.as_ref() {
        Type::String | Type::Bytes => CostRange::ONE.plus(item_size(call, target).scaled(PER_BYTE)),
        _ => CostRange::ONE,
    };
    target.size().times(item)
}

/// The size of a list's items, as far as it is known from the data.
fn item_size(call: &CallOperands<'_>, list: &Operand<'_>) -> CostRange {
    match list.known.place {
        ValueOrigin::Nowhere => CostRange::UNKNOWN,
        place => {
            call.shapes.step(place, ShapeStep::Item).most().map_or(CostRange::UNKNOWN, |most| CostRange::new(0, most))
        }
    }
}

fn joined(call: &CallOperands<'_>, list: &Operand<'_>) -> CostRange {
    let count = list.size();
    let items = match list.of {
        Type::List(_) => count.times(item_size(call, list)),
        _ => CostRange::ZERO,
    };
    let between = CostRange::new(count.min.saturating_sub(1), count.max.saturating_sub(1));
    call.args.first().map_or(items, |separator| items.plus(separator.size().times(between)))
}

/// Replaces `from` in a text by `to`.
fn replace(text: CostRange, from: CostRange, to: CostRange) -> CallEstimate {
    // An empty `from` matches around each character, any other as often as it fits into the text.
    let often = |text: u64, from: u64| (text as f64 / from as f64).ceil() as u64;
    let (most, kept_most) = match () {
        () if from.min == 0 => (text.max.saturating_add(1), text.max),
        () if to.max <= from.min => (0, text.max),
        () => (often(text.max, from.min), 0),
    };
    let (least, kept_least) = match () {
        () if from.max == 0 => (text.min.saturating_add(1), text.min),
        () if from.max <= to.min => (0, text.min),
        () => (often(text.min, from.max), 0),
    };
    let size = CostRange::new(least, most).times(to).plus(CostRange::new(kept_least, kept_most));
    CallEstimate::sized(text.scaled(2.0 * PER_BYTE), size)
}

/// Tests whether a network contains an address or another network; texts are parsed first.
fn contains(overload: &Overload, arg: &Operand<'_>) -> CostRange {
    let mut cost = ADDRESS.plus(ADDRESS).scaled(PER_BYTE);
    if overload.function == "containsCIDR" {
        cost = cost.plus(ADDRESS.scaled(PER_BYTE)).plus(CostRange::ONE);
    }
    match overload.args.get(1) {
        Some(Type::String) => cost.plus(arg.size().scaled(PER_BYTE)),
        _ => cost,
    }
}

/// Equality of Kubernetes' own types.
fn equal(args: &[Operand<'_>]) -> Option<CallEstimate> {
    let [left, right] = args else { return None };
    if left.of != right.of {
        return None;
    }
    let cost = match &left.of {
        Type::Opaque("net.IP" | "net.CIDR") => CostRange::ONE,
        Type::Object(name) => match name.as_ref() {
            "kubernetes.NamedFormat" => CostRange::new(1, FORMAT_NAME_MAX).scaled(PER_BYTE),
            "kubernetes.URL" => CostRange::new(1, right.known.size.map_or(1, |size| size.max)).scaled(PER_BYTE),
            "kubernetes.Quantity" | "kubernetes.Semver" => CostRange::ONE,
            name if name.starts_with("kubernetes.authorization.") => CostRange::ONE,
            _ => return None,
        },
        _ => return None,
    };
    Some(CallEstimate::new(cost))
}
