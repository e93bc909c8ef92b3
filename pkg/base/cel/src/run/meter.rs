//! Cost limits of evaluation: upstream's figures, plus limits of time and memory where those count too little.
//! Exceeding any of them leads to the same error.

use crate::failure::EvalError;
use crate::value::Value;

/// Limit of compared values per evaluation. The cost of a comparison only depends on the size of the smaller value, not
/// on its content. This limit equals the number of parts in ten of the largest objects.
const STEPS_MAX: u64 = 2_000_000;
/// Limit of memory that one evaluation can allocate in total, in bytes.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// Cost limits for several evaluations together, and for each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostBudget {
    left: u64,
}

impl CostBudget {
    /// Limit for one evaluation.
    pub const CALL_MAX: u64 = 1_000_000;
    /// Limit for all expressions of a schema, or of a policy with its parameters, per request.
    pub const REQUEST_MAX: u64 = 10_000_000;
    /// Limit for all match conditions of a webhook or policy, per request.
    pub const CONDITIONS_MAX: u64 = 2_500_000;

    #[must_use]
    pub const fn new(total: u64) -> Self {
        Self { left: total }
    }

    /// The remaining budget.
    #[must_use]
    pub const fn left(&self) -> u64 {
        self.left
    }

    pub(super) fn spend(&mut self, cost: u64) {
        self.left = self.left.saturating_sub(cost);
    }
}

/// Adds up the cost of one evaluation.
#[derive(Debug)]
pub struct CostMeter {
    spent: u64,
    limit: u64,
    /// Whether the remaining budget is the limit.
    is_last: bool,
    steps: u64,
    bytes: usize,
    /// The last regular expression used.
    pub(crate) pattern: Option<(String, crate::pattern::Regex)>,
}

impl CostMeter {
    pub fn new(budget: &CostBudget) -> Self {
        let is_last = budget.left < CostBudget::CALL_MAX;
        let limit = budget.left.min(CostBudget::CALL_MAX);
        Self { spent: 0, limit, is_last, steps: 0, bytes: 0, pattern: None }
    }

    /// For processing a result.
    pub fn for_output() -> Self {
        Self::new(&CostBudget::new(CostBudget::CALL_MAX))
    }

    pub fn spent(&self) -> u64 {
        self.spent
    }

    pub fn pay(&mut self, cost: u64) -> Result<(), EvalError> {
        self.spent = self.spent.saturating_add(cost);
        match self.spent > self.limit {
            false => Ok(()),
            true if self.is_last => Err(EvalError::OutOfBudget),
            true => Err(EvalError::TooCostly),
        }
    }

    /// Counts work that has no cost.
    pub fn step(&mut self) -> Result<(), EvalError> {
        self.steps += 1;
        if self.steps > STEPS_MAX { Err(EvalError::TooCostly) } else { Ok(()) }
    }

    /// Reserves memory before it is allocated.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), EvalError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > BYTES_MAX { Err(EvalError::TooCostly) } else { Ok(()) }
    }

    pub fn reserve_items(&mut self, count: usize) -> Result<(), EvalError> {
        self.reserve(count.saturating_mul(size_of::<Value<'_>>()))
    }
}
