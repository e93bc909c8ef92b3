//! MutatingAdmissionPolicies: expressions that change objects, by apply configurations or JSON patches.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/mutating-admission-policy/>.

use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use apimachinery::status::{StatusCause, StatusDetails};
use apimachinery::{ApiError, ApiResult};
use async_trait::async_trait;
use cel::{CompileError, CostBudget, Program, Type};
use serde_json::Value;

use super::KindResolver;
use super::active::{ActivePolicies, PolicyConfigError, PolicyInvocation, given};
use super::binding::Params;
use super::definition::{ExpressionScope, PolicyRules};
use super::view::{ActivationData, PolicyRequestView};
use crate::versions::RequestObjects;
use crate::webhook::patch::{JsonPatchError, WebhookPatch};
use crate::{Attributes, Authorizer, DynamicPlugin, ObjectReader, ReinvocationState};

/// All MutatingAdmissionPolicies.
pub struct MutatingPolicies(ActivePolicies<Mutations>);

/// The mutations of a policy, in order.
pub struct Mutations(Vec<Mutation>);

struct Mutation {
    expression: String,
    program: Program,
    is_patch: bool,
}

impl PolicyRules for Mutations {
    const PATCHES: bool = true;

    fn compile(spec: &Value, scope: &ExpressionScope) -> Result<Self, CompileError> {
        let mutation = |mutation: &Value| {
            let is_patch = mutation.str_at("patchType") == "JSONPatch";
            let field = if is_patch { "jsonPatch" } else { "applyConfiguration" };
            let expression = mutation.get(field).map(|field| field.str_at("expression").trim()).unwrap_or_default();
            // A list of elements of unknown type may be a list of patches.
            let wanted = if is_patch {
                vec![Type::list(Type::object("JSONPatch")), Type::list(Type::Dyn)]
            } else {
                vec![Type::object("Object")]
            };
            let program = scope.program(expression, &wanted)?;
            Ok(Mutation { expression: expression.to_owned(), program, is_patch })
        };
        spec.array_at("mutations").iter().map(mutation).collect::<Result<_, CompileError>>().map(Self)
    }
}

/// Why a policy did not change an object.
enum MutationError {
    /// The failure policy decides.
    Failed(String),
    /// The request is refused regardless of the failure policy.
    Refused(ApiError),
}

/// The report about a failed policy.
struct MutationFailureReport {
    message: String,
    reason: &'static str,
}

impl MutationFailureReport {
    fn new(policy: &str, binding: Option<&str>, why: &str, reason: &'static str) -> Self {
        let who = match binding {
            Some(binding) => format!("policy '{policy}' with binding '{binding}'"),
            None => format!("policy {policy:?}"),
        };
        Self { message: format!("{who} denied request: {why}"), reason }
    }
}

impl MutatingPolicies {
    pub fn new(reader: Arc<dyn ObjectReader>, authorizer: Arc<dyn Authorizer>, kinds: Arc<dyn KindResolver>) -> Self {
        let resources = ["mutatingadmissionpolicies", "mutatingadmissionpolicybindings"];
        Self(ActivePolicies::new(reader, authorizer, kinds, resources))
    }

    /// Evaluates a policy with one set of parameters and changes the object. Returns whether the policy applied at all.
    async fn invoke(
        &self,
        a: &Attributes<'_>,
        object: &mut Value,
        old: Option<&Value>,
        invocation: &PolicyInvocation<Mutations>,
        params: &Params,
    ) -> Result<bool, MutationError> {
        let definition = &invocation.definition;
        let Ok(Mutations(mutations)) = &definition.rules else { return Ok(false) };
        for (index, mutation) in mutations.iter().enumerate() {
            let wanted = {
                let objects = RequestObjects { new: Some(object), old };
                let view = PolicyRequestView::new(a, objects, &invocation.served, &*self.0.reader)
                    .await
                    .map_err(MutationError::Refused)?;
                let subject = view.subject(a, given(params, definition.params.is_some()), &*self.0.authorizer);
                if index == 0
                    && !definition.conditions.hold(subject).map_err(|why| MutationError::Failed(why.to_string()))?
                {
                    return Ok(false);
                }
                self.wanted(mutation, &ActivationData::new(&view, subject), invocation)
                    .map_err(MutationError::Failed)?
            };
            if let Some(wanted) = wanted {
                let accepted = a.versions.accept(wanted, &invocation.served.kind).await;
                *object = accepted.map_err(MutationError::Refused)?;
            }
        }
        Ok(true)
    }

    /// Returns the changed object; `None` if the mutation has no effect.
    fn wanted(
        &self,
        mutation: &Mutation,
        activation_data: &ActivationData<'_>,
        invocation: &PolicyInvocation<Mutations>,
    ) -> Result<Option<Value>, String> {
        let variables = activation_data.variables(&invocation.definition.variables);
        let result = mutation.program.run(&variables, &mut CostBudget::new(CostBudget::REQUEST_MAX));
        let failed = |why| format!("expression '{}' resulted in error: {why}", mutation.expression);
        let result = result.map_err(failed)?;
        result.check_types_of_objects().map_err(|why| format!("type mismatch: {why}"))?;
        let change = result.to_json().map_err(failed)?;
        let Some(object) = activation_data.subject().objects.new else { return Ok(None) };
        if !mutation.is_patch {
            return self.applied(object, change, invocation).map(Some);
        }
        let Value::Array(operations) = change else { return Ok(None) };
        let mut object = object.clone();
        match WebhookPatch::new(operations).apply(&mut object) {
            Ok(()) => Ok(Some(object)),
            // A patch whose `test` operation fails is not applied.
            Err(JsonPatchError::TestFailed { .. }) => Ok(None),
            Err(why) => Err(format!("JSON Patch: {why}")),
        }
    }

    fn applied(
        &self,
        object: &Value,
        mut configuration: Value,
        invocation: &PolicyInvocation<Mutations>,
    ) -> Result<Value, String> {
        for name in ["apiVersion", "kind"] {
            if let (Some(fields), Some(value)) = (configuration.as_object_mut(), object.get(name)) {
                fields.insert(name.to_owned(), value.clone());
            }
        }
        let merged = self.0.kinds.overlay(&invocation.served.kind, object, &configuration);
        merged.map_err(|why| format!("error applying patch: {why}"))
    }
}

/// Identifies a policy with its binding and parameters, for the second pass.
fn id(invocation: &PolicyInvocation<Mutations>, params: &Params) -> String {
    let params = params.as_deref().map(|params| format!("{}/{}", params.namespace(), params.name()));
    format!("{}/{}/{}", invocation.definition.name, invocation.binding.name, params.unwrap_or_default())
}

/// One error for all failed policies.
fn refusal(a: &Attributes<'_>, object: &Value, reports: Vec<MutationFailureReport>) -> ApiResult<()> {
    let Some(MutationFailureReport { message, reason }) = reports.first() else { return Ok(()) };
    let message = message.clone();
    let reason = *reason;
    let cause = |report: MutationFailureReport| StatusCause {
        reason: String::new(),
        message: report.message,
        field: String::new(),
    };
    let details = a.forbidden(Some(object), "").details().cloned().unwrap_or_default();
    let details = StatusDetails { causes: reports.into_iter().map(cause).collect(), ..details };
    Err(ApiError::new(403, reason, message).with_details(details))
}

#[async_trait]
impl DynamicPlugin for MutatingPolicies {
    async fn mutate(
        &self,
        a: &Attributes<'_>,
        object: Option<&mut Value>,
        old: Option<&Value>,
        pass: &mut ReinvocationState,
    ) -> ApiResult<bool> {
        let Some(object) = object else { return Ok(false) };
        let mut changed = false;
        let mut reports = Vec::new();
        for active in self.0.active(a, RequestObjects { new: Some(object), old }) {
            let invocation = match active {
                Ok(invocation) => invocation,
                Err(PolicyConfigError { definition, binding, why }) => {
                    if !definition.fails_open {
                        let binding = binding.as_ref().map(|binding| binding.name.as_str());
                        reports.push(MutationFailureReport::new(&definition.name, binding, &why, "Forbidden"));
                    }
                    continue;
                }
            };
            let definition = &invocation.definition;
            let binding = &invocation.binding;
            for params in &invocation.params {
                let id = id(&invocation, params);
                if !pass.is_due(&id) {
                    continue;
                }
                let before = object.clone();
                match self.invoke(a, object, old, &invocation, params).await {
                    Ok(false) => continue,
                    Ok(true) => {}
                    Err(MutationError::Refused(error)) => return Err(error),
                    Err(MutationError::Failed(_)) if definition.fails_open => {}
                    Err(MutationError::Failed(why)) => {
                        reports.push(MutationFailureReport::new(
                            &definition.name,
                            Some(&binding.name),
                            &why,
                            "Invalid",
                        ));
                    }
                }
                if *object != before {
                    changed = true;
                    pass.changed();
                }
                if definition.wants_changes {
                    pass.asked(&id);
                }
            }
        }
        refusal(a, object, reports).map(|()| changed)
    }

    async fn validate(&self, _: &Attributes<'_>, _: Option<&Value>, _: Option<&Value>) -> ApiResult<()> {
        Ok(())
    }
}
