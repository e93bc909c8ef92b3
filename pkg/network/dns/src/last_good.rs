//! Keeps the last usable text of each key of `coredns-custom` in effect while its present text is unusable.
//!
//! Admission puts those texts into an annotation, so that nodes which start later give the same answers.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use crate::custom::CustomRules;

/// Holds a JSON object with the earlier texts by key.
pub const ANNOTATION: &str = "coracle.io/last-good-rules";
/// All annotations of an object may have 256 KiB, and kubectl keeps a copy of the data there too.
const ANNOTATION_BYTES_MAX: usize = 64 << 10;

/// The rules in effect, and a message for each unusable key.
pub fn rules(map: &ConfigMap) -> (CustomRules, Vec<String>) {
    let (texts, mut problems) = texts_in_effect(map);
    let (rules, ignored) = CustomRules::read(&texts);
    problems.extend(ignored);
    (rules, problems)
}

/// The value of [`ANNOTATION`] for a ConfigMap that replaces `old`.
pub fn annotation(new: &ConfigMap, old: &ConfigMap) -> Option<String> {
    let is_usable = |key: &str, text: &str| CustomRules::of_key(key, text).is_ok();
    let data = new.data.as_ref()?;
    let (mut kept, _) = texts_in_effect(old);
    kept.retain(|key, earlier| data.get(key).is_some_and(|text| !is_usable(key, text)) && is_usable(key, earlier));

    let value = serde_json::to_string(&kept).ok()?;
    (!kept.is_empty() && value.len() <= ANNOTATION_BYTES_MAX).then_some(value)
}

fn texts_in_effect(map: &ConfigMap) -> (BTreeMap<String, String>, Vec<String>) {
    let annotation = map.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
    let kept: BTreeMap<String, String> =
        annotation.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();

    let mut texts = map.data.clone().unwrap_or_default();
    let mut problems = Vec::new();
    for (key, earlier) in kept {
        if let Some(text) = texts.get_mut(&key)
            && let Err(why) = CustomRules::of_key(&key, text)
        {
            problems.push(format!("the key {key} keeps its earlier rules: {why}"));
            *text = earlier;
        }
    }
    (texts, problems)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_rules_until_it_is_mended_or_removed() {
        let mut stored = ConfigMap::default();
        for (text, target, problem) in [
            (Some("rewrite name a one"), Some("one."), None),
            (Some("rewrite name a two\nwhoami"), Some("one."), Some("keeps its earlier rules")),
            (Some("}"), Some("one."), Some("keeps its earlier rules")),
            (Some("rewrite name a two"), Some("two."), None),
            (None, None, None),
            (Some("whoami"), None, Some("is ignored")),
        ] {
            let data = text.map(|text| [("a.override".to_owned(), text.to_owned())].into());
            let mut new = ConfigMap { data, ..ConfigMap::default() };
            new.metadata.annotations = annotation(&new, &stored).map(|value| [(ANNOTATION.to_owned(), value)].into());
            stored = new;

            let (rules, problems) = rules(&stored);
            let found = rules.rewritten(&"a.".parse().expect("a name")).map(|name| name.to_ascii());
            assert_eq!(found.as_deref(), target, "{text:?}");
            assert!(problem.map_or(problems.is_empty(), |part| problems[0].contains(part)), "{problems:?}");
        }
    }
}
