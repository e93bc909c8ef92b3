//! Plays seeded histories of edits, commands, restarts, joins, restores and lost servers against the real plan.
//! The store, the disks and the servers' checks are simulated.
//!
//! `SEED=1-10000` chooses the seeds, and `MODEL_TRACE=1` prints each step.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod history;
mod rules;
mod world;

use std::collections::BTreeSet;

use rules::Rule;
use world::PlantedBug;

const CI_SEEDS: u64 = 200;

#[test]
fn no_history_of_settings_breaks_a_rule() {
    let seeds = testkit::chosen_seeds().unwrap_or(1..=CI_SEEDS);
    let mut failures = Vec::new();
    let mut seen = BTreeSet::new();
    for seed in seeds.clone() {
        let world = history::play(seed, None);
        failures.extend(world.broken.first().map(|(rule, text)| format!("SEED={seed}: {rule:?}: {text}")));
        seen.extend(world.seen);
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));

    if seeds.count() as u64 >= CI_SEEDS {
        let refusals = ["refused command", "refused edit", "refused newcomer", "refused start"];
        for event in refusals.into_iter().chain(["restart in turn", "restore", "loss", "local unset"]) {
            assert!(seen.contains(event), "no history has come to a {event}");
        }
    }
}

#[test]
fn each_rule_of_settings_finds_a_planted_bug() {
    for (bug, rule) in [
        (PlantedBug::FilesSkipChecks, Rule::RefusedValueHasNoEffect),
        (PlantedBug::StartsWithAllEdits, Rule::RefusedValueHasNoEffect),
        (PlantedBug::StartsWithAnyRange, Rule::RefusedValueHasNoEffect),
        (PlantedBug::OverlooksEdits, Rule::EqualFilesGiveTheirState),
        (PlantedBug::UnsetStoresDefault, Rule::EveryStateCanBeUndone),
        (PlantedBug::IgnoresLocalUnset, Rule::EveryStateCanBeUndone),
        (PlantedBug::OverlooksStoppedServers, Rule::RestartsAreSafeAndEnd),
        (PlantedBug::ForgetsRefusal, Rule::RestartsAreSafeAndEnd),
    ] {
        let breaks = |seed| history::play(seed, Some(bug)).broken.iter().any(|(broken, _)| *broken == rule);
        assert!((1..=CI_SEEDS).any(breaks), "{rule:?} holds in spite of {bug:?}");
    }
}
