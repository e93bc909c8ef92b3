//! A policy, compiled once per version.

use apimachinery::meta::ObjectExt as _;
use apimachinery::{GroupVersion, GroupVersionKind};
use cel::kubernetes::AdmissionVariables;
use cel::{CompileError, Environment, Program, Type};
use serde_json::Value;

use crate::conditions::MatchConditions;
use crate::matching::RequestMatcher;

/// A policy; `R` holds its validations or mutations.
pub struct PolicyDefinition<R> {
    pub name: String,
    pub matcher: RequestMatcher,
    pub conditions: MatchConditions,
    pub params: Option<GroupVersionKind>,
    /// `failurePolicy: Ignore`: a failure does not stop the request.
    pub fails_open: bool,
    /// `reinvocationPolicy: IfNeeded`: evaluated again if others change the object afterwards.
    pub wants_changes: bool,
    /// The fields of `variables`. Each may refer to those before it.
    pub variables: Vec<(String, Program)>,
    /// The rules, or why they are invalid: another version of the server may have stored expressions that this one does
    /// not support.
    pub rules: Result<R, CompileError>,
}

/// The validations or mutations of a policy.
pub trait PolicyRules: Sized {
    /// Expressions can create objects and patches.
    const PATCHES: bool;

    fn compile(spec: &Value, scope: &ExpressionScope) -> Result<Self, CompileError>;
}

/// The names that a policy's expressions can use.
pub struct ExpressionScope {
    environment: Environment,
    /// For message expressions, which have no authorizer.
    messages: Environment,
}

impl ExpressionScope {
    fn new(spec: &Value, patches: bool) -> Self {
        let messages = AdmissionVariables {
            params: spec.get("paramKind").is_some_and(Value::is_object),
            variables: !spec.array_at("variables").is_empty(),
            patches,
            authorizer: false,
        };
        let environment = AdmissionVariables { authorizer: true, ..messages }.environment();
        Self { environment, messages: messages.environment() }
    }

    /// Compiles a variable; later expressions can refer to it.
    fn variable(&mut self, variable: &Value) -> Result<(String, Program), CompileError> {
        let name = variable.str_at("name").to_owned();
        let program = self.program(variable.str_at("expression"), &[])?;
        self.environment.add_variable(&name, program.result_type());
        self.messages.add_variable(&name, program.result_type());
        Ok((name, program))
    }

    pub fn program(&self, expression: &str, wanted: &[Type]) -> Result<Program, CompileError> {
        self.environment.program(expression, wanted)
    }

    pub fn message(&self, expression: &str) -> Result<Program, CompileError> {
        self.messages.program(expression, &[Type::String])
    }
}

impl<R: PolicyRules> PolicyDefinition<R> {
    pub fn new(policy: &Value) -> Self {
        let nothing = Value::Null;
        let spec = policy.get("spec").unwrap_or(&nothing);
        let params = spec.get("paramKind").filter(|kind| kind.is_object());
        let mut scope = ExpressionScope::new(spec, R::PATCHES);
        let variables = spec.array_at("variables").iter().map(|variable| scope.variable(variable)).collect();
        let (variables, rules) = match variables {
            Ok(variables) => (variables, R::compile(spec, &scope)),
            Err(why) => (Vec::new(), Err(why)),
        };
        Self {
            name: policy.name().to_owned(),
            matcher: RequestMatcher::of_resources(spec.get("matchConstraints").unwrap_or(&nothing)),
            conditions: MatchConditions::new(spec.array_at("matchConditions"), params.is_some()),
            params: params.map(|kind| GroupVersion::parse(kind.str_at("apiVersion")).with_kind(kind.str_at("kind"))),
            fails_open: spec.str_at("failurePolicy") == "Ignore",
            wants_changes: spec.str_at("reinvocationPolicy") == "IfNeeded",
            variables,
            rules,
        }
    }
}
