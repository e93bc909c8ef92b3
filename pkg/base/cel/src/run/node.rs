//! Steps of evaluation.

use std::sync::Arc;

use crate::library::Function;
use crate::value::Value;

#[derive(Debug)]
pub enum PlanNode {
    Constant(Value<'static>),
    /// One of the program's variables. Using it costs 1 or nothing.
    Variable {
        index: usize,
        price: u64,
    },
    /// A variable of a loop.
    Local {
        slot: usize,
        price: u64,
    },
    /// `variables.name`. With `test` only its presence is tested, which fails if its evaluation does.
    Lazy {
        name: String,
        test: bool,
    },
    Select {
        operand: Box<PlanNode>,
        key: Value<'static>,
        price: u64,
    },
    /// `has(operand.key)`.
    Has {
        operand: Box<PlanNode>,
        key: Value<'static>,
    },
    Index {
        operand: Box<PlanNode>,
        key: Box<PlanNode>,
        price: u64,
    },
    /// `operand.?key` and `operand[?key]`.
    Optional {
        operand: Box<PlanNode>,
        key: Box<PlanNode>,
    },
    Call {
        function: &'static Function,
        args: Vec<PlanNode>,
        price: bool,
    },
    And(Box<[PlanNode; 2]>),
    Or(Box<[PlanNode; 2]>),
    Conditional(Box<[PlanNode; 3]>),
    /// Whether a value is not `false`; true for an error as well.
    NotFalse(Box<PlanNode>),
    List(Vec<LiteralItem>),
    Map(Vec<(PlanNode, LiteralItem)>),
    Object {
        name: Arc<str>,
        fields: Vec<(Arc<str>, LiteralItem)>,
    },
    Loop(Box<PlannedComprehension>),
    /// Adds an item to the list that a loop builds.
    Append {
        slot: usize,
        item: Box<PlanNode>,
    },
    /// Adds an entry to the map that a loop builds; without a key, all entries of a map.
    Insert {
        slot: usize,
        key: Option<Box<PlanNode>>,
        value: Box<PlanNode>,
    },
}

/// A part of a list, a map or an object; an optional one is omitted if it has no value.
#[derive(Debug)]
pub struct LiteralItem {
    pub optional: bool,
    pub value: PlanNode,
}

/// A loop. Its accumulator is the next local variable, followed by the others.
#[derive(Debug)]
pub struct PlannedComprehension {
    pub two: bool,
    pub range: PlanNode,
    pub init: PlanNode,
    pub condition: PlanNode,
    pub step: PlanNode,
    pub result: PlanNode,
    /// Using the accumulator costs as much as computing it: it replaces an expression that upstream's tree contains
    /// twice.
    pub repeated: bool,
}

impl PlanNode {
    /// The maximum nesting depth below this step.
    pub fn levels(&self) -> usize {
        let mut most = 0;
        self.each_part(&mut |part| most = most.max(part.levels()));
        most + 1
    }

    fn each_part(&self, visit: &mut dyn FnMut(&Self)) {
        match self {
            Self::Constant(_) | Self::Variable { .. } | Self::Local { .. } | Self::Lazy { .. } => {}
            Self::Select { operand, .. } | Self::Has { operand, .. } | Self::NotFalse(operand) => visit(operand),
            Self::Index { operand, key, .. } | Self::Optional { operand, key } => {
                visit(operand);
                visit(key);
            }
            Self::Call { args, .. } => args.iter().for_each(visit),
            Self::And(parts) | Self::Or(parts) => parts.iter().for_each(visit),
            Self::Conditional(parts) => parts.iter().for_each(visit),
            Self::List(items) => items.iter().for_each(|item| visit(&item.value)),
            Self::Map(entries) => entries.iter().for_each(|(key, item)| {
                visit(key);
                visit(&item.value);
            }),
            Self::Object { fields, .. } => fields.iter().for_each(|(_, item)| visit(&item.value)),
            Self::Loop(inner) => {
                [&inner.range, &inner.init, &inner.condition, &inner.step, &inner.result].into_iter().for_each(visit);
            }
            Self::Append { item, .. } => visit(item),
            Self::Insert { key, value, .. } => key.iter().chain([value]).for_each(|part| visit(part)),
        }
    }
}
