//! Evaluation: a [`Program`] is a compiled expression, [`Variables`] are its data, and [`CostBudget`] limits its cost.
//!
//! [`plan`] converts a checked tree to steps once, and [`machine`] executes them. Values borrow the JSON data and read
//! them through their declared types, so no objects are copied.

mod lookup;
mod machine;
mod meter;
mod node;
mod plan;
pub mod prices;
mod variables;

use std::sync::Arc;

pub use meter::{CostBudget, CostMeter};
pub use prices::{Price, one};
pub use variables::Variables;

use crate::check::CheckedExpr;
use crate::environment::Environment;
use crate::failure::{CompileError, EvalError, Outcome};
use crate::types::Type;
use crate::value::ValueReader;
use crate::{Expr, with_deep_stack};
use machine::Interpreter;
use node::PlanNode;

/// Nesting depth for which any stack is large enough.
const LEVELS_SHALLOW: usize = 60;
/// Nesting depth for which our own stack is large enough several times over.
const LEVELS_DEEP: usize = 2_000;
/// Total depth limit, including variables that refer to other variables.
const LEVELS_MAX: usize = 100_000;

/// A compiled expression. It can be evaluated any number of times, also concurrently.
#[derive(Clone, Debug)]
pub struct Program(Arc<ProgramData>);

#[derive(Debug)]
struct ProgramData {
    of: Type,
    root: PlanNode,
    levels: usize,
    /// The variables of the expression, and how they are read.
    variables: Vec<(String, ValueReader)>,
}

impl Program {
    pub(crate) fn new(expr: &Expr, checked: CheckedExpr, environment: &Environment) -> Result<Self, CompileError> {
        let of = checked.of.clone();
        let planned = plan::plan(expr, &checked.notes, environment).map_err(CompileError::Constant)?;
        let levels = planned.root.levels();
        Ok(Self(Arc::new(ProgramData { of, root: planned.root, levels, variables: planned.variables })))
    }

    /// The type of the result.
    #[must_use]
    pub fn result_type(&self) -> &Type {
        &self.0.of
    }

    /// Whether the expression refers to a variable.
    #[must_use]
    pub fn uses(&self, name: &str) -> bool {
        self.0.variables.iter().any(|(known, _)| known == name)
    }

    /// Evaluates the expression. Its cost is subtracted from the budget even if it fails.
    pub fn run<'a>(&'a self, variables: &Variables<'a>, budget: &mut CostBudget) -> Outcome<'a> {
        self.run_within(variables, budget, &mut EvalDepth { free: LEVELS_SHALLOW, open: 0 })
    }

    /// Evaluates it within another evaluation, on a new stack if necessary.
    fn run_within<'a>(
        &'a self,
        variables: &Variables<'a>,
        budget: &mut CostBudget,
        levels: &mut EvalDepth,
    ) -> Outcome<'a> {
        let needed = self.0.levels;
        if levels.open + needed > LEVELS_MAX {
            return Err(EvalError::error("expression is nested too deep to be evaluated"));
        }
        if needed > levels.free {
            let mut own = EvalDepth { free: LEVELS_DEEP.max(needed), open: levels.open };
            let run = || self.run_within(variables, budget, &mut own);
            return with_deep_stack(run).unwrap_or_else(|error| {
                Err(EvalError::error(format!("cannot start a thread for a deep expression: {error}")))
            });
        }
        let inside = EvalDepth { free: levels.free - needed, open: levels.open + needed };
        Interpreter::new(&self.0.variables, variables, budget, inside).run(&self.0.root)
    }
}

/// The current depth of evaluation.
#[derive(Clone, Copy, Debug)]
struct EvalDepth {
    /// Remaining depth on this stack.
    free: usize,
    open: usize,
}
