//! Common Expression Language: parses, type-checks and evaluates expressions, with cel-go's errors.
//!
//! Start at [`Environment::compile`]: [`parser`] builds a tree and expands [`macros`], and [`check`] finds its type
//! using the tables in [`functions`]. [`cost`] estimates the cost of a checked expression. [`kubernetes`] has the
//! environments for expressions in Kubernetes' API.
//!
//! [`Environment::program`] returns a program, which [`run`] evaluates with [`Variables`] and a [`CostBudget`]; [`library`]
//! contains the functions. [`pattern`] has the regular expressions, which other crates use too.
//!
//! The `cel` crate is not used: it needs an ANTLR runtime, has no types and no cost limits, and copies objects.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod ast;
mod check;
mod cost;
mod environment;
mod failure;
mod functions;
mod issue;
pub mod kubernetes;
mod lexer;
mod library;
mod literal;
mod macros;
mod parser;
pub mod pattern;
mod run;
#[cfg(test)]
mod tests;
mod token;
mod types;
mod value;

pub use cost::{CostRange, SizeShape};
pub use environment::Environment;
pub use failure::{CompileError, EvalError};
pub use issue::Issues;
pub use library::access::{AccessDecision, AccessRequest, Authorizer};
pub use parser::{is_identifier, is_reserved};
pub use run::{CostBudget, Program, Variables};
pub use types::Type;
pub use value::{ObjectTypeError, Value, escape};

use ast::Expr;
use check::{CheckedExpr, ExprOrigin};

/// Up to this depth, a thread's usual stack is large enough by far.
const SHALLOW: usize = 30;
/// Several times what the deepest accepted expression needs.
const DEEP_STACK: usize = 32 * 1024 * 1024;

/// A compiled expression.
#[derive(Clone, Debug)]
pub struct CompiledExpr {
    pub of: Type,
    /// The estimated cost of an evaluation, from the best to the worst case.
    pub cost: CostRange,
    /// The program, or why it cannot be evaluated: a constant in it has no value.
    pub program: Result<Program, CompileError>,
}

impl Environment {
    /// The type of a new expression, or all its errors.
    pub fn compile(&self, text: &str) -> Result<Type, Issues> {
        self.with_checked(text, ExprOrigin::New, |_, checked| checked.of)
    }

    /// The type and the estimated cost of a new expression, or why it does not compile, in the API server's words.
    pub fn estimate(&self, text: &str) -> Result<CompiledExpr, CompileError> {
        let compiled = self.with_checked(text, ExprOrigin::New, |expr, mut checked| {
            let cost = cost::estimate(expr, &mut checked.notes, self);
            CompiledExpr { of: checked.of.clone(), cost, program: Program::new(expr, checked, self) }
        });
        compiled.map_err(CompileError::Issues)
    }

    /// A program for an expression whose type must be one of `wanted` (any, if that is empty), or why there is none, in
    /// the API server's words. Errors that only apply to new expressions are ignored.
    pub fn program(&self, text: &str, wanted: &[Type]) -> Result<Program, CompileError> {
        self.program_of(text, wanted, ExprOrigin::Stored)
    }

    fn program_of(&self, text: &str, wanted: &[Type], origin: ExprOrigin) -> Result<Program, CompileError> {
        let planned = self.with_checked(text, origin, |expr, checked| {
            is_wanted(&checked.of, wanted)?;
            Program::new(expr, checked, self)
        });
        planned.map_err(CompileError::Issues)?
    }

    /// Passes a checked expression to `then`, on a sufficiently large stack.
    fn with_checked<T: Send>(
        &self,
        text: &str,
        origin: ExprOrigin,
        then: impl Fn(&Expr, CheckedExpr) -> T + Sync,
    ) -> Result<T, Issues> {
        let work = || {
            let mut expr = parser::parse(text)?;
            let count = expr.number_from(0);
            check::check(&expr, count, text, self, origin).map(|checked| then(&expr, checked))
        };
        if levels(text) <= SHALLOW {
            return work();
        }
        with_deep_stack(work).unwrap_or_else(|error| {
            let mut issues = Issues::new(text);
            issues.whole(format!("cannot start a thread for a deep expression: {error}"));
            Err(issues)
        })
    }

    /// The type of a new expression that can be evaluated, which must be one of `wanted` (any, if that is empty);
    /// otherwise the reason in the API server's words.
    pub fn compile_to(&self, text: &str, wanted: &[Type]) -> Result<Type, CompileError> {
        self.program_of(text, wanted, ExprOrigin::New).map(|program| program.result_type().clone())
    }
}

/// Returns an error if the type is not one of the wanted ones.
fn is_wanted(found: &Type, wanted: &[Type]) -> Result<(), CompileError> {
    if wanted.is_empty() || wanted.contains(found) {
        return Ok(());
    }
    Err(CompileError::ResultType { wanted: wanted.to_vec(), found: found.clone() })
}

/// Runs `work` on a separate stack that is large enough for any expression.
fn with_deep_stack<T: Send>(work: impl FnOnce() -> T + Send) -> std::io::Result<T> {
    let builder = std::thread::Builder::new().name("cel".to_owned()).stack_size(DEEP_STACK);
    std::thread::scope(|scope| match builder.spawn_scoped(scope, work)?.join() {
        Ok(result) => Ok(result),
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

/// An upper limit of the nesting depth: the number of opening brackets, and of all other characters that can start a
/// level.
fn levels(text: &str) -> usize {
    let mut open = 0_usize;
    let mut most = 0;
    for byte in text.bytes() {
        match byte {
            b'(' | b'[' | b'{' | b'?' => open += 1,
            b')' | b']' | b'}' => open = open.saturating_sub(1),
            _ => continue,
        }
        most = most.max(open);
    }
    most
}
