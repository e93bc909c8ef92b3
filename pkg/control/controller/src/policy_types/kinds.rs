//! Finds the kinds that the rules of a policy name.

use std::collections::BTreeSet;

use apimachinery::GroupVersionKind;
use k8s_openapi::api::admissionregistration::v1::NamedRuleWithOperations;

use crate::discovery::KnownKind;

/// Limit of checked kinds per rule; beyond it, later rules are not checked either.
const KINDS_MAX: usize = 10;

/// A rule that names resources, with sorted lists.
#[derive(Debug, PartialEq, Eq)]
pub struct ExactResourceRule<'a> {
    groups: Vec<&'a str>,
    versions: Vec<&'a str>,
    resources: Vec<&'a str>,
}

/// The rules without wildcards in groups and versions, reduced to resources that are neither wildcards nor
/// subresources.
pub fn exact(rules: &[NamedRuleWithOperations]) -> Vec<ExactResourceRule<'_>> {
    let has_wildcard = |names: &Option<Vec<String>>| names.iter().flatten().any(|name| name.contains('*'));
    let rules = rules.iter().filter(|rule| !has_wildcard(&rule.api_groups) && !has_wildcard(&rule.api_versions));
    let exact = rules.map(|rule| ExactResourceRule {
        groups: sorted(rule.api_groups.as_deref(), |_| true),
        versions: sorted(rule.api_versions.as_deref(), |_| true),
        resources: sorted(rule.resources.as_deref(), |name| !name.contains(['*', '/'])),
    });
    exact.filter(|rule| !rule.resources.is_empty()).collect()
}

fn sorted(names: Option<&[String]>, is_meant: impl Fn(&str) -> bool) -> Vec<&str> {
    let names = names.unwrap_or_default().iter().map(String::as_str);
    let mut names: Vec<&str> = names.filter(|name| is_meant(name)).collect();
    names.sort();
    names
}

/// The kinds that rules name, in the order of the warnings.
pub fn named(rules: &[ExactResourceRule<'_>], served: &[KnownKind]) -> Vec<GroupVersionKind> {
    let mut found = BTreeSet::new();
    for rule in rules {
        let names = rule.groups.iter().flat_map(|group| {
            let versions = rule.versions.iter();
            versions.flat_map(move |version| rule.resources.iter().map(move |resource| (*group, *version, *resource)))
        });
        let kinds = names.flat_map(|(group, version, resource)| {
            served.iter().filter(move |known| known.is_named(group, version, resource))
        });
        let kinds: Vec<_> = kinds.take(KINDS_MAX).map(|known| known.kind.clone()).collect();
        let is_full = kinds.len() == KINDS_MAX;
        found.extend(kinds);
        if is_full {
            break;
        }
    }
    found.into_iter().collect()
}
