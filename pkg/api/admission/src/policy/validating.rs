//! ValidatingAdmissionPolicies: expressions that must all be true for a request.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/>.

use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use apimachinery::status::{StatusCause, StatusDetails};
use apimachinery::{ApiError, ApiResult};
use async_trait::async_trait;
use cel::{CompileError, CostBudget, EvalError, Program, Type, Variables};
use serde_json::{Value, json};

use super::KindResolver;
use super::active::{ActivePolicies, PolicyConfigError, PolicyInvocation, given};
use super::definition::{ExpressionScope, PolicyDefinition, PolicyRules};
use super::view::{ActivationData, PolicyRequestView};
use crate::versions::RequestObjects;
use crate::{Attributes, Authorizer, DynamicPlugin, ObjectReader, ReinvocationState};

/// All ValidatingAdmissionPolicies.
pub struct ValidatingPolicies(ActivePolicies<Validations>);

/// The validations of a policy.
pub struct Validations {
    validations: Vec<Validation>,
    annotations: Vec<AuditAnnotation>,
}

struct Validation {
    expression: String,
    program: Program,
    /// Evaluated for the message if the validation fails; the fixed text is used if this one fails too.
    message: Option<Program>,
    text: String,
    reason: &'static str,
}

/// An entry for the audit log.
struct AuditAnnotation {
    key: String,
    expression: String,
    program: Program,
}

/// Longer messages are not used.
const MESSAGE_MAX: usize = 5 * 1024;
/// Longer audit annotations are truncated.
const ANNOTATION_MAX: usize = 10 * 1024;

impl PolicyRules for Validations {
    const PATCHES: bool = false;

    fn compile(spec: &Value, scope: &ExpressionScope) -> Result<Self, CompileError> {
        let validation = |validation: &Value| {
            let expression = validation.str_at("expression");
            let message = validation.str_at("messageExpression").trim();
            Ok(Validation {
                expression: expression.trim().to_owned(),
                program: scope.program(expression, &[Type::Bool])?,
                message: if message.is_empty() { None } else { Some(scope.message(message)?) },
                text: validation.str_at("message").trim().to_owned(),
                reason: match validation.str_at("reason") {
                    "Forbidden" => "Forbidden",
                    "Unauthorized" => "Unauthorized",
                    "RequestEntityTooLarge" => "RequestEntityTooLarge",
                    _ => INVALID,
                },
            })
        };
        let annotation = |annotation: &Value| {
            let expression = annotation.str_at("valueExpression").trim();
            Ok(AuditAnnotation {
                key: annotation.str_at("key").to_owned(),
                expression: expression.to_owned(),
                program: scope.program(expression, &[Type::String, Type::Null])?,
            })
        };
        Ok(Self {
            validations: spec.array_at("validations").iter().map(validation).collect::<Result<_, CompileError>>()?,
            annotations: spec
                .array_at("auditAnnotations")
                .iter()
                .map(annotation)
                .collect::<Result<_, CompileError>>()?,
        })
    }
}

const INVALID: &str = "Invalid";
/// The audit annotation for the action `Audit`.
const FAILURE: &str = "validation.policy.admission.k8s.io/validation_failure";

/// A failed validation.
struct FailedValidation {
    /// Index of the expression.
    index: usize,
    message: String,
    reason: &'static str,
    /// The request is refused regardless of the binding's actions.
    is_final: bool,
}

impl FailedValidation {
    fn new(index: usize, message: String) -> Self {
        Self { index, message, reason: INVALID, is_final: false }
    }
}

impl Validation {
    /// The message for clients.
    fn message<'a>(&'a self, variables: &Variables<'a>, budget: &mut CostBudget) -> String {
        let found = self.message.as_ref().and_then(|program| program.run(variables, budget).ok());
        let found = found.as_ref().and_then(cel::Value::as_str).map(str::trim).unwrap_or_default();
        match () {
            () if !found.is_empty() && found.len() <= MESSAGE_MAX && !found.contains('\n') => found.to_owned(),
            () if !self.text.is_empty() => self.text.clone(),
            () => format!("failed expression: {}", self.expression),
        }
    }
}

/// Returns the failed validations for these parameters.
fn judge(definition: &PolicyDefinition<Validations>, activation_data: &ActivationData<'_>) -> Vec<FailedValidation> {
    let Ok(Validations { validations, annotations }) = &definition.rules else { return Vec::new() };
    match definition.conditions.hold(activation_data.subject()) {
        Ok(true) => {}
        Ok(false) => return Vec::new(),
        Err(_) if definition.fails_open => return Vec::new(),
        Err(why) => return vec![FailedValidation::new(0, why.to_string())],
    }
    let variables = activation_data.variables(&definition.variables);
    let mut budget = CostBudget::new(CostBudget::REQUEST_MAX);
    let mut failed_validations = Vec::new();
    let mut failed = Vec::new();
    for (index, validation) in validations.iter().enumerate() {
        match validation.program.run(&variables, &mut budget) {
            Ok(value) if value.as_bool() == Some(true) => {}
            Ok(_) => failed.push((index, validation)),
            Err(EvalError::OutOfBudget) => {
                let why =
                    "validation failed due to running out of cost budget, no further validation rules will be run";
                return if definition.fails_open { Vec::new() } else { vec![FailedValidation::new(0, why.to_owned())] };
            }
            Err(_) if definition.fails_open => {}
            Err(failure) => {
                let why = format!("expression '{}' resulted in error: {failure}", validation.expression);
                failed_validations.push(FailedValidation::new(index, why));
            }
        }
    }
    // Messages use the budget that the validations left.
    failed_validations.extend(failed.into_iter().map(|(index, validation)| FailedValidation {
        reason: validation.reason,
        ..FailedValidation::new(index, validation.message(&variables, &mut budget))
    }));
    failed_validations.sort_by_key(|failed_validation| failed_validation.index);
    let mut budget = CostBudget::new(CostBudget::REQUEST_MAX);
    for annotation in annotations {
        if let Err(why) = annotation.publish(activation_data.subject().a, &definition.name, &variables, &mut budget)
            && !definition.fails_open
        {
            failed_validations.push(FailedValidation { is_final: true, ..FailedValidation::new(0, why) });
        }
    }
    failed_validations
}

impl AuditAnnotation {
    /// Without an audit event, the annotation goes into the server's log.
    fn publish<'a>(
        &'a self,
        a: &Attributes<'_>,
        policy: &str,
        variables: &Variables<'a>,
        budget: &mut CostBudget,
    ) -> Result<(), String> {
        let value = self.program.run(variables, budget);
        let value = value.map_err(|why| format!("expression '{}' resulted in error: {why}", self.expression))?;
        let text = value.as_str().unwrap_or_default().trim();
        if !text.is_empty() {
            let text = &text[..text.floor_char_boundary(ANNOTATION_MAX)];
            match a.annotations {
                Some(annotations) => annotations.annotate(format!("{policy}/{}", self.key), text.to_owned()),
                None => tracing::info!(policy, key = self.key, value = text, "audit annotation"),
            }
        }
        Ok(())
    }
}

impl ValidatingPolicies {
    pub fn new(reader: Arc<dyn ObjectReader>, authorizer: Arc<dyn Authorizer>, kinds: Arc<dyn KindResolver>) -> Self {
        let resources = ["validatingadmissionpolicies", "validatingadmissionpolicybindings"];
        Self(ActivePolicies::new(reader, authorizer, kinds, resources))
    }

    /// Applies the binding's actions to failed validations. Returns those that refuse the request.
    async fn invoke(
        &self,
        a: &Attributes<'_>,
        objects: RequestObjects<'_>,
        invocation: &PolicyInvocation<Validations>,
    ) -> ApiResult<Vec<PolicyDenial>> {
        let PolicyInvocation { definition, binding, served, params } = invocation;
        let policy = &definition.name;
        let name = &binding.name;
        let mut refusals = Vec::new();
        if params.is_empty() {
            return Ok(refusals);
        }
        let view = PolicyRequestView::new(a, objects, served, &*self.0.reader).await?;
        for params in params {
            let subject = view.subject(a, given(params, definition.params.is_some()), &*self.0.authorizer);
            for failed_validation in judge(definition, &ActivationData::new(&view, subject)) {
                let FailedValidation { index, message, reason, is_final } = failed_validation;
                let does = |action: &str| !is_final && binding.actions.iter().any(|known| known == action);
                if does("Warn") {
                    (a.warn)(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{name}': {message}"
                    ));
                }
                if does("Audit") {
                    let failure = json!({
                        "message": message, "policy": policy, "binding": name, "expressionIndex": index,
                        "validationActions": binding.actions
                    });
                    match a.annotations {
                        Some(annotations) => annotations.annotate(FAILURE.to_owned(), format!("[{failure}]")),
                        None => tracing::info!(%failure, "validation failure"),
                    }
                }
                if is_final || does("Deny") {
                    refusals.push(PolicyDenial::new(policy, Some(name), &message, reason));
                }
            }
        }
        Ok(refusals)
    }
}

/// Why a request is refused.
struct PolicyDenial {
    message: String,
    reason: &'static str,
}

impl PolicyDenial {
    fn new(policy: &str, binding: Option<&str>, why: &str, reason: &'static str) -> Self {
        let with = binding.map(|name| format!(" with binding '{name}'")).unwrap_or_default();
        Self { message: format!("ValidatingAdmissionPolicy '{policy}'{with} denied request: {why}"), reason }
    }

    fn into_error(self, a: &Attributes<'_>, object: Option<&Value>) -> ApiError {
        let code = match self.reason {
            "Forbidden" => 403,
            "Unauthorized" => 401,
            "RequestEntityTooLarge" => 413,
            _ => 422,
        };
        let error = a.forbidden(object, &self.message);
        let cause = StatusCause { reason: String::new(), message: self.message, field: String::new() };
        let details = StatusDetails { causes: vec![cause], ..error.details().cloned().unwrap_or_default() };
        ApiError::new(code, self.reason, error.message()).with_details(details)
    }
}

#[async_trait]
impl DynamicPlugin for ValidatingPolicies {
    async fn mutate(
        &self,
        _: &Attributes<'_>,
        _: Option<&mut Value>,
        _: Option<&Value>,
        _: &mut ReinvocationState,
    ) -> ApiResult<bool> {
        Ok(false)
    }

    /// All policies are evaluated, so that the client gets all warnings; it sees the first refusal.
    async fn validate(&self, a: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let objects = RequestObjects { new: object, old };
        let mut refusals = Vec::new();
        for active in self.0.active(a, objects) {
            match active {
                Ok(invocation) => refusals.extend(self.invoke(a, objects, &invocation).await?),
                Err(PolicyConfigError { definition, .. }) if definition.fails_open => {}
                Err(PolicyConfigError { definition, binding, why }) => {
                    let binding = binding.as_ref().map(|binding| binding.name.as_str());
                    refusals.push(PolicyDenial::new(&definition.name, binding, &why, INVALID));
                }
            }
        }
        refusals.into_iter().next().map_or(Ok(()), |refusal| Err(refusal.into_error(a, object)))
    }
}
