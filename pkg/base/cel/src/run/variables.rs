//! The data for an expression.

use std::sync::{Arc, OnceLock};

use serde_json::Value as Json;

use super::{CostBudget, EvalDepth, Program};
use crate::failure::{EvalError, Outcome};
use crate::library::access::{AccessCheck, AccessCheckStage, AccessRequest, Authorizer};
use crate::value::{Value, ValueReader};

/// The data for an expression, by name. They are borrowed for as long as the results are used.
///
/// ```
/// # use cel::{Budget, Variables, kubernetes};
/// let program = kubernetes::schema().program("self.replicas > 1", &[cel::Type::Bool])?;
/// let data = serde_json::json!({ "replicas": 3 });
/// let variables = Variables::new().with("self", &data);
/// let result = program.run(&variables, &mut Budget::new(Budget::REQUEST_MAX));
/// assert_eq!(result.map(|value| value.as_bool()), Ok(Some(true)));
/// # Ok::<(), String>(())
/// ```
#[derive(Debug, Default)]
pub struct Variables<'a> {
    data: Vec<(&'a str, Option<&'a Json>)>,
    lazy: Vec<LazyVariable<'a>>,
    authorizer: Option<(&'a dyn Authorizer, &'a AccessRequest)>,
}

/// A field of `variables`, which is evaluated at its first use and then kept.
#[derive(Debug)]
struct LazyVariable<'a> {
    name: &'a str,
    program: &'a Program,
    value: OnceLock<Outcome<'a>>,
}

impl<'a> Variables<'a> {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds data. Without data the variable is `null`, or has no value if it is optional.
    #[must_use]
    pub fn with(mut self, name: &'a str, data: impl Into<Option<&'a Json>>) -> Self {
        self.data.push((name, data.into()));
        self
    }

    /// Adds `variables.name`. The program may only refer to those that were added before.
    #[must_use]
    pub fn with_lazy(mut self, name: &'a str, program: &'a Program) -> Self {
        self.lazy.push(LazyVariable { name, program, value: OnceLock::new() });
        self
    }

    /// Adds `authorizer`, and `authorizer.requestResource`, which checks `request`.
    #[must_use]
    pub fn with_authorizer(mut self, authorizer: &'a dyn Authorizer, request: &'a AccessRequest) -> Self {
        self.authorizer = Some((authorizer, request));
        self
    }

    pub(super) fn read(&self, name: &str, reader: &'a ValueReader) -> Outcome<'a> {
        if let Some((_, data)) = self.data.iter().find(|(known, _)| *known == name) {
            return match (data, reader) {
                (Some(json), _) => reader.read(json),
                (None, ValueReader::Optional(_)) => Ok(Value::Optional(None)),
                (None, _) => Ok(Value::Null),
            };
        }
        let check =
            |stage, access| Ok(Value::Check(Arc::new(AccessCheck { stage, access, authorizer: self.authorizer()? })));
        match (name, self.authorizer) {
            ("authorizer", Some(_)) => check(AccessCheckStage::Authorizer, AccessRequest::default()),
            ("authorizer.requestResource", Some((_, request))) => check(AccessCheckStage::Resource, request.clone()),
            _ => Err(EvalError::error(format!("no such attribute(s): {name}"))),
        }
    }

    fn authorizer(&self) -> Result<&'a dyn Authorizer, EvalError> {
        let found = self.authorizer.map(|(authorizer, _)| authorizer);
        found.ok_or_else(|| EvalError::error("no such attribute(s): authorizer"))
    }

    /// The value of `variables.name`.
    pub(super) fn lazy(&self, name: &str, budget: &mut CostBudget, levels: &mut EvalDepth) -> Outcome<'a> {
        let found = self.lazy.iter().find(|lazy| lazy.name == name);
        let Some(lazy) = found else { return Err(EvalError::error(format!("no such key: {name}"))) };
        if let Some(value) = lazy.value.get() {
            return value.clone();
        }
        let value = lazy.program.run_within(self, budget, levels).map_err(|failure| match failure {
            EvalError::TooCostly | EvalError::OutOfBudget => failure,
            _ => EvalError::error(format!("composited variable {name:?} fails to evaluate: {failure}")),
        });
        lazy.value.get_or_init(|| value).clone()
    }
}
