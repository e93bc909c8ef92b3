//! Label selectors, compiled from the API's types.

use std::collections::BTreeMap;

use apimachinery::labels::{LabelSelector, Operator, Requirement};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as ApiSelector;

use crate::metadata::Labels;

/// Whether a compiled selector matches these labels.
pub fn matches(selector: &LabelSelector, labels: &Labels) -> bool {
    selector.matches(&|key: &str| labels.get(key).map(String::as_str))
}

/// `None` matches nothing, an empty selector everything. An invalid selector, which the API server would have rejected,
/// matches nothing.
pub fn compile(selector: Option<&ApiSelector>) -> LabelSelector {
    compile_with(selector, &BTreeMap::new())
}

/// Like [`compile`], with additional `key = value` pairs from `matchLabelKeys`.
pub fn compile_with(selector: Option<&ApiSelector>, more: &Labels) -> LabelSelector {
    let Some(selector) = selector else { return LabelSelector::nothing() };
    let pairs = selector.match_labels.iter().flatten().chain(more);
    let mut requirements: Vec<Requirement> =
        pairs.filter_map(|(key, value)| Requirement::new(key, Operator::In, vec![value.clone()]).ok()).collect();
    for expression in selector.match_expressions.iter().flatten() {
        let operator = match expression.operator.as_str() {
            "In" => Operator::In,
            "NotIn" => Operator::NotIn,
            "Exists" => Operator::Exists,
            "DoesNotExist" => Operator::DoesNotExist,
            _ => return LabelSelector::nothing(),
        };
        match Requirement::new(&expression.key, operator, expression.values.clone().unwrap_or_default()) {
            Ok(requirement) => requirements.push(requirement),
            Err(_) => return LabelSelector::nothing(),
        }
    }
    LabelSelector::new(requirements)
}
