//! Errors of evaluation and compilation.

use std::borrow::Cow;

use crate::issue::Issues;
use crate::library::text::shown;
use crate::types::Type;
use crate::value::Value;

/// Why an evaluation has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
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
pub type Outcome<'a> = Result<Value<'a>, EvalError>;

impl EvalError {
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

/// Why an expression has no program, in the API server's words.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CompileError {
    /// Errors of syntax or types.
    #[error("compilation failed: {0}")]
    Issues(Issues),
    #[error("must evaluate to {} but got {}", one_of(.wanted), .found.declared())]
    ResultType { wanted: Vec<Type>, found: Type },
    /// A constant in the expression has no value.
    #[error("program instantiation failed: {0}")]
    Constant(EvalError),
}

fn one_of(types: &[Type]) -> String {
    let names: Vec<String> = types.iter().map(Type::declared).collect();
    match &names[..] {
        [one] => one.clone(),
        _ => format!("one of [{}]", names.join(" ")),
    }
}
