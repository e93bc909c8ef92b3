//! Why an expression has no program, in the API server's words.

use crate::failure::Failure;
use crate::issue::Issues;
use crate::types::Type;

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CompileError {
    /// Errors of syntax or types.
    #[error("compilation failed: {0}")]
    Issues(Issues),
    #[error("must evaluate to {} but got {}", one_of(.wanted), .found.declared())]
    ResultType { wanted: Vec<Type>, found: Type },
    /// A constant in the expression has no value.
    #[error("program instantiation failed: {0}")]
    Constant(Failure),
}

fn one_of(types: &[Type]) -> String {
    let names: Vec<String> = types.iter().map(Type::declared).collect();
    match &names[..] {
        [one] => one.clone(),
        _ => format!("one of [{}]", names.join(" ")),
    }
}
