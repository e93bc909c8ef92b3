//! The rules of one role, indexed so that a check only looks at rules that can match.

use std::collections::HashMap;

use super::rule::{RbacRule, resource_matches, url_matches};
use crate::RequestAttributes;

/// A role's rules with an index by resource.
#[derive(Debug, Default)]
pub struct IndexedRules {
    rules: Vec<RbacRule>,
    /// Resource, without subresource, to the rules that name it.
    by_resource: HashMap<Box<str>, Vec<u32>>,
    /// Rules with the resource `*` or `*/…`.
    wildcards: Vec<u32>,
    /// Rules about paths.
    urls: Vec<u32>,
}

fn without_subresource(resource: &str) -> &str {
    resource.split_once('/').map_or(resource, |(parent, _)| parent)
}

impl IndexedRules {
    pub fn new(rules: Vec<RbacRule>) -> Self {
        let mut index = Self { rules, ..Self::default() };
        for (i, rule) in (0u32..).zip(&index.rules) {
            for resource in &rule.resources {
                let parent = without_subresource(resource);
                let list = match parent {
                    "*" => &mut index.wildcards,
                    _ => index.by_resource.entry(parent.into()).or_default(),
                };
                if list.last() != Some(&i) {
                    list.push(i);
                }
            }
            if !rule.non_resource_urls.is_empty() {
                index.urls.push(i);
            }
        }
        index
    }

    pub fn rules(&self) -> &[RbacRule] {
        &self.rules
    }

    pub fn allows(&self, attributes: &RequestAttributes<'_>) -> bool {
        let rule = |i: &u32| &self.rules[*i as usize];
        if !attributes.resource_request {
            return self.urls.iter().map(rule).any(|rule| {
                rule.allows_verb(attributes.verb)
                    && rule.non_resource_urls.iter().any(|u| url_matches(u, attributes.path))
            });
        }
        let named = self.by_resource.get(without_subresource(attributes.resource)).into_iter().flatten();
        named.chain(&self.wildcards).map(rule).any(|rule| {
            rule.allows_verb(attributes.verb)
                && rule.allows_group(attributes.api_group)
                && rule.resources.iter().any(|r| resource_matches(r, attributes.resource, attributes.subresource))
                && rule.allows_name(attributes.name)
        })
    }
}
