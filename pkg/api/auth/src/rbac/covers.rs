//! Compares sets of rules, for the check that users only grant permissions that they have.

use std::collections::{BTreeMap, BTreeSet};

use super::rule::{RbacRule, url_matches};

/// Returns the parts of `wanted` that `held` does not include.
pub fn missing(held: &[RbacRule], wanted: &[RbacRule]) -> Vec<RbacRule> {
    wanted.iter().flat_map(atoms).filter(|atom| !held.iter().any(|rule| includes(rule, atom))).collect()
}

/// Splits a rule into one verb on one resource of one group (and one name), or one verb on one path.
fn atoms(rule: &RbacRule) -> Vec<RbacRule> {
    let one = |text: &String| vec![text.clone()];
    let mut out = Vec::new();
    for verb in &rule.verbs {
        for group in &rule.api_groups {
            for resource in &rule.resources {
                let bare = RbacRule {
                    verbs: one(verb),
                    api_groups: one(group),
                    resources: one(resource),
                    ..RbacRule::default()
                };
                if rule.resource_names.is_empty() {
                    out.push(bare.clone());
                }
                let named = rule.resource_names.iter().map(|n| RbacRule { resource_names: one(n), ..bare.clone() });
                out.extend(named);
            }
        }
        let urls = rule.non_resource_urls.iter();
        out.extend(urls.map(|u| RbacRule { verbs: one(verb), non_resource_urls: one(u), ..RbacRule::default() }));
    }
    out
}

fn includes(held: &RbacRule, atom: &RbacRule) -> bool {
    let has =
        |list: &[String], wanted: &[String]| list.iter().any(|h| h == "*") || wanted.iter().all(|w| list.contains(w));
    if !has(&held.verbs, &atom.verbs) {
        return false;
    }
    if let Some(url) = atom.non_resource_urls.first() {
        return held.non_resource_urls.iter().any(|h| url_matches(h, url));
    }
    has(&held.api_groups, &atom.api_groups)
        && atom.resources.iter().all(|wanted| held.resources.iter().any(|h| resource_includes(h, wanted)))
        && (held.resource_names.is_empty()
            || (!atom.resource_names.is_empty() && atom.resource_names.iter().all(|n| held.resource_names.contains(n))))
}

fn resource_includes(held: &str, wanted: &str) -> bool {
    held == "*"
        || held == wanted
        || matches!((held.split_once('/'), wanted.split_once('/')), (Some(("*", h)), Some((_, w))) if h == w)
}

/// Joins atoms for messages: all verbs of a resource (and name) together.
pub fn compact(atoms: Vec<RbacRule>) -> BTreeSet<String> {
    let mut joined: BTreeMap<RbacRule, Vec<String>> = BTreeMap::new();
    let mut texts = BTreeSet::new();
    for mut atom in atoms {
        if atom.non_resource_urls.is_empty() {
            let verbs = std::mem::take(&mut atom.verbs);
            joined.entry(atom).or_default().extend(verbs);
        } else {
            texts.insert(atom.compact());
        }
    }
    texts.extend(joined.into_iter().map(|(rule, verbs)| RbacRule { verbs, ..rule }.compact()));
    texts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn held_permissions_are_not_missing() {
        let rule = |v| RbacRule::from_value(&v);
        let pods = |verbs: &[&str]| rule(json!({"verbs": verbs, "apiGroups": [""], "resources": ["pods"]}));
        let cases = [
            (vec![pods(&["get", "list"])], pods(&["get"]), 0),
            (vec![pods(&["get"]), pods(&["list"])], pods(&["get", "list"]), 0),
            (vec![pods(&["get"])], pods(&["get", "list"]), 1),
            (vec![pods(&["get"])], pods(&["*"]), 1),
            (vec![rule(json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}))], pods(&["*"]), 0),
            (
                vec![rule(json!({"verbs": ["get"], "apiGroups": [""], "resources": ["*/scale"]}))],
                rule(json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods/scale"]})),
                0,
            ),
            (
                vec![rule(json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["a"]}))],
                pods(&["get"]),
                1,
            ),
            (
                vec![pods(&["get"])],
                rule(json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "resourceNames": ["a"]})),
                0,
            ),
            (
                vec![rule(json!({"verbs": ["get"], "nonResourceURLs": ["/api/*"]}))],
                rule(json!({"verbs": ["get"], "nonResourceURLs": ["/api/v1", "/healthz"]})),
                1,
            ),
            (
                vec![rule(json!({"verbs": ["get"], "nonResourceURLs": ["*"]}))],
                rule(json!({"verbs": ["get"], "nonResourceURLs": ["/api/*"]})),
                0,
            ),
        ];
        for (held, wanted, count) in cases {
            assert_eq!(missing(&held, std::slice::from_ref(&wanted)).len(), count, "{held:?} {wanted:?}");
        }
    }
}
