//! Rows of `admissionregistration.k8s.io`: policies, their bindings, and webhook configurations.
//! Follows `k8s.io/kubernetes/pkg/apis/admissionregistration`.

mod binding;
mod expressions;
mod matching;
mod policy;
mod webhook;

pub use webhook::client_config;

use apimachinery::{Object, meta::ObjectExt};
use serde_json::Value;

use crate::cells::age;
use crate::resource::{KindFunctions, ResourceRow, Subresource, TableColumn};
use crate::tree::{FillFields, JsonFields, spec_mut};

const fn row(plural: &'static str, singular: &'static str, kind: &'static str) -> ResourceRow {
    ResourceRow {
        categories: &["api-extensions"],
        ..ResourceRow::cluster("admissionregistration.k8s.io", "v1", plural, singular, kind)
    }
}

const WEBHOOKS: KindFunctions = KindFunctions {
    default: webhook::default,
    validate: |o| webhook::validate(o, None),
    validate_update: |new, old| webhook::validate(new, Some(old)),
    allow_unconditional_update: false,
    generation_changed: Some(|new, old| new.get("webhooks") != old.get("webhooks")),
    ..KindFunctions::PLAIN
};

const POLICY: KindFunctions = KindFunctions {
    default: policy::default,
    validate: |o| policy::validate(o, None),
    validate_update: |new, old| policy::validate(new, Some(old)),
    allow_unconditional_update: false,
    generation_changed: Some(crate::strategy::spec_changed),
    ..KindFunctions::PLAIN
};

const BINDING: KindFunctions = KindFunctions {
    default: |o| {
        if let Some(resources) = spec_mut(o).and_then(|s| s.sub("matchResources")) {
            matching::default(resources);
        }
    },
    validate: binding::validate,
    validate_update: |new, _| binding::validate(new),
    allow_unconditional_update: false,
    generation_changed: Some(crate::strategy::spec_changed),
    ..KindFunctions::PLAIN
};

const BINDING_COLUMNS: &[TableColumn] = &[
    TableColumn::NAME,
    TableColumn::text("PolicyName", "Policy that the binding activates."),
    TableColumn::text("ParamRef", "Parameters for the policy."),
    TableColumn::AGE,
];

const POLICY_COLUMNS: [TableColumn; 4] = [
    TableColumn::NAME,
    TableColumn::integer("Validations", "Number of validations in the policy."),
    TableColumn::text("ParamKind", "Kind of the policy's parameters."),
    TableColumn::AGE,
];

pub const ROWS: &[ResourceRow] = &[
    ResourceRow {
        columns: &[
            TableColumn::NAME,
            TableColumn::integer("Mutations", "Number of mutations in the policy."),
            POLICY_COLUMNS[2],
            TableColumn::AGE,
        ],
        cells: |o, now| policy_cells(o, now, "mutations"),
        strategy: POLICY,
        ..row("mutatingadmissionpolicies", "mutatingadmissionpolicy", "MutatingAdmissionPolicy")
    },
    ResourceRow {
        columns: BINDING_COLUMNS,
        cells: binding_cells,
        strategy: BINDING,
        ..row("mutatingadmissionpolicybindings", "mutatingadmissionpolicybinding", "MutatingAdmissionPolicyBinding")
    },
    ResourceRow {
        columns: WEBHOOK_COLUMNS,
        cells: webhook_cells,
        strategy: WEBHOOKS,
        ..row("mutatingwebhookconfigurations", "mutatingwebhookconfiguration", "MutatingWebhookConfiguration")
    },
    ResourceRow {
        columns: &POLICY_COLUMNS,
        cells: |o, now| policy_cells(o, now, "validations"),
        strategy: KindFunctions {
            prepare_for_create: crate::strategy::drop_status,
            prepare_for_update: crate::strategy::keep_status,
            reset_fields: crate::reset_fields::STATUS,
            prepare_for_status_update: crate::strategy::keep_metadata_too,
            status_reset_fields: crate::reset_fields::SPEC_AND_METADATA,
            validate_status_update: |new, _| policy::validate_status(new.field("status")),
            ..POLICY
        },
        subresources: &[Subresource::STATUS],
        ..row("validatingadmissionpolicies", "validatingadmissionpolicy", "ValidatingAdmissionPolicy")
    },
    ResourceRow {
        columns: BINDING_COLUMNS,
        cells: binding_cells,
        strategy: BINDING,
        ..row(
            "validatingadmissionpolicybindings",
            "validatingadmissionpolicybinding",
            "ValidatingAdmissionPolicyBinding",
        )
    },
    ResourceRow {
        columns: WEBHOOK_COLUMNS,
        cells: webhook_cells,
        strategy: WEBHOOKS,
        ..row("validatingwebhookconfigurations", "validatingwebhookconfiguration", "ValidatingWebhookConfiguration")
    },
];

const WEBHOOK_COLUMNS: &[TableColumn] =
    &[TableColumn::NAME, TableColumn::integer("Webhooks", "Number of webhooks."), TableColumn::AGE];

fn webhook_cells(object: &Object, now: i64) -> Vec<Value> {
    vec![object.name().into(), object.list("webhooks").len().into(), age(object, now)]
}

fn policy_cells(policy: &Object, now: i64, list: &str) -> Vec<Value> {
    let spec = policy.field("spec");
    let kind = match spec.field("paramKind") {
        Value::Null => "<unset>".to_owned(),
        kind => format!("{}/{}", kind.text("apiVersion"), kind.text("kind")),
    };
    vec![policy.name().into(), spec.list(list).len().into(), kind.into(), age(policy, now)]
}

fn binding_cells(binding: &Object, now: i64) -> Vec<Value> {
    let spec = binding.field("spec");
    let reference = match spec.field("paramRef") {
        Value::Null => "<unset>".to_owned(),
        reference => match (reference.text("namespace"), reference.text("name")) {
            (_, "") => crate::workload::selector_cell(reference.field("selector")).as_str().unwrap_or("").to_owned(),
            ("", name) => format!("*/{name}"),
            (namespace, name) => format!("{namespace}/{name}"),
        },
    };
    vec![binding.name().into(), spec.text("policyName").into(), reference.into(), age(binding, now)]
}

#[cfg(test)]
mod tests;
