//! Plays seeded histories of one application with two claims against the real plans, the real mount gate, and the real rules for
//! timelines and retention. The store, the clocks, the disks, the jobs and the bucket are simulated. [`rules`] judges.
//! [`neighbours`] adds other namespaces.
//!
//! `SEED=1-10000` chooses the seeds, and `MODEL_TRACE=1` prints each step.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod cases;
mod controller;
mod copies;
mod coverage;
mod history;
mod kubernetes;
mod machine;
mod neighbours;
mod restored_disk_cases;
mod restored_disks;
mod rules;
mod undo;
mod version_cases;
mod versions;
mod world;

use std::collections::BTreeSet;

use world::{PlantedBug, Rule, World};

const CI_SEEDS: u64 = 200;

#[test]
fn no_history_loses_data_silently() {
    let seeds = testkit::chosen_seeds().unwrap_or(1..=CI_SEEDS);
    let mut failures = Vec::new();
    let mut seen = BTreeSet::new();
    for seed in seeds.clone() {
        let world = World::new(seed, None).play();
        failures.extend(world.broken.first().map(|(rule, text)| format!("SEED={seed}: {rule:?}: {text}")));
        seen.extend(world.seen);
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));

    if seeds.count() as u64 >= CI_SEEDS {
        let operations = ["VolumeMoved", "VolumeMoveFailed", "VolumePromoted", "VolumeRestored", "VolumeChosen"];
        let findings = ["VolumeMissing", "VolumeHasTwoVersions", "VolumeSetAside", "green", "undo", "hold"];
        let undone = ["backup", "standby", "set-aside", "directory"];
        let restored = ["newer standby copy", "newer backup", "only older data"];
        let all = operations.into_iter().chain(findings).chain(undone).chain(restored);
        for reason in all.chain(neighbours::OUTCOMES) {
            assert!(seen.contains(reason), "no history has come to {reason}");
        }
    }
}

#[test]
fn each_rule_finds_a_planted_bug() {
    for (bug, rule) in [
        (PlantedBug::OverlooksCopies, Rule::NewestDataStays),
        (PlantedBug::MountsAnything, Rule::ClaimTellsOfOlderData),
        (PlantedBug::IgnoresLines, Rule::GreenIsRecoverable),
        (PlantedBug::KnowsOnlyOwnVolumes, Rule::EveryWorkloadReturnsOrIsNamed),
        (PlantedBug::UndoTakesPartners, Rule::UndoChangesOnlyWhatItNames),
        (PlantedBug::MountsAnything, Rule::NoPodStartsBeforeItsObjects),
        (PlantedBug::OrdersByTime, Rule::GreenIsRecoverable),
        (PlantedBug::OverlooksNewKey, Rule::GreenIsRecoverable),
        (PlantedBug::OverlooksSetAside, Rule::RestoreCanBeUndone),
        (PlantedBug::KeepsNoTimeline, Rule::NoCopyReplacesNewerData),
        (PlantedBug::ListsOnlyOwnVolumes, Rule::SharedDirectoryStays),
        (PlantedBug::CopiesPodsUnchanged, Rule::CopyLeavesOriginalAlone),
        (PlantedBug::ConfusesNamespaces, Rule::OtherNamespaceKeepsItsBytes),
    ] {
        let breaks = |seed| World::new(seed, Some(bug)).play().broken.iter().any(|(broken, _)| *broken == rule);
        assert!((1..=1000).any(breaks), "{rule:?} holds in spite of {bug:?}");
    }
}
