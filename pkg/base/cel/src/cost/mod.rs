//! Estimates the cost of evaluating an expression, from the checked tree and the maximum size of the data. The figures
//! are those of cel-go and Kubernetes, on which upstream's limits are based. A single walk over the tree finds the cost
//! of each part and the size of its value.

mod call;
mod library;
mod lists;
mod range;
mod shape;

use crate::ast::{Comprehension, Expr, ExprKind, ListElement, Literal, MapEntry};
use crate::check::TypeInfoTable;
use crate::environment::Environment;
use crate::macros;
use crate::types::Type;

pub use range::CostRange;
pub use shape::{SizeShape, VariableShapes};

use shape::{ShapeStep, ValueOrigin};

/// The cost of creating a list, in addition to that of its content.
const LIST: CostRange = CostRange::fixed(10);
const MAP: CostRange = CostRange::fixed(30);
const OBJECT: CostRange = CostRange::fixed(40);
/// The cost of examining a character or a byte.
const PER_BYTE: f64 = 0.1;

pub fn estimate(expr: &Expr, notes: &mut TypeInfoTable, environment: &Environment) -> CostRange {
    CostEstimator { notes, shapes: environment.shapes(), locals: Vec::new() }.visit(expr).cost
}

/// Cost and size of an expression's value.
#[derive(Clone, Copy, Debug)]
struct CostAndSize<'a> {
    cost: CostRange,
    place: ValueOrigin<'a>,
    size: Option<CostRange>,
    entries: Option<EntrySizes>,
}

/// Sizes of the content of a list or map that an expression creates.
#[derive(Clone, Copy, Debug)]
struct EntrySizes {
    in_list: bool,
    key: CostRange,
    value: CostRange,
}

impl EntrySizes {
    fn union(self, other: Self) -> Self {
        Self { in_list: self.in_list, key: self.key.union(other.key), value: self.value.union(other.value) }
    }
}

impl CostAndSize<'_> {
    /// A value created by the expression.
    fn made(cost: CostRange, size: Option<CostRange>) -> Self {
        Self { cost, place: ValueOrigin::Nowhere, size, entries: None }
    }

    fn size(&self) -> CostRange {
        self.size.unwrap_or(CostRange::UNKNOWN)
    }
}

/// A loop variable, or another name for a value.
struct LocalEstimate<'a> {
    name: &'a str,
    /// The cost of using the name.
    cost: CostRange,
    place: ValueOrigin<'a>,
    size: Option<CostRange>,
    entries: Option<EntrySizes>,
}

struct CostEstimator<'a> {
    notes: &'a mut TypeInfoTable,
    shapes: &'a VariableShapes,
    /// Innermost last.
    locals: Vec<LocalEstimate<'a>>,
}

impl<'a> CostEstimator<'a> {
    fn visit(&mut self, expr: &'a Expr) -> CostAndSize<'a> {
        match &expr.kind {
            ExprKind::Literal(literal) => {
                CostAndSize::made(CostRange::ZERO, Some(CostRange::fixed(literal_size(literal))))
            }
            ExprKind::Ident(name) => self.named(expr, name),
            ExprKind::Select { operand, field, test } => self.select(expr, operand, field, *test),
            ExprKind::Call { target, function, args } => self.call(expr, target.as_deref(), function, args),
            ExprKind::List(elements) => self.list(elements),
            ExprKind::Map(entries) => self.map(entries),
            ExprKind::Object { fields, .. } => {
                let parts = fields.iter().map(|field| self.visit(&field.value).cost);
                CostAndSize::made(parts.fold(OBJECT, CostRange::plus), None)
            }
            ExprKind::Comprehension(inner) if is_bind(inner) => self.bind(inner),
            ExprKind::Comprehension(inner) => self.comprehension(inner),
            ExprKind::Error => CostAndSize::made(CostRange::ZERO, None),
        }
    }

    /// The size of a value in the data, or of a type whose values all have the same size.
    fn size_at(&mut self, expr: &Expr, place: ValueOrigin<'_>) -> Option<CostRange> {
        let most = place.most().map(|most| CostRange::new(0, most));
        most.or_else(|| is_scalar(&self.notes.type_of(expr)).then_some(CostRange::ONE))
    }

    fn at(&mut self, expr: &Expr, cost: CostRange, place: ValueOrigin<'a>) -> CostAndSize<'a> {
        CostAndSize { cost, place, size: self.size_at(expr, place), entries: None }
    }

    fn named(&mut self, expr: &Expr, name: &str) -> CostAndSize<'a> {
        let name = name.strip_prefix('.').unwrap_or(name);
        let Some(local) = self.locals.iter().rposition(|local| local.name == name) else {
            let place = self.shapes.variable(name);
            return self.at(expr, CostRange::ONE, place);
        };
        let LocalEstimate { cost, place, size, entries, .. } = self.locals[local];
        let size = self.size_at(expr, place).or(size);
        CostAndSize { cost, place, size, entries }
    }

    fn select(&mut self, expr: &Expr, operand: &'a Expr, field: &str, test: bool) -> CostAndSize<'a> {
        if let Some(name) = self.notes.name(expr).map(str::to_owned) {
            return self.named(expr, &name);
        }
        let known = self.visit(operand);
        if test {
            // Kubernetes does not charge for the presence test itself.
            return self.at(expr, known.cost, ValueOrigin::Nowhere);
        }
        let step = match self.notes.type_of(operand) {
            Type::Map(_) | Type::Object(_) => CostRange::ONE,
            _ => CostRange::ZERO,
        };
        let place = self.shapes.step(known.place, ShapeStep::Field(field));
        self.at(expr, known.cost.plus(step), place)
    }

    fn list(&mut self, elements: &'a [ListElement]) -> CostAndSize<'a> {
        let mut cost = LIST;
        let mut value = CostRange::EMPTY;
        for element in elements {
            let known = self.visit(&element.value);
            cost = cost.plus(known.cost);
            value = value.union(known.size());
        }
        if elements.is_empty() {
            value = CostRange::ZERO;
        }
        let entries = EntrySizes { in_list: true, key: CostRange::ONE, value };
        CostAndSize { entries: Some(entries), ..CostAndSize::made(cost, Some(CostRange::fixed(elements.len() as u64))) }
    }

    fn map(&mut self, entries: &'a [MapEntry]) -> CostAndSize<'a> {
        let mut cost = MAP;
        let mut key = CostRange::EMPTY;
        let mut value = CostRange::EMPTY;
        for entry in entries {
            let known_key = self.visit(&entry.key);
            let known_value = self.visit(&entry.value);
            cost = cost.plus(known_key.cost).plus(known_value.cost);
            (key, value) = (key.union(known_key.size()), value.union(known_value.size()));
        }
        if entries.is_empty() {
            (key, value) = (CostRange::ZERO, CostRange::ZERO);
        }
        let of_all = EntrySizes { in_list: false, key, value };
        CostAndSize { entries: Some(of_all), ..CostAndSize::made(cost, Some(CostRange::fixed(entries.len() as u64))) }
    }

    /// Gives a value another name. In the tree this is a loop over an empty list, which affects the cost.
    fn bind(&mut self, bind: &'a Comprehension) -> CostAndSize<'a> {
        let CostAndSize { cost, place, size, entries } = self.visit(&bind.init);
        // Expressions that occur twice in upstream's tree are named once in ours, so each use costs as much as the
        // expression itself.
        let is_repeated = bind.accumulator == macros::REPEATED;
        let (own, named) = if is_repeated { (CostRange::ZERO, cost) } else { (LIST.plus(cost), CostRange::ONE) };
        self.locals.push(LocalEstimate { name: &bind.accumulator, cost: named, place, size, entries });
        let result = self.visit(&bind.result);
        self.locals.pop();
        CostAndSize { entries: result.entries, ..CostAndSize::made(own.plus(result.cost), result.size) }
    }

    fn comprehension(&mut self, inner: &'a Comprehension) -> CostAndSize<'a> {
        let range = self.visit(&inner.range);
        let init = self.visit(&inner.init);
        let outside = self.locals.len();
        let CostAndSize { place, size, entries, .. } = init;
        self.locals.push(LocalEstimate { name: &inner.accumulator, cost: CostRange::ONE, place, size, entries });
        self.push_variables(inner, &range);
        let condition = self.visit(&inner.condition);
        let step = self.visit(&inner.step);
        self.locals.truncate(outside + 1);
        let result = self.visit(&inner.result);
        self.locals.truncate(outside);
        let count = range.size();
        let loops = count.times(step.cost.plus(condition.cost));
        let cost = range.cost.plus(init.cost).plus(result.cost).plus(loops);
        match inner.init.kind {
            ExprKind::Literal(_) => CostAndSize::made(cost, init.size),
            ExprKind::List(_) | ExprKind::Map(_) => {
                CostAndSize { entries: step.entries, ..CostAndSize::made(cost, Some(count)) }
            }
            _ => CostAndSize::made(cost, None),
        }
    }

    /// The variables of a loop: key or index and value, or only an item.
    fn push_variables(&mut self, inner: &'a Comprehension, range: &CostAndSize<'a>) {
        let in_list = match range.entries {
            Some(entries) => entries.in_list,
            None => matches!(self.notes.type_of(&inner.range), Type::List(_)),
        };
        let key =
            (if in_list { ShapeStep::Position } else { ShapeStep::Key }, range.entries.map(|entries| entries.key));
        let value = (ShapeStep::Item, range.entries.map(|entries| entries.value));
        let steps = match (inner.variables.len(), in_list) {
            (1, true) => [value, value],
            _ => [key, value],
        };
        for (name, (step, size)) in inner.variables.iter().zip(steps) {
            let place = self.shapes.step(range.place, step);
            self.locals.push(LocalEstimate { name, cost: CostRange::ONE, place, size, entries: None });
        }
    }
}

fn is_bind(inner: &Comprehension) -> bool {
    matches!(&inner.range.kind, ExprKind::List(elements) if elements.is_empty())
        && matches!(inner.condition.kind, ExprKind::Literal(Literal::Bool(false)))
        && inner.accumulator != macros::ACCUMULATOR
}

fn literal_size(literal: &Literal) -> u64 {
    let size = match literal {
        Literal::String(text) => text.chars().count(),
        Literal::Bytes(bytes) => bytes.len(),
        _ => 1,
    };
    size as u64
}

/// Whether all values of the type have the same size.
fn is_scalar(of: &Type) -> bool {
    match of {
        Type::Bool | Type::Double | Type::Duration | Type::Int | Type::Timestamp | Type::Uint => true,
        Type::Optional(value) => is_scalar(value),
        _ => false,
    }
}
