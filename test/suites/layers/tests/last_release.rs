//! Checks how the scenarios of the last release are chosen and judged, with stand-ins for their output.
#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::process::Command;

const VERDICTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../test/released/verdicts.py");
const CHANGELOG: &str = "## Unreleased\n### Breaking\n- a new\n  break\n### Added\n- a feature\n### Fixed\n- a fix\n## 1.0.0\n### Breaking\n- an old break\n";
const PASSES: &str = "PASS disks (2.0 s, 2/2)\n";
const FAILS: &str = "FAIL disks (2.0 s, 2/2): restore: it is empty\n  backup: 1.0 s\n1 passed, 1 failed, 0 skipped\n";
const SKIPS: &str = "SKIP disks (2.0 s, 2/2): btrfs\n";

/// The release has the scenarios `pods`, which passes, and `disks`. Returns the success and all output.
fn run(arguments: &str, table: &str, output: &str) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    let log = format!("PASS pods (1.0 s, 1/2)\n{output}");
    for (name, text) in [("names", "pods\ndisks\n"), ("table", table), ("changes", CHANGELOG), ("log", log.as_str())] {
        fs::write(directory.path().join(name), text).unwrap();
    }

    let mut command = Command::new(VERDICTS);
    command.arg("--table=table").args(arguments.split(' ')).env("GIVEN_INPUT", "yes").current_dir(&directory);
    let output = command.stdin(File::open(directory.path().join("names")).unwrap()).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn only_a_fitting_excuse_lets_a_scenario_of_the_last_release_fail() {
    for (table, output, succeeds, part) in [
        ("", PASSES, true, "2 passed, 0 failed, 0 skipped"),
        ("", SKIPS, true, "1 passed, 0 failed, 1 skipped"),
        ("", FAILS, false, "FAIL disks (2.0 s, 2/2): restore: it is empty\n    log: log"),
        ("", "", false, "FAIL disks: the run ended without its result"),
        ("corrected\tdisks\tis empty\ta new break", FAILS, true, "KNOWN disks"),
        ("corrected\tdisks\tis empty\ta new break", PASSES, false, "remove its excuse"),
        ("corrected\tdisks\tis empty\ta new break", "", false, "without its result"),
        ("corrected\tdisks\tbackup\ta new break", FAILS, false, "only 'backup' is excused"),
        ("corrected\tdisks\tis empty\ta fix", FAILS, true, "KNOWN disks"),
        ("corrected\tdisks\tis empty\ta feature", FAILS, false, "the changelog lacks"),
        ("corrected\tdisks\tis empty\tan old break", FAILS, false, "the changelog lacks"),
        ("corrected\tdisks\t\ta new break", FAILS, false, "line 1 of table is malformed"),
        ("broken\tdisks\tis empty\ta typo", FAILS, true, "KNOWN disks"),
        ("broken\tdisks\tis full\ta typo", FAILS, false, "only 'is full' is excused"),
        ("outdated\tdisks\tis empty\ta new flag", FAILS, true, "it refuses an addition"),
        ("outdated\tdisks\tis full\ta new flag", FAILS, false, "only 'is full' is excused"),
        ("needs\tdisks\tMISSING_INPUT", FAILS, true, "SKIP disks"),
        ("needs\tdisks\tGIVEN_INPUT", FAILS, false, "FAIL disks"),
        ("needs\tpods\tMISSING_INPUT", SKIPS, false, "0 passed, 0 failed, 2 skipped"),
        ("out\tdisks\tload", FAILS, false, "FAIL disks"),
    ] {
        let (has_succeeded, said) = run("judge --changelog=changes --since=1.0.0 log", table, output);
        assert!(has_succeeded == succeeds && said.contains(part), "{table:?} with {output:?}: {said}");
    }
}

#[test]
fn scenarios_of_the_last_release_run_unless_they_are_listed() {
    for (arguments, table, expected) in [
        ("choose", "", "pods\ndisks\n"),
        ("choose isk", "", "disks\n"),
        ("choose", "out\tdisks\tload", "pods\n"),
        ("choose s", "out\tdisks\tload", "pods\n"),
        ("choose disks", "out\tdisks\tload", "disks\n"),
        ("choose x", "", "error: no scenario is named like 'x'; one that stays out needs its whole name\n"),
        ("choose", "out\tgone\tload", "error: the table names scenarios that the release lacks: gone\n"),
    ] {
        assert_eq!(run(arguments, table, ""), (!expected.starts_with("error"), expected.to_owned()), "{arguments}");
    }
}
