use serde_json::json;

use super::*;
use crate::testing::{Ask, World, ask};

fn found(criteria: &Value, ask: &Ask, new: Option<&Value>, old: Option<&Value>) -> ApiResult<bool> {
    let world = World::new([json!({"kind": "Namespace", "metadata": {"name": "ns", "labels": {"team": "a"}}})]);
    let matcher = RequestMatcher::of_webhook(criteria);
    matcher.find(&ask.attributes(), RequestObjects { new, old }, &*world).map(|served| served.is_some())
}

#[test]
fn rules_name_operations_and_resources() {
    let pods = ask(Operation::Create, "", "pods");
    let deployments = ask(Operation::Update, "apps", "deployments");
    let nodes = ask(Operation::Create, "", "nodes").in_namespace("");
    let namespaces = ask(Operation::Delete, "", "namespaces").named("ns");
    for (operations, groups, versions, resources, scope, asked, want) in [
        ("CREATE", "", "v1", "pods", "*", &pods, true),
        ("*", "*", "*", "*", "*", &pods, true),
        ("UPDATE", "*", "*", "*", "*", &pods, false),
        ("CREATE", "apps", "*", "*", "*", &pods, false),
        ("CREATE", "", "v2", "pods", "*", &pods, false),
        ("CREATE", "", "v1", "pods/status", "*", &pods, false),
        ("CREATE", "", "v1", "pods/*", "*", &pods, true),
        ("CREATE", "", "v1", "pods/*", "*", &pods.of("exec"), true),
        ("CREATE", "", "v1", "pods", "*", &pods.of("exec"), false),
        ("CREATE", "", "v1", "*", "*", &pods.of("exec"), false),
        ("CREATE", "", "v1", "*/*", "*", &pods.of("exec"), true),
        ("CREATE", "", "v1", "*/exec", "*", &pods.of("exec"), true),
        ("UPDATE", "apps", "v1", "deployments/scale", "*", &deployments.of("scale"), true),
        ("*", "*", "*", "*", "Namespaced", &pods, true),
        ("*", "*", "*", "*", "Cluster", &pods, false),
        ("*", "*", "*", "*", "Namespaced", &nodes, false),
        ("*", "*", "*", "*", "Cluster", &nodes, true),
        // The namespace of a Namespace is its own name, but it is cluster-scoped.
        ("*", "*", "*", "*", "Namespaced", &namespaces, false),
        ("*", "*", "*", "*", "Cluster", &namespaces, true),
    ] {
        let rule = json!({
            "operations": [operations], "apiGroups": [groups], "apiVersions": [versions], "resources": [resources],
            "scope": scope,
        });
        let webhook = json!({ "rules": [rule] });
        assert_eq!(found(&webhook, asked, None, None), Ok(want), "{rule} {:?}", asked.attributes());
    }
    assert_eq!(found(&json!({}), &pods, None, None), Ok(false), "without rules a webhook is about nothing");
}

const ALL: &str = r#"[{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}]"#;

#[test]
fn selectors_choose_objects_and_namespaces() {
    let pod = ask(Operation::Update, "", "pods");
    let new = ask(Operation::Create, "", "namespaces").in_namespace("new").named("new");
    let gone = ask(Operation::Delete, "", "namespaces").named("ns");
    let node = ask(Operation::Update, "", "nodes").in_namespace("");
    let lost = pod.in_namespace("lost");
    let of = |team: &str| json!({"metadata": {"labels": {"team": team}}});
    let a = of("a");
    let b = of("b");
    let options = json!({"kind": "PodExecOptions"});
    let wanted = json!({"matchLabels": {"team": "a"}});
    let unwanted = json!({"matchExpressions": [{"key": "team", "operator": "DoesNotExist"}]});
    for (selector, labels, asked, object, old, want) in [
        ("objectSelector", &wanted, &pod, Some(&a), Some(&b), Ok(true)),
        ("objectSelector", &wanted, &pod, Some(&b), Some(&a), Ok(true)),
        ("objectSelector", &wanted, &pod, Some(&b), Some(&b), Ok(false)),
        ("objectSelector", &wanted, &pod, None, Some(&a), Ok(true)),
        // An object without metadata only matches selectors that match everything.
        ("objectSelector", &unwanted, &pod, Some(&options), None, Ok(false)),
        ("objectSelector", &json!({}), &pod, Some(&options), None, Ok(true)),
        ("namespaceSelector", &wanted, &pod, Some(&b), None, Ok(true)),
        ("namespaceSelector", &unwanted, &pod, Some(&b), None, Ok(false)),
        ("namespaceSelector", &wanted, &new, Some(&a), None, Ok(true)),
        ("namespaceSelector", &wanted, &new, Some(&b), None, Ok(false)),
        ("namespaceSelector", &wanted, &gone, None, Some(&b), Ok(true)),
        ("namespaceSelector", &wanted, &node, Some(&b), None, Ok(true)),
        ("namespaceSelector", &wanted, &lost, Some(&b), None, Err("namespaces \"lost\" not found")),
    ] {
        let mut webhook = json!({ "rules": serde_json::from_str::<Value>(ALL).unwrap() });
        webhook[selector] = labels.clone();
        let found = found(&webhook, asked, object, old);
        assert_eq!(found.as_ref().map_err(|error| error.message()), want.as_ref().map_err(|text| *text), "{webhook}");
    }
}

#[test]
fn policies_can_name_and_exclude_objects() {
    let world = World::new([]);
    let pods = |names: &[&str]| json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "resourceNames": names});
    for (rules, excluded, name, want) in [
        (vec![], vec![], "a", true),
        (vec![pods(&[])], vec![], "a", true),
        (vec![pods(&["a"])], vec![], "a", true),
        (vec![pods(&["a"])], vec![], "b", false),
        (vec![], vec![pods(&["a"])], "a", false),
        (vec![], vec![pods(&["a"])], "b", true),
    ] {
        let resources = json!({"resourceRules": rules, "excludeResourceRules": excluded});
        let ask = ask(Operation::Create, "", "pods").named(name);
        let objects = RequestObjects { new: None, old: None };
        let found = RequestMatcher::of_resources(&resources).find(&ask.attributes(), objects, &*world).unwrap();
        assert_eq!(found.is_some(), want, "{resources} {name}");
    }
}
