//! Checks the CEL expressions of policies and webhooks before they are stored: they must compile to the type that their
//! field requires.

use apimachinery::field::{Error, ErrorList, Path};
use cel::kubernetes::AdmissionVariables;
use cel::{Environment, Type};
use serde_json::Value;

use crate::tree::JsonFields;

/// Reports why an expression does not compile to one of `wanted`, and returns its type. `shown` is the expression as
/// written in the object.
fn compile(
    errors: &mut ErrorList,
    at: &Path,
    environment: &Environment,
    (expression, shown): (&str, &str),
    wanted: &[Type],
) -> Option<Type> {
    match environment.compile_to(expression, wanted) {
        Ok(found) => Some(found),
        Err(why) => {
            errors.push(Error::invalid(at, shown, why.to_string()));
            None
        }
    }
}

/// Checks a match condition of a webhook, or of a policy, which may have parameters (`params`).
pub fn condition(errors: &mut ErrorList, at: &Path, expression: &str, params: bool) {
    let environment = AdmissionVariables { params, authorizer: true, ..AdmissionVariables::default() }.environment();
    let expression = expression.trim();
    compile(errors, at, &environment, (expression, expression), &[Type::Bool]);
}

/// The environment for a policy's expressions, including the variables read so far.
pub struct PolicyEnvironment {
    /// For everything except messages.
    environment: Environment,
    /// For messages, which cannot use the authorizer.
    messages: Environment,
}

impl PolicyEnvironment {
    /// With `mutating` there are types of objects and patches.
    pub fn new(spec: &Value, mutating: bool) -> Self {
        let messages = AdmissionVariables {
            params: spec.has("paramKind"),
            variables: !spec.list("variables").is_empty(),
            patches: mutating,
            authorizer: false,
        };
        let environment = AdmissionVariables { authorizer: true, ..messages }.environment();
        Self { environment, messages: messages.environment() }
    }

    /// Adds a variable, which later expressions can use.
    pub fn variable(&mut self, errors: &mut ErrorList, at: &Path, name: &str, expression: &str) {
        let found = compile(errors, at, &self.environment, (expression, expression), &[]).unwrap_or(Type::Dyn);
        self.environment.add_variable(name, &found);
        self.messages.add_variable(name, &found);
    }

    pub fn validation(&self, errors: &mut ErrorList, at: &Path, expression: &str) {
        compile(errors, at, &self.environment, (expression, expression), &[Type::Bool]);
    }

    pub fn message(&self, errors: &mut ErrorList, at: &Path, expression: &str) {
        compile(errors, at, &self.messages, (expression, expression), &[Type::String]);
    }

    pub fn annotation(&self, errors: &mut ErrorList, at: &Path, expression: &str) {
        let wanted = [Type::String, Type::Null];
        compile(errors, at, &self.environment, (expression.trim(), expression), &wanted);
    }

    /// Checks a mutation with a valid `patch_type`. A list of unknown values is accepted as a list of patches.
    pub fn mutation(&self, errors: &mut ErrorList, at: &Path, patch_type: &str, expression: &str) {
        let expression = expression.trim();
        let wanted = match patch_type {
            "JSONPatch" if self.environment.compile(expression) == Ok(Type::list(Type::Dyn)) => return,
            "JSONPatch" => Type::list(Type::object("JSONPatch")),
            _ => Type::object("Object"),
        };
        compile(errors, at, &self.environment, (expression, expression), &[wanted]);
    }
}
