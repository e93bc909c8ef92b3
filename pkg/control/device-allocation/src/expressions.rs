//! Compiled selectors. Most claims use one of a few expressions, so each is compiled once.

use std::collections::HashMap;

use cel::{CostBudget, EvalError, Program, Variables};
use parking_lot::Mutex;

use crate::Device;

/// More expressions than a cluster has, unless somebody writes one per claim.
const KNOWN_MAX: usize = 500;

#[derive(Debug, Default)]
pub struct SelectorCache(Mutex<HashMap<String, Result<Program, cel::CompileError>>>);

impl SelectorCache {
    /// The program of an expression, or why there is none.
    pub(crate) fn get(&self, text: &str) -> Result<Program, cel::CompileError> {
        if let Some(known) = self.0.lock().get(text) {
            return known.clone();
        }
        let program = cel::kubernetes::device().program(text, &[]);
        let mut known = self.0.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(text.to_owned(), program.clone());
        program
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SelectorFailure {
    #[error(transparent)]
    Run(#[from] EvalError),
    #[error("the result is not a bool")]
    NoBool,
}

/// Whether the expression is true for a device.
pub fn is_true(program: &Program, device: &Device) -> Result<bool, SelectorFailure> {
    let variables = Variables::new().with("device", &device.view);
    let value = program.run(&variables, &mut CostBudget::new(CostBudget::CALL_MAX))?;
    value.as_bool().ok_or(SelectorFailure::NoBool)
}
