//! The deletion of a definition, until its finalizer is removed.

use apimachinery::meta::ObjectExt;
use serde_json::json;

use super::{LATER, NOW, World, definition, lines};
use crate::deletion::{CrdDeletionStep, FINALIZER, begin, first_step, is_awaited, tell};

const PENDING: &str = "Terminating True InstanceDeletionPending CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";

#[test]
fn each_step_is_reported_and_the_last_removes_the_finalizer() {
    let mut world = World(vec![definition("example.com", &json!({ "plural": "firsts" }))]);
    world.settle();
    let it = &mut world.0[0];
    it["metadata"]["deletionTimestamp"] = NOW.into();
    begin(it, NOW);
    assert_eq!(it.finalizers(), [FINALIZER]);
    assert_eq!(lines(it)[2], PENDING);
    assert!(is_awaited(it));
    assert_eq!(first_step(it), CrdDeletionStep::InProgress);
    for (step, expected) in [
        (CrdDeletionStep::InProgress, "True InstanceDeletionInProgress CustomResource deletion is in progress"),
        (CrdDeletionStep::NotListed("x".into()), "True InstanceDeletionFailed could not list instances: x"),
        (CrdDeletionStep::NotDeleted("x".into()), "True InstanceDeletionFailed could not issue all deletes: x"),
        (
            CrdDeletionStep::Unconfirmed("x".into()),
            "True InstanceDeletionCheck could not confirm zero CustomResources remaining: x",
        ),
    ] {
        assert!(tell(it, &step, LATER), "{step:?}");
        assert!(!tell(it, &step, LATER), "{step:?} was already reported");
        assert_eq!(lines(it)[2], format!("Terminating {expected}"));
        assert!(is_awaited(it));
    }
    assert_eq!(it.array_at("status/conditions")[2].str_at("lastTransitionTime"), NOW);
    assert!(tell(it, &CrdDeletionStep::Completed, LATER));
    assert_eq!(lines(it)[2], "Terminating False InstanceDeletionCompleted removed all instances");
    assert!(!is_awaited(it) && it.at("metadata/finalizers").is_none());
}

#[test]
fn a_definition_without_possible_objects_is_removed_at_once() {
    for (group, names, established, expected, line) in [
        (
            "example.com",
            json!({ "plural": "firsts" }),
            false,
            CrdDeletionStep::NeverEstablished,
            "NeverEstablished resource was never established",
        ),
        (
            "apiregistration.k8s.io",
            json!({ "plural": "apiservices" }),
            true,
            CrdDeletionStep::Overlapping,
            "OverlappingBuiltInResource instances overlap with built-in resources in storage",
        ),
    ] {
        let mut world = World(vec![definition(group, &names)]);
        if established {
            world.settle();
        }
        let it = &mut world.0[0];
        begin(it, NOW);
        let step = first_step(it);
        assert_eq!(step, expected);
        tell(it, &step, NOW);
        assert!(it.finalizers().is_empty());
        assert_eq!(lines(it).last(), Some(&format!("Terminating False {line}")));
    }
}

#[test]
fn finalizers_of_others_stay() {
    let mut it = definition("example.com", &json!({ "plural": "firsts" }));
    it["metadata"]["finalizers"] = json!(["example.com/mine"]);
    begin(&mut it, NOW);
    begin(&mut it, NOW);
    assert_eq!(it.finalizers(), ["example.com/mine", FINALIZER]);
    tell(&mut it, &CrdDeletionStep::NeverEstablished, NOW);
    assert_eq!(it.finalizers(), ["example.com/mine"]);
}

#[test]
fn a_deletion_without_a_condition_gets_one() {
    let mut it = definition("example.com", &json!({ "plural": "firsts" }));
    it["metadata"]["deletionTimestamp"] = NOW.into();
    it["metadata"]["finalizers"] = json!([FINALIZER]);
    let mut world = World(vec![it]);
    world.settle();
    assert_eq!(lines(&world.0[0])[2], PENDING);
}
