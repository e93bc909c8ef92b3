//! Node affinity within the configuration, read as strictly as the rest of it.

use apimachinery::field::Error;
use k8s_openapi::api::core::v1::{
    NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PreferredSchedulingTerm,
};

use super::fields::{ConfigFields, label_name};

const OPERATORS: [&str; 6] = ["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"];

/// Reads the node affinity in the field `name`.
pub fn read(fields: &mut ConfigFields<'_>, name: &'static str) -> Option<NodeAffinity> {
    let mut affinity = fields.object(name)?;
    let required = affinity.object("requiredDuringSchedulingIgnoredDuringExecution").map(|mut selector| {
        let node_selector_terms: Vec<_> = selector.objects("nodeSelectorTerms").iter_mut().map(read_term).collect();
        if node_selector_terms.is_empty() {
            selector.fault(Error::required(
                &selector.path("nodeSelectorTerms"),
                "must have at least one node selector term",
            ));
        }
        NodeSelector { node_selector_terms }
    });
    let preferred = affinity.objects("preferredDuringSchedulingIgnoredDuringExecution").into_iter().map(|mut term| {
        if term.value("weight").is_none() {
            term.fault(Error::required(&term.path("weight"), ""));
        }
        let weight = term.integer("weight", 1..=100).and_then(|weight| i32::try_from(weight).ok()).unwrap_or(1);
        let preference = term.object("preference").map(|mut inner| read_term(&mut inner)).unwrap_or_default();
        PreferredSchedulingTerm { weight, preference }
    });
    Some(NodeAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(preferred.collect()),
        required_during_scheduling_ignored_during_execution: required,
    })
}

fn read_term(term: &mut ConfigFields<'_>) -> NodeSelectorTerm {
    let expressions =
        term.objects("matchExpressions").into_iter().map(|mut one| read_requirement(&mut one, &OPERATORS));
    let match_expressions = Some(expressions.collect());
    let fields = term.objects("matchFields").into_iter().map(|mut one| {
        let found = read_requirement(&mut one, &["In", "NotIn"]);
        if found.key != "metadata.name" {
            one.fault(Error::not_supported(&one.path("key"), found.key.as_str(), &["metadata.name"]));
        }
        found
    });
    NodeSelectorTerm { match_expressions, match_fields: Some(fields.collect()) }
}

fn read_requirement(fields: &mut ConfigFields<'_>, operators: &[&str]) -> NodeSelectorRequirement {
    let key = fields.required("key");
    let operator = fields.required("operator");
    label_name(fields, &fields.path("key"), key);
    if !operator.is_empty() && !operators.contains(&operator) {
        fields.fault(Error::not_supported(&fields.path("operator"), operator, operators));
    }
    let values: Vec<String> = fields.texts("values").into_iter().map(|(value, _)| value.to_owned()).collect();
    let fault = match (operator, values.as_slice()) {
        ("In" | "NotIn", []) => Some("must be specified when `operator` is 'In' or 'NotIn'"),
        ("Exists" | "DoesNotExist", [_, ..]) => {
            Some("may not be specified when `operator` is 'Exists' or 'DoesNotExist'")
        }
        ("Gt" | "Lt", [one]) if one.parse::<i64>().is_ok() => None,
        ("Gt" | "Lt", _) => Some("must be a single whole number when `operator` is 'Lt' or 'Gt'"),
        _ => None,
    };
    if let Some(fault) = fault {
        fields.fault(Error::forbidden(&fields.path("values"), fault));
    }
    NodeSelectorRequirement { key: key.to_owned(), operator: operator.to_owned(), values: Some(values) }
}
