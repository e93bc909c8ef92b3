//! Common parts of webhooks, policies and bindings: rules that match requests, and match conditions.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::repeats;
use apimachinery::validation::{is_path_segment_name, is_qualified_name};
use serde_json::{Map, Value, json};

use super::expressions;
use crate::check;
use crate::tree::{FillFields, JsonFields};

/// Defaults of a webhook, and of `matchConstraints` and `matchResources`.
pub fn default(owner: &mut Map<String, Value>) {
    owner.default_value("matchPolicy", || "Equivalent".into());
    owner.default_value("namespaceSelector", || json!({}));
    owner.default_value("objectSelector", || json!({}));
    for list in ["resourceRules", "excludeResourceRules"] {
        owner.each(list, |rule| rule.default_value("scope", || "*".into()));
    }
}

/// `matchConstraints` and `matchResources`.
pub fn resources(errors: &mut ErrorList, at: &Path, matched: &Value) {
    check::optional_choice(errors, at, matched, "matchPolicy", &["Equivalent", "Exact"]);
    for selector in ["namespaceSelector", "objectSelector"] {
        check::label_selector(errors, &at.child(selector), matched.field(selector));
    }
    for list in ["resourceRules", "excludeResourceRules"] {
        for (i, rule) in matched.list(list).iter().enumerate() {
            named_rule(errors, &at.child(list).index(i), rule);
        }
    }
}

fn named_rule(errors: &mut ErrorList, at: &Path, rule: &Value) {
    let names: Vec<&str> = rule.texts("resourceNames").collect();
    let is_repeated = repeats(&names);
    for (i, name) in names.iter().enumerate() {
        let path = at.child("resourceNames").index(i);
        errors.extend(is_path_segment_name(name).into_iter().map(|e| Error::invalid(&path, *name, e)));
        if is_repeated[i] {
            errors.push(Error::duplicate(&path, *name));
        }
    }
    rule_with_operations(errors, at, rule);
}

/// Checks a rule of a webhook.
pub fn rule_with_operations(errors: &mut ErrorList, at: &Path, rule: &Value) {
    const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
    wildcard_list(errors, at, rule, "operations", "operations");
    for (i, operation) in rule.texts("operations").enumerate().filter(|(_, o)| !OPERATIONS.contains(o)) {
        errors.push(Error::not_supported(&at.child("operations").index(i), operation, OPERATIONS));
    }
    wildcard_list(errors, at, rule, "apiGroups", "API groups");
    wildcard_list(errors, at, rule, "apiVersions", "API versions");
    for (i, _) in rule.texts("apiVersions").enumerate().filter(|(_, version)| version.is_empty()) {
        errors.push(Error::required(&at.child("apiVersions").index(i), ""));
    }
    resource_names(errors, &at.child("resources"), rule);
    check::optional_choice(errors, at, rule, "scope", &["*", "Cluster", "Namespaced"]);
}

/// Checks that a list is not empty, and that `*` is its only entry if present.
fn wildcard_list(errors: &mut ErrorList, at: &Path, rule: &Value, field: &str, words: &str) {
    let list = rule.list(field);
    if list.is_empty() {
        errors.push(Error::required(&at.child(field), ""));
    }
    if list.len() > 1 && list.iter().any(|v| v == "*") {
        let why = format!("if '*' is present, must not specify other {words}");
        errors.push(Error::invalid(&at.child(field), check::excerpt(rule.field(field)), why));
    }
}

/// Checks resources and subresources. No entry may be covered by an earlier wildcard.
fn resource_names(errors: &mut ErrorList, at: &Path, rule: &Value) {
    let list: Vec<&str> = rule.texts("resources").collect();
    if list.is_empty() {
        errors.push(Error::required(at, ""));
    }
    let mut all_parts_of = Vec::new();
    let mut part_of_all = Vec::new();
    for (i, name) in list.iter().enumerate() {
        if name.is_empty() {
            errors.push(Error::required(&at.index(i), ""));
        }
        let Some((resource, part)) = name.split_once('/') else { continue };
        let mut covered = |by: String| {
            let why = format!("if '{by}' is present, must not specify {name}");
            errors.push(Error::invalid(&at.index(i), *name, why));
        };
        if all_parts_of.contains(&resource) {
            covered(format!("{resource}/*"));
        }
        if part_of_all.contains(&part) {
            covered(format!("*/{part}"));
        }
        if part == "*" {
            all_parts_of.push(resource);
        }
        if resource == "*" {
            part_of_all.push(part);
        }
    }
    let mut alone = |why: &str| errors.push(Error::invalid(at, check::excerpt(rule.field("resources")), why));
    if list.len() > 1 && list.contains(&"*/*") {
        alone("if '*/*' is present, must not specify other resources");
    }
    if list.contains(&"*") && list.iter().any(|name| !name.is_empty() && *name != "*" && !name.contains('/')) {
        alone("if '*' is present, must not specify other resources without subresources");
    }
}

/// Checks up to 64 CEL conditions with unique names, which may use parameters if `params` is set.
pub fn conditions(errors: &mut ErrorList, at: &Path, conditions: &[Value], params: bool) {
    const MAX: usize = 64;
    if conditions.len() > MAX {
        errors.push(Error::too_many(at, conditions.len(), MAX));
    }
    let is_repeated = repeats(conditions.iter().map(|item| item.text("name")));
    for (i, condition) in conditions.iter().enumerate() {
        let at = at.index(i);
        let expression = condition.text("expression");
        if expression.trim().is_empty() {
            errors.push(Error::required(&at.child("expression"), ""));
        } else {
            expressions::condition(errors, &at.child("expression"), expression, params);
        }
        check::required_text(errors, &at, condition, "name", is_qualified_name);
        let name = condition.text("name");
        if !name.is_empty() && is_repeated[i] {
            errors.push(Error::duplicate(&at.child("name"), name));
        }
    }
}
