//! Warnings for clients whose custom objects are accepted.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use apimachinery::Object;
use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

/// Finalizers that every kind may have.
const STANDARD: [&str; 3] = ["foregroundDeletion", "kubernetes", "orphan"];

/// Warns about new finalizers without a domain, which others might use with another meaning.
pub(crate) fn of_finalizers(new: &Object, old: Option<&Object>) -> impl Iterator<Item = String> {
    let had = old.map(|old| old.finalizers()).unwrap_or_default();
    let added: BTreeSet<&str> = new.finalizers().into_iter().filter(|name| !had.contains(name)).collect();
    added.into_iter().filter(|name| !name.contains('/') && !STANDARD.contains(name)).map(|name| {
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        format!(
            "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{path} to avoid accidental conflicts \
             with other finalizer writers"
        )
    })
}

/// Returns true if a schema has validation rules. They report violations as warnings where old objects are exempt.
pub(crate) fn has_rules(schema: &Value) -> bool {
    match schema {
        Value::Object(fields) => {
            fields.get("x-kubernetes-validations").is_some_and(Value::is_array) || fields.values().any(has_rules)
        }
        Value::Array(items) => items.iter().any(has_rules),
        _ => false,
    }
}

/// The warning for a deprecated version: the definition's own text or upstream's.
pub(crate) fn of_version(spec: &Value, version: &Value) -> Option<String> {
    let is = |version: &Value, flag: &str| version.get(flag).and_then(Value::as_bool) == Some(true);
    if !is(version, "deprecated") {
        return None;
    }
    let own = version.str_at("deprecationWarning");
    if !own.is_empty() {
        return Some(own.to_owned());
    }
    let group = spec.str_at("group");
    let kind = spec.str_at("names/kind");
    let name = version.str_at("name");
    let others = spec.array_at("versions").iter().filter(|other| is(other, "served") && !is(other, "deprecated"));
    let newer = others.map(|other| other.str_at("name")).filter(|other| model::priority(other) > model::priority(name));
    let instead = newer.min_by_key(|newer| Reverse(model::priority(newer)));
    let instead = instead.map(|newer| format!("; use {group}/{newer} {kind}")).unwrap_or_default();
    Some(format!("{group}/{name} {kind} is deprecated{instead}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Upstream (1.34) gives the same warnings.
    #[test]
    fn finalizers_without_a_domain_cause_a_warning() {
        let object = |finalizers: &[&str]| json!({ "metadata": { "finalizers": finalizers } });
        let plain = "name";
        let path = "name including a path (/)";
        for (old, new, warned) in [
            (&[][..], &["foo"][..], &[("foo", plain)][..]),
            (&[], &["a.b"], &[("a.b", path)]),
            (&[], &["kubernetes.io"], &[("kubernetes.io", path)]),
            (&[], &["example.com/foo", "x/y", "orphan", "foregroundDeletion", "kubernetes"], &[]),
            (&["foo"], &["foo", "zoo", "bar", "zoo"], &[("bar", plain), ("zoo", plain)]),
            (&["foo"], &["foo"], &[]),
        ] {
            let text = |(name, how): &(&str, &str)| {
                let why = "to avoid accidental conflicts with other finalizer writers";
                format!("metadata.finalizers: \"{name}\": prefer a domain-qualified finalizer {how} {why}")
            };
            let warnings: Vec<String> = of_finalizers(&object(new), Some(&object(old))).collect();
            assert_eq!(warnings, warned.iter().map(text).collect::<Vec<_>>());
        }
    }

    #[test]
    fn deprecation_warnings_name_the_newest_current_version() {
        let version = |name: &str, served: bool, deprecated: bool| json!({ "name": name, "served": served, "deprecated": deprecated });
        let spec = |versions: Vec<Value>| json!({ "group": "x.io", "names": { "kind": "Foo" }, "versions": versions });
        for (others, instead) in [
            (vec![], ""),
            (vec![version("v1", true, false), version("v2", true, false)], "; use x.io/v2 Foo"),
            (
                vec![version("v1", true, false), version("v2", true, true), version("v3", false, false)],
                "; use x.io/v1 Foo",
            ),
            (vec![version("v1alpha1", true, false)], ""),
        ] {
            let old = version("v1beta1", true, true);
            let spec = spec(others.into_iter().chain([old.clone()]).collect());
            assert_eq!(of_version(&spec, &old), Some(format!("x.io/v1beta1 Foo is deprecated{instead}")));
        }
        let own = json!({ "name": "v1", "deprecated": true, "deprecationWarning": "go away" });
        assert_eq!(of_version(&json!({}), &own).as_deref(), Some("go away"));
        assert_eq!(of_version(&json!({}), &version("v1", true, false)), None);
    }
}
