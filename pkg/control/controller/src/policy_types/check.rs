//! Checks the expressions of a policy against the types of the kinds it applies to.

use apimachinery::GroupVersionKind;
use cel::{Environment, Type, kubernetes};
use k8s_openapi::api::admissionregistration::v1::{ExpressionWarning, ValidatingAdmissionPolicySpec};
use structural::published::PublishedSchema;

/// A kind with its schema.
pub struct TypedKind {
    pub kind: GroupVersionKind,
    pub schema: PublishedSchema,
}

/// Approximate limit for the text of all warnings of a policy, in bytes, because they are stored with it.
const TEXT_MAX: usize = 512 * 1024;

/// An expression and its type errors.
struct CheckedExpression<'a> {
    field: String,
    expression: &'a str,
    /// One paragraph for each kind that it does not fit.
    paragraphs: Vec<String>,
}

impl<'a> CheckedExpression<'a> {
    fn new(field: String, expression: &'a str) -> Self {
        Self { field, expression, paragraphs: Vec::new() }
    }
}

/// Type errors in the validations of a policy. As upstream, other expressions are not checked.
pub fn warnings(
    spec: &ValidatingAdmissionPolicySpec,
    objects: &[TypedKind],
    params: Option<&PublishedSchema>,
) -> Vec<ExpressionWarning> {
    let mut all = expressions(spec);
    let mut left = TEXT_MAX;
    for TypedKind { kind, schema } in objects {
        let environment = environment(spec, kind, schema, params);
        for checked in &mut all {
            if left == 0 {
                break;
            }
            if let Err(issues) = environment.compile(checked.expression) {
                let paragraph = format!("{kind}: {issues}\n");
                left = left.saturating_sub(paragraph.len());
                checked.paragraphs.push(paragraph);
            }
        }
    }
    let wrong = all.into_iter().filter(|checked| !checked.paragraphs.is_empty());
    wrong
        .map(|checked| ExpressionWarning { field_ref: checked.field, warning: checked.paragraphs.join("\n") })
        .collect()
}

fn expressions(spec: &ValidatingAdmissionPolicySpec) -> Vec<CheckedExpression<'_>> {
    let mut all = Vec::new();
    for (i, validation) in spec.validations.iter().flatten().enumerate() {
        all.push(CheckedExpression::new(format!("spec.validations[{i}].expression"), &validation.expression));
        if let Some(message) = validation.message_expression.as_deref().filter(|message| !message.is_empty()) {
            all.push(CheckedExpression::new(format!("spec.validations[{i}].messageExpression"), message));
        }
    }
    all
}

/// The variables available to expressions for objects of this kind. Type names are the kind's name plus a number,
/// because the object and its parameters may be of the same kind and yet need two types.
fn environment(
    spec: &ValidatingAdmissionPolicySpec,
    kind: &GroupVersionKind,
    schema: &PublishedSchema,
    params: Option<&PublishedSchema>,
) -> Environment {
    let mut environment = kubernetes::policy_types();
    let object = schema.declare(&mut environment, &format!("{}1", kind.kind));
    environment.set("object", object.clone());
    environment.set("oldObject", object);
    if let Some(params) = params {
        let name = spec.param_kind.as_ref().and_then(|params| params.kind.as_deref()).unwrap_or_default();
        let params = params.declare(&mut environment, &format!("{name}2"));
        environment.set("params", params);
    }
    for variable in spec.variables.iter().flatten() {
        // Type errors in variables are not reported; such a variable can have any type.
        let found = environment.compile(&variable.expression).unwrap_or(Type::Dyn);
        environment.add_variable(&variable.name, &found);
    }
    environment
}
