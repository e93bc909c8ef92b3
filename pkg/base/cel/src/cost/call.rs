//! Estimates the cost of calls. Library functions are handled first, then CEL's own functions and operators.

use super::shape::{ShapeStep, ValueOrigin};
use super::{CostAndSize, CostEstimator, CostRange, EntrySizes, PER_BYTE, VariableShapes, library, lists};
use crate::ast::{Expr, ExprKind, Literal, operator};
use crate::functions::Overload;
use crate::types::Type;

/// Parts of a regular expression per character: upstream assumes four characters per part.
const PER_PATTERN_CHARACTER: f64 = 0.25;

/// The cost of one overload without its operands, and the size of its result.
pub struct CallEstimate {
    pub cost: CostRange,
    pub size: Option<CostRange>,
}

impl CallEstimate {
    pub fn new(cost: CostRange) -> Self {
        Self { cost, size: None }
    }

    pub fn sized(cost: CostRange, size: CostRange) -> Self {
        Self { cost, size: Some(size) }
    }
}

/// An argument, or the expression before the dot.
pub struct Operand<'a> {
    pub(super) known: CostAndSize<'a>,
    pub of: Type,
    /// Its value, if it is a literal integer.
    pub int: Option<i64>,
}

impl Operand<'_> {
    pub fn size(&self) -> CostRange {
        self.known.size()
    }
}

/// The operands of a call.
pub struct CallOperands<'a> {
    pub target: Option<Operand<'a>>,
    pub args: Vec<Operand<'a>>,
    pub shapes: &'a VariableShapes,
}

impl<'a> CostEstimator<'a> {
    pub(super) fn call(
        &mut self,
        expr: &'a Expr,
        target: Option<&'a Expr>,
        function: &str,
        args: &'a [Expr],
    ) -> CostAndSize<'a> {
        let args: Vec<Operand<'a>> = args.iter().map(|arg| self.operand(arg)).collect();
        if let ("dyn", None, [arg]) = (function, target, &args[..]) {
            return CostAndSize { place: ValueOrigin::Nowhere, cost: arg.known.cost.plus(CostRange::ONE), ..arg.known };
        }
        let overloads = self.notes.overloads(expr);
        let is_member = overloads.iter().any(|overload| overload.member);
        let target = target.filter(|_| is_member).map(|target| self.operand(target));
        let call = CallOperands { target, args, shapes: self.shapes };
        let entries = call.entries(function);
        let mut known = self.of_overloads(expr, &call, &overloads);
        if let Some(target) = &call.target {
            known.cost = known.cost.plus(target.known.cost);
        }
        CostAndSize { entries, ..known }
    }

    fn operand(&mut self, expr: &'a Expr) -> Operand<'a> {
        let int = match expr.kind {
            ExprKind::Literal(Literal::Int(value)) => Some(value),
            _ => None,
        };
        Operand { known: self.visit(expr), of: self.notes.type_of(expr), int }
    }

    /// The range from the cheapest to the most expensive overload that the call may refer to.
    fn of_overloads(
        &mut self,
        expr: &Expr,
        call: &CallOperands<'a>,
        overloads: &[&'static Overload],
    ) -> CostAndSize<'a> {
        if overloads.is_empty() {
            // A field of an optional value.
            return self.at(expr, call.operands().plus(CostRange::ONE), ValueOrigin::Nowhere);
        }
        let mut cost = CostRange::EMPTY;
        let mut size = None;
        let mut place = ValueOrigin::Nowhere;
        for overload in overloads {
            let found = call.with_operands(overload);
            cost = cost.union(found.cost);
            size = match (size, found.size) {
                (Some(before), Some(found)) => Some(CostRange::union(before, found)),
                (before, found) => before.or(found),
            };
            if let (operator::INDEX, Some(Type::List(_) | Type::Map(_)), [data, _]) =
                (overload.function, overload.args.first(), &call.args[..])
            {
                size = data.known.entries.map(|entries| entries.value);
                place = self.shapes.step(data.known.place, ShapeStep::Item);
            }
            size = size.or_else(|| self.size_at(expr, place));
        }
        CostAndSize { cost, place, size, entries: None }
    }
}

impl CallOperands<'_> {
    fn operands(&self) -> CostRange {
        self.args.iter().fold(CostRange::ZERO, |sum, arg| sum.plus(arg.known.cost))
    }

    /// The sizes of the content, if the call returns a list or map.
    fn entries(&self, function: &str) -> Option<EntrySizes> {
        let (first, second) = match (function, &self.args[..]) {
            (operator::ADD, [first, second]) | (operator::CONDITIONAL, [_, first, second]) => (first, second),
            _ => return None,
        };
        Some(first.known.entries?.union(second.known.entries?))
    }

    fn with_operands(&self, overload: &Overload) -> CallEstimate {
        match (overload.function, &self.args[..]) {
            (operator::AND | operator::OR, [left, right]) => {
                let left = left.known.cost;
                let right = right.known.cost;
                CallEstimate::new(CostRange::new(left.min, left.plus(right).max))
            }
            (operator::CONDITIONAL, [condition, first, second]) => {
                let either = first.known.cost.union(second.known.cost);
                CallEstimate::sized(condition.known.cost.plus(either), first.size().union(second.size()))
            }
            _ => {
                let library = lists::estimate(self, overload).or_else(|| library::estimate(self, overload));
                let mut found = library.unwrap_or_else(|| self.standard(overload));
                found.cost = found.cost.plus(self.operands());
                found
            }
        }
    }

    fn standard(&self, overload: &Overload) -> CallEstimate {
        let scan = |size: CostRange| size.scaled(PER_BYTE);
        match (overload.function, &overload.args[..], &self.target, &self.args[..]) {
            ("format", _, Some(target), _) => CallEstimate::new(scan(target.size())),
            // Upstream's sizes overflow here, so these do too.
            ("bytes", [Type::String], _, [arg]) => {
                let size = arg.size();
                CallEstimate::sized(scan(size), CostRange::new(size.min, size.max.wrapping_mul(4)))
            }
            ("string", [Type::Bytes], _, [arg]) => {
                let size = arg.size();
                CallEstimate::sized(scan(size), CostRange::new(size.min / 4, size.max))
            }
            ("strings.quote", _, _, [arg]) => {
                let size = arg.size();
                let quoted = CostRange::new(size.min.wrapping_add(2), size.max.wrapping_mul(2).wrapping_add(2));
                CallEstimate::sized(scan(size), quoted)
            }
            ("startsWith" | "endsWith", _, _, [arg]) => CallEstimate::new(scan(arg.size())),
            (operator::IN, [_, Type::List(_)], _, [_, list]) => CallEstimate::new(list.size().scaled(1.0)),
            ("matches", _, Some(target), [pattern]) => CallEstimate::new(match_cost(target.size(), pattern.size())),
            ("contains", _, Some(target), [part]) => CallEstimate::new(scan(target.size()).times(scan(part.size()))),
            (operator::ADD, [Type::List(_), _], _, [left, right]) => {
                CallEstimate::sized(CostRange::ONE, left.size().plus(right.size()))
            }
            (operator::ADD, [Type::String | Type::Bytes, _], _, [left, right]) => {
                let size = left.size().plus(right.size());
                CallEstimate::sized(scan(size), size)
            }
            ("_<_" | "_<=_" | "_>_" | "_>=_", [Type::String | Type::Bytes, _], _, [left, right])
            | (operator::EQUAL | "_!=_", _, _, [left, right]) => {
                // The comparison ends with the shorter one.
                let most = left.size().max.min(right.size().max);
                CallEstimate::new(scan(CostRange::new(most.min(1), most)))
            }
            _ => CallEstimate::new(CostRange::ONE),
        }
    }
}

/// The cost of matching a pattern, which is not zero even for an empty text.
pub fn match_cost(text: CostRange, pattern: CostRange) -> CostRange {
    text.plus(CostRange::ONE).scaled(PER_BYTE).times(pattern.scaled(PER_PATTERN_CHARACTER))
}
