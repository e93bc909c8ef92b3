//! Matches requests with a webhook, policy or binding: rules, and selectors for the object and its namespace.

use std::collections::BTreeSet;

use apimachinery::labels::LabelSelector;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionResource};
use serde_json::Value;

use crate::versions::{RequestObjects, ServedEndpoint};
use crate::{Attributes, ObjectReader, Operation};

/// The compiled criteria of one webhook, policy or binding.
#[derive(Debug)]
pub struct RequestMatcher {
    rules: Vec<MatchRule>,
    excluded: Vec<MatchRule>,
    /// Without rules, a policy matches everything and a webhook nothing.
    everything: bool,
    /// Rules also match the same resource in versions that they do not name.
    equivalent: bool,
    namespaces: Selector,
    objects: Selector,
}

/// A selector, or its error. Validation should have refused an invalid one.
type Selector = Result<LabelSelector, String>;

impl RequestMatcher {
    /// The criteria of a webhook.
    pub fn of_webhook(webhook: &Value) -> Self {
        Self { everything: false, ..Self::new(webhook, "rules") }
    }

    /// `matchConstraints` of a policy or `matchResources` of a binding. Rules may name objects, and there are rules
    /// that exclude.
    pub fn of_resources(resources: &Value) -> Self {
        Self::new(resources, "resourceRules")
    }

    fn new(owner: &Value, field: &str) -> Self {
        let rules = |field: &str| owner.array_at(field).iter().map(MatchRule::new).collect::<Vec<_>>();
        let selector = |field: &str| match owner.get(field) {
            None | Some(Value::Null) => Ok(LabelSelector::everything()),
            some => LabelSelector::from_value(some).map_err(|error| error.0),
        };
        let named = rules(field);
        Self {
            everything: named.is_empty(),
            rules: named,
            excluded: rules("excludeResourceRules"),
            equivalent: owner.str_at("matchPolicy") != "Exact",
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
        }
    }

    /// Returns the resource and version that match: those of the request or, if the rules only name another version of
    /// the same resource, that version. `None` if the request does not match.
    pub fn find(
        &self,
        a: &Attributes<'_>,
        objects: RequestObjects<'_>,
        reader: &dyn ObjectReader,
    ) -> ApiResult<Option<ServedEndpoint>> {
        // Rules come first, so that an invalid selector only affects requests that match them.
        let Some(served) = self.meant(a) else { return Ok(None) };
        let matches = self.selects_object(objects)? && self.selects_namespace(a, objects, reader)?;
        Ok(matches.then_some(served))
    }

    fn meant(&self, a: &Attributes<'_>) -> Option<ServedEndpoint> {
        if self.by_rules(&self.excluded, a).is_some() {
            return None;
        }
        if self.everything { Some(a.served()) } else { self.by_rules(&self.rules, a) }
    }

    fn by_rules(&self, rules: &[MatchRule], a: &Attributes<'_>) -> Option<ServedEndpoint> {
        let asked = (a.group, a.version, a.resource);
        if rules.iter().any(|rule| rule.matches(a, asked)) {
            return Some(a.served());
        }
        // A resource has the same name in all versions, so most webhooks can be ruled out without conversions.
        if !self.equivalent || !rules.iter().any(|rule| rule.may_match_another(a)) {
            return None;
        }
        let others = a.versions.served();
        rules.iter().find_map(|rule| others.iter().find(|other| rule.matches(a, names(&other.resource))).cloned())
    }

    fn selects_object(&self, objects: RequestObjects<'_>) -> ApiResult<bool> {
        let selector = self.objects.as_ref().map_err(ApiError::internal)?;
        let selects = |object: &Value| object.get("metadata").is_some() && selector.matches_map(object.labels());
        Ok(selector.is_everything() || objects.new.is_some_and(selects) || objects.old.is_some_and(selects))
    }

    fn selects_namespace(
        &self,
        a: &Attributes<'_>,
        objects: RequestObjects<'_>,
        reader: &dyn ObjectReader,
    ) -> ApiResult<bool> {
        if a.namespace.is_empty() && a.resource != "namespaces" {
            return Ok(true);
        }
        let selector = self.namespaces.as_ref().map_err(ApiError::internal)?;
        if selector.is_everything() {
            return Ok(true);
        }
        // A Namespace that is being written is not stored with its new labels yet: use those of the object.
        let written = a.resource == "namespaces"
            && a.subresource.is_empty()
            && matches!(a.operation, Operation::Create | Operation::Update);
        if let Some(namespace) = objects.new.filter(|_| written) {
            return Ok(selector.matches_map(namespace.labels()));
        }
        let namespaces = GroupResource::new("", "namespaces");
        let namespace = reader.get(&namespaces, "", a.namespace);
        let namespace = namespace.ok_or_else(|| ApiError::not_found(&namespaces, a.namespace))?;
        Ok(selector.matches_map(namespace.labels()))
    }
}

fn names(resource: &GroupVersionResource) -> (&str, &str, &str) {
    (&resource.group, &resource.version, &resource.resource)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RuleScope {
    All,
    Cluster,
    Namespaced,
}

#[derive(Debug)]
struct MatchRule {
    scope: RuleScope,
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Resource and subresource; the latter is empty for the resource itself.
    resources: Vec<(String, String)>,
    /// If not empty, only objects with these names match.
    names: BTreeSet<String>,
}

impl MatchRule {
    fn new(rule: &Value) -> Self {
        let texts = |field: &str| rule.array_at(field).iter().filter_map(Value::as_str).map(str::to_owned);
        let split = |name: String| match name.split_once('/') {
            Some((resource, sub)) => (resource.to_owned(), sub.to_owned()),
            None => (name, String::new()),
        };
        Self {
            scope: match rule.str_at("scope") {
                "Cluster" => RuleScope::Cluster,
                "Namespaced" => RuleScope::Namespaced,
                _ => RuleScope::All,
            },
            operations: texts("operations").collect(),
            groups: texts("apiGroups").collect(),
            versions: texts("apiVersions").collect(),
            resources: texts("resources").map(split).collect(),
            names: texts("resourceNames").collect(),
        }
    }

    fn matches(&self, a: &Attributes<'_>, (group, version, resource): (&str, &str, &str)) -> bool {
        let namespaced = !a.namespace.is_empty() && (group, resource) != ("", "namespaces");
        let in_scope = match self.scope {
            RuleScope::All => true,
            RuleScope::Cluster => !namespaced,
            RuleScope::Namespaced => namespaced,
        };
        in_scope
            && has(&self.operations, a.operation.name())
            && has(&self.groups, group)
            && has(&self.versions, version)
            && self.has_resource(resource, a.subresource)
            && (self.names.is_empty() || self.names.contains(a.name))
    }

    /// Returns false if no other group or version of the resource can match the rule.
    fn may_match_another(&self, a: &Attributes<'_>) -> bool {
        has(&self.operations, a.operation.name()) && self.has_resource(a.resource, a.subresource)
    }

    fn has_resource(&self, resource: &str, subresource: &str) -> bool {
        self.resources.iter().any(|(wanted, sub)| is(wanted, resource) && is(sub, subresource))
    }
}

fn is(wanted: &str, name: &str) -> bool {
    wanted == "*" || wanted == name
}

fn has(list: &[String], name: &str) -> bool {
    list.iter().any(|wanted| is(wanted, name))
}

#[cfg(test)]
#[path = "matching_tests.rs"]
mod tests;
