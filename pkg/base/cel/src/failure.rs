//! Errors of evaluation.

use std::borrow::Cow;

use crate::library::text::shown;
use crate::value::Value;

/// Why an evaluation has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// An error in cel-go's words. `&&`, `||` and quantifiers may not need the value.
    #[error("{0}")]
    Error(Cow<'static, str>),
    /// The function has no overload for these arguments. The call adds the function's name.
    #[error("no such overload")]
    Misfit,
    /// A single evaluation exceeded its cost limit.
    #[error("operation cancelled: actual cost limit exceeded")]
    TooCostly,
    /// The budget shared by several evaluations is used up.
    #[error("running out of cost budget")]
    OutOfBudget,
}

/// The result of evaluating a part.
pub type Outcome<'a> = Result<Value<'a>, Failure>;

impl Failure {
    pub(crate) fn error(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Error(text.into())
    }

    pub(crate) fn no_such_key(key: &Value<'_>) -> Self {
        Self::error(format!("no such key: {}", shown(key)))
    }

    /// Whether it ends the evaluation, whatever the results of other parts.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::TooCostly | Self::OutOfBudget)
    }
}
