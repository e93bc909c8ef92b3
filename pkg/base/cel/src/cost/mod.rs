//! Estimates the cost of evaluating an expression, from the checked tree and the maximum size of the data. The figures
//! are those of cel-go and Kubernetes, on which upstream's limits are based. A single walk over the tree finds the cost
//! of each part and the size of its value.

mod call;
mod library;
mod lists;
mod range;
mod shape;

use crate::ast::{Comprehension, Element, Entry, Expr, Kind, Literal};
use crate::check::Notes;
use crate::environment::Environment;
use crate::macros;
use crate::types::Type;

pub use range::Range;
pub use shape::{Shape, Shapes};

use shape::{Step, ValueOrigin};

/// The cost of creating a list, in addition to that of its content.
const LIST: Range = Range::fixed(10);
const MAP: Range = Range::fixed(30);
const OBJECT: Range = Range::fixed(40);
/// The cost of examining a character or a byte.
const PER_BYTE: f64 = 0.1;

pub fn estimate(expr: &Expr, notes: &mut Notes, environment: &Environment) -> Range {
    Estimator { notes, shapes: environment.shapes(), locals: Vec::new() }.visit(expr).cost
}

/// Cost and size of an expression's value.
#[derive(Clone, Copy, Debug)]
struct Known<'a> {
    cost: Range,
    place: ValueOrigin<'a>,
    size: Option<Range>,
    entries: Option<Entries>,
}

/// Sizes of the content of a list or map that an expression creates.
#[derive(Clone, Copy, Debug)]
struct Entries {
    in_list: bool,
    key: Range,
    value: Range,
}

impl Entries {
    fn union(self, other: Self) -> Self {
        Self { in_list: self.in_list, key: self.key.union(other.key), value: self.value.union(other.value) }
    }
}

impl Known<'_> {
    /// A value created by the expression.
    fn made(cost: Range, size: Option<Range>) -> Self {
        Self { cost, place: ValueOrigin::Nowhere, size, entries: None }
    }

    fn size(&self) -> Range {
        self.size.unwrap_or(Range::UNKNOWN)
    }
}

/// A loop variable, or another name for a value.
struct Local<'a> {
    name: &'a str,
    /// The cost of using the name.
    cost: Range,
    place: ValueOrigin<'a>,
    size: Option<Range>,
    entries: Option<Entries>,
}

struct Estimator<'a> {
    notes: &'a mut Notes,
    shapes: &'a Shapes,
    /// Innermost last.
    locals: Vec<Local<'a>>,
}

impl<'a> Estimator<'a> {
    fn visit(&mut self, expr: &'a Expr) -> Known<'a> {
        match &expr.kind {
            Kind::Literal(literal) => Known::made(Range::ZERO, Some(Range::fixed(literal_size(literal)))),
            Kind::Ident(name) => self.named(expr, name),
            Kind::Select { operand, field, test } => self.select(expr, operand, field, *test),
            Kind::Call { target, function, args } => self.call(expr, target.as_deref(), function, args),
            Kind::List(elements) => self.list(elements),
            Kind::Map(entries) => self.map(entries),
            Kind::Object { fields, .. } => {
                let parts = fields.iter().map(|field| self.visit(&field.value).cost);
                Known::made(parts.fold(OBJECT, Range::plus), None)
            }
            Kind::Comprehension(inner) if is_bind(inner) => self.bind(inner),
            Kind::Comprehension(inner) => self.comprehension(inner),
            Kind::Error => Known::made(Range::ZERO, None),
        }
    }

    /// The size of a value in the data, or of a type whose values all have the same size.
    fn size_at(&mut self, expr: &Expr, place: ValueOrigin<'_>) -> Option<Range> {
        let most = place.most().map(|most| Range::new(0, most));
        most.or_else(|| is_scalar(&self.notes.type_of(expr)).then_some(Range::ONE))
    }

    fn at(&mut self, expr: &Expr, cost: Range, place: ValueOrigin<'a>) -> Known<'a> {
        Known { cost, place, size: self.size_at(expr, place), entries: None }
    }

    fn named(&mut self, expr: &Expr, name: &str) -> Known<'a> {
        let name = name.strip_prefix('.').unwrap_or(name);
        let Some(local) = self.locals.iter().rposition(|local| local.name == name) else {
            let place = self.shapes.variable(name);
            return self.at(expr, Range::ONE, place);
        };
        let Local { cost, place, size, entries, .. } = self.locals[local];
        let size = self.size_at(expr, place).or(size);
        Known { cost, place, size, entries }
    }

    fn select(&mut self, expr: &Expr, operand: &'a Expr, field: &str, test: bool) -> Known<'a> {
        if let Some(name) = self.notes.name(expr).map(str::to_owned) {
            return self.named(expr, &name);
        }
        let known = self.visit(operand);
        if test {
            // Kubernetes does not charge for the presence test itself.
            return self.at(expr, known.cost, ValueOrigin::Nowhere);
        }
        let step = match self.notes.type_of(operand) {
            Type::Map(_) | Type::Object(_) => Range::ONE,
            _ => Range::ZERO,
        };
        let place = self.shapes.step(known.place, Step::Field(field));
        self.at(expr, known.cost.plus(step), place)
    }

    fn list(&mut self, elements: &'a [Element]) -> Known<'a> {
        let mut cost = LIST;
        let mut value = Range::EMPTY;
        for element in elements {
            let known = self.visit(&element.value);
            cost = cost.plus(known.cost);
            value = value.union(known.size());
        }
        if elements.is_empty() {
            value = Range::ZERO;
        }
        let entries = Entries { in_list: true, key: Range::ONE, value };
        Known { entries: Some(entries), ..Known::made(cost, Some(Range::fixed(elements.len() as u64))) }
    }

    fn map(&mut self, entries: &'a [Entry]) -> Known<'a> {
        let mut cost = MAP;
        let mut key = Range::EMPTY;
        let mut value = Range::EMPTY;
        for entry in entries {
            let known_key = self.visit(&entry.key);
            let known_value = self.visit(&entry.value);
            cost = cost.plus(known_key.cost).plus(known_value.cost);
            (key, value) = (key.union(known_key.size()), value.union(known_value.size()));
        }
        if entries.is_empty() {
            (key, value) = (Range::ZERO, Range::ZERO);
        }
        let of_all = Entries { in_list: false, key, value };
        Known { entries: Some(of_all), ..Known::made(cost, Some(Range::fixed(entries.len() as u64))) }
    }

    /// Gives a value another name. In the tree this is a loop over an empty list, which affects the cost.
    fn bind(&mut self, bind: &'a Comprehension) -> Known<'a> {
        let Known { cost, place, size, entries } = self.visit(&bind.init);
        // Expressions that occur twice in upstream's tree are named once in ours, so each use costs as much as the
        // expression itself.
        let is_repeated = bind.accumulator == macros::REPEATED;
        let (own, named) = if is_repeated { (Range::ZERO, cost) } else { (LIST.plus(cost), Range::ONE) };
        self.locals.push(Local { name: &bind.accumulator, cost: named, place, size, entries });
        let result = self.visit(&bind.result);
        self.locals.pop();
        Known { entries: result.entries, ..Known::made(own.plus(result.cost), result.size) }
    }

    fn comprehension(&mut self, inner: &'a Comprehension) -> Known<'a> {
        let range = self.visit(&inner.range);
        let init = self.visit(&inner.init);
        let outside = self.locals.len();
        let Known { place, size, entries, .. } = init;
        self.locals.push(Local { name: &inner.accumulator, cost: Range::ONE, place, size, entries });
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
            Kind::Literal(_) => Known::made(cost, init.size),
            Kind::List(_) | Kind::Map(_) => Known { entries: step.entries, ..Known::made(cost, Some(count)) },
            _ => Known::made(cost, None),
        }
    }

    /// The variables of a loop: key or index and value, or only an item.
    fn push_variables(&mut self, inner: &'a Comprehension, range: &Known<'a>) {
        let in_list = match range.entries {
            Some(entries) => entries.in_list,
            None => matches!(self.notes.type_of(&inner.range), Type::List(_)),
        };
        let key = (if in_list { Step::Position } else { Step::Key }, range.entries.map(|entries| entries.key));
        let value = (Step::Item, range.entries.map(|entries| entries.value));
        let steps = match (inner.variables.len(), in_list) {
            (1, true) => [value, value],
            _ => [key, value],
        };
        for (name, (step, size)) in inner.variables.iter().zip(steps) {
            let place = self.shapes.step(range.place, step);
            self.locals.push(Local { name, cost: Range::ONE, place, size, entries: None });
        }
    }
}

fn is_bind(inner: &Comprehension) -> bool {
    matches!(&inner.range.kind, Kind::List(elements) if elements.is_empty())
        && matches!(inner.condition.kind, Kind::Literal(Literal::Bool(false)))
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
