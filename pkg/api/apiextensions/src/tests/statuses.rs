//! Other conditions than those for names, their times, and stored versions.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use super::{LATER, NOW, World, definition, lines};
use crate::{ApiApproval, is_protected, status};

fn annotated(group: &str, annotation: Option<&str>) -> Value {
    let mut definition = definition(group, &json!({ "plural": "firsts" }));
    if let Some(text) = annotation {
        definition["metadata"]["annotations"] = json!({ "api-approved.kubernetes.io": text });
    }
    definition
}

#[test]
fn kinds_in_community_groups_need_an_approval_or_a_reason() {
    let need = r#"protected groups must have approval annotation "api-approved.kubernetes.io""#;
    let policy = "see https://github.com/kubernetes/enhancements/pull/1111";
    let invalid =
        format!(r#"False InvalidAnnotation {need} with either a URL or a reason starting with "unapproved", {policy}"#);
    for (annotation, expected) in [
        (None, format!("False MissingAnnotation {need}, {policy}")),
        (Some("nonsense"), invalid.clone()),
        (Some("https://"), invalid.clone()),
        (Some("/a/path"), invalid),
        (Some("unapproved, testing"), r#"False UnapprovedAnnotation not approved: "unapproved, testing""#.to_owned()),
        (Some("https://example.com/a"), "True ApprovedAnnotation approved in https://example.com/a".to_owned()),
    ] {
        let mut world = World(vec![annotated("x.k8s.io", annotation)]);
        world.settle();
        let expected = format!("KubernetesAPIApprovalPolicyConformant {expected}");
        assert_eq!(lines(&world.0[0]).get(2), Some(&expected), "{annotation:?}");
        // Names do not depend on it.
        assert!(crate::is_true(&world.0[0], "Established"));
        assert_eq!(ApiApproval::of(&world.0[0]) == ApiApproval::Approved, expected.contains(" True "));
    }
}

#[test]
fn only_community_groups_are_protected() {
    for (group, expected) in [
        ("k8s.io", true),
        ("gateway.networking.k8s.io", true),
        ("kubernetes.io", true),
        ("x.kubernetes.io", true),
        ("notk8s.io", false),
        ("k8s.io.example.com", false),
        ("gateway.networking.x-k8s.io", false),
    ] {
        assert_eq!(is_protected(group), expected, "{group}");
        let mut world = World(vec![annotated(group, None)]);
        world.settle();
        assert_eq!(lines(&world.0[0]).len(), if expected { 3 } else { 2 }, "{group}");
    }
}

#[test]
fn non_structural_definitions_are_reported() {
    let mut old = definition("example.com", &json!({ "plural": "firsts" }));
    old["spec"]["preserveUnknownFields"] = true.into();
    let mut world = World(vec![old]);
    world.settle();
    let told = "NonStructuralSchema True Violations spec.preserveUnknownFields: Invalid value: true: must be false";
    assert_eq!(lines(&world.0[0])[2], told);
    world.0[0]["spec"]["preserveUnknownFields"] = false.into();
    world.settle();
    assert_eq!(lines(&world.0[0]).len(), 2);
}

#[test]
fn transition_times_only_change_with_the_status() {
    let mut first = annotated("x.k8s.io", Some("unapproved"));
    first["status"] = status(&first, &[], NOW).unwrap();
    assert_eq!(status(&first, &[], LATER), None);
    for (annotation, expected) in [("unapproved, as before", NOW), ("https://example.com", LATER)] {
        first["metadata"]["annotations"]["api-approved.kubernetes.io"] = annotation.into();
        first["status"] = status(&first, &[], LATER).unwrap();
        assert_eq!(first.array_at("status/conditions")[2].str_at("lastTransitionTime"), expected);
        assert_eq!(first.array_at("status/conditions")[0].str_at("lastTransitionTime"), NOW);
    }
}

#[test]
fn every_version_that_was_stored_is_listed() {
    let mut world = World(vec![definition("example.com", &json!({ "plural": "firsts" }))]);
    world.settle();
    world.0[0]["spec"]["versions"] = json!([{ "name": "v1", "storage": false }, { "name": "v2", "storage": true }]);
    assert_eq!(world.settle(), 1);
    assert_eq!(world.0[0]["status"]["storedVersions"], json!(["v1", "v2"]));
}

#[test]
fn a_definition_without_a_status_gets_a_complete_one() {
    let mut bare = definition("example.com", &json!({ "plural": "firsts", "shortNames": null }));
    bare.as_object_mut().unwrap().remove("status");
    bare["status"] = status(&bare, &[&bare], NOW).unwrap();
    assert_eq!(status(&bare, &[&bare], LATER), None);
    assert_eq!(
        bare["status"],
        json!({
            "acceptedNames": { "plural": "firsts", "singular": "firsts", "kind": "Firsts", "listKind": "FirstsList" },
            "conditions": [
                { "type": "NamesAccepted", "status": "True", "reason": "NoConflicts", "message": "no conflicts found",
                  "lastTransitionTime": NOW },
                { "type": "Established", "status": "True", "reason": "InitialNamesAccepted",
                  "message": "the initial names have been accepted", "lastTransitionTime": NOW },
            ],
            "storedVersions": ["v1"],
        })
    );
}
