//! Match conditions: expressions of a webhook or policy that must all be true for a request.

use apimachinery::field::aggregate;
use apimachinery::meta::ObjectExt as _;
use cel::kubernetes::AdmissionVariables;
use cel::{AccessDecision, AccessRequest, CompileError, CostBudget, EvalError, Program, Type, Variables};
use serde_json::Value;

use crate::versions::RequestObjects;
use crate::{Attributes, Authorizer};

/// Why conditions have no result, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConditionError {
    #[error("validation failed due to running out of cost budget, no further validation rules will be run")]
    OutOfBudget,
    #[error("{}", aggregate(.0))]
    Failed(Vec<String>),
}

/// The compiled conditions of one webhook or policy.
#[derive(Debug, Default)]
pub struct MatchConditions(Vec<CompiledCondition>);

#[derive(Debug)]
struct CompiledCondition {
    expression: String,
    /// Or the compile error, if another version of the server stored the expression.
    program: Result<Program, CompileError>,
}

/// The request that conditions are evaluated on.
#[derive(Clone, Copy)]
pub struct ConditionInput<'a> {
    pub a: &'a Attributes<'a>,
    /// In the version that the webhook or policy understands.
    pub objects: RequestObjects<'a>,
    /// See [`crate::request::describe`].
    pub request: &'a Value,
    /// Only for policies with parameters.
    pub params: Option<&'a Value>,
    pub authorizer: &'a dyn Authorizer,
}

impl MatchConditions {
    /// With `params`, the conditions may refer to parameters.
    pub fn new(conditions: &[Value], params: bool) -> Self {
        if conditions.is_empty() {
            return Self::default();
        }
        let environment =
            AdmissionVariables { params, authorizer: true, ..AdmissionVariables::default() }.environment();
        let one = |condition: &Value| {
            let expression = condition.str_at("expression");
            let program = environment.program(expression, &[Type::Bool]);
            CompiledCondition { expression: expression.to_owned(), program }
        };
        Self(conditions.iter().map(one).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if all conditions are true. A false one decides, even if others fail.
    ///
    /// # Errors
    ///
    /// Lists the failed conditions in upstream's words.
    pub fn hold(&self, subject: ConditionInput<'_>) -> Result<bool, ConditionError> {
        let request_authorizer = RequestAuthorizer { subject };
        let request = access(subject.a);
        let mut variables = Variables::new()
            .with("object", subject.objects.new)
            .with("oldObject", subject.objects.old)
            .with("request", subject.request)
            .with_authorizer(&request_authorizer, &request);
        if let Some(params) = subject.params {
            variables = variables.with("params", params);
        }
        let mut budget = CostBudget::new(CostBudget::CONDITIONS_MAX);
        let mut faults = Vec::new();
        for CompiledCondition { expression, program } in &self.0 {
            let fault = match program {
                Err(why) => why.to_string(),
                Ok(program) => match program.run(&variables, &mut budget) {
                    Ok(value) if value.as_bool() == Some(false) => return Ok(false),
                    Ok(_) => continue,
                    Err(EvalError::OutOfBudget) => return Err(ConditionError::OutOfBudget),
                    Err(failure) => failure.to_string(),
                },
            };
            faults.push(format!("expression '{expression}' resulted in error: {fault}"));
        }
        if faults.is_empty() { Ok(true) } else { Err(ConditionError::Failed(faults)) }
    }
}

/// The request's own access check, for `authorizer.requestResource`.
pub fn access(a: &Attributes<'_>) -> AccessRequest {
    AccessRequest {
        group: a.group.to_owned(),
        resource: a.resource.to_owned(),
        subresource: a.subresource.to_owned(),
        namespace: a.namespace.to_owned(),
        name: a.name.to_owned(),
        ..AccessRequest::default()
    }
}

/// Runs access checks for the user of the request.
pub struct RequestAuthorizer<'a> {
    pub subject: ConditionInput<'a>,
}

impl cel::Authorizer for RequestAuthorizer<'_> {
    fn authorize(&self, access: &AccessRequest) -> AccessDecision {
        self.subject.authorizer.authorize(self.subject.a.user, access)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::Operation;
    use crate::testing::{Allow, ask};

    #[test]
    fn all_conditions_must_be_true() {
        let object = json!({"metadata": {"name": "m"}, "data": {"a": "b"}});
        let missing =
            |field: &str| format!("expression 'object.data.{field} == 'x'' resulted in error: no such key: {field}");
        let ask = ask(Operation::Create, "", "configmaps").named("m");
        let a = ask.attributes();
        let request = Value::Object(crate::request::describe(&a, &a.served()));
        let authorizer = Arc::new(Allow(&["get pods/", "create configmaps/m"]));
        for (expressions, want) in [
            (vec!["object.data.a == 'b'"], Ok(true)),
            (vec!["object.data.a == 'x'"], Ok(false)),
            (vec!["object.data.nope == 'x'"], Err(missing("nope"))),
            (vec!["object.data.nope == 'x'", "false"], Ok(false)),
            (vec!["object.data.nope == 'x'", "true"], Err(missing("nope"))),
            (
                vec!["object.data.nope == 'x'", "object.data.more == 'x'"],
                Err(format!("[{}, {}]", missing("nope"), missing("more"))),
            ),
            (
                vec!["oldObject == null && request.name == 'm' && !request.dryRun && !has(request.subResource)"],
                Ok(true),
            ),
            (vec!["request.userInfo.username == 'bob' && request.resource.resource == 'configmaps'"], Ok(true)),
            (vec!["authorizer.group('').resource('pods').check('get').allowed()"], Ok(true)),
            (vec!["authorizer.group('').resource('pods').check('list').allowed()"], Ok(false)),
            (vec!["authorizer.requestResource.check('create').allowed()"], Ok(true)),
        ] {
            let list: Vec<Value> = expressions.iter().map(|text| json!({"name": "c", "expression": text})).collect();
            let objects = RequestObjects { new: Some(&object), old: None };
            let subject = ConditionInput { a: &a, objects, request: &request, params: None, authorizer: &*authorizer };
            assert_eq!(
                MatchConditions::new(&list, false).hold(subject).map_err(|error| error.to_string()),
                want,
                "{expressions:?}"
            );
        }
    }
}
