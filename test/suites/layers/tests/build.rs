//! Checks the build that `hack/up` and `hack/test` share, and the summary of `hack/test`.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

fn in_root(program: &str, arguments: &[&str]) -> Output {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut command = Command::new(program);
    command.args(arguments).current_dir(root).env_remove("CI").env_remove("CORACLE_BUILD").output().unwrap()
}

/// The packages of the workspace with their features, when Cargo follows these kinds of dependencies.
fn packages(edges: &str) -> BTreeSet<String> {
    let options = ["tree", "--locked", "--workspace", "--prefix=none", "--format={p}: {f}", "--edges", edges];
    let output = in_root(env!("CARGO"), &options);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_dependencies_of_tests_add_no_feature() {
    let with_tests = packages("normal,build,dev");
    let changed: Vec<String> = packages("normal,build").into_iter().filter(|it| !with_tests.contains(it)).collect();
    assert!(
        changed.is_empty(),
        "hack/test would compile these again; let a crate of test/ ask for the feature: {changed:#?}"
    );
}

/// Runs stages as `hack/test` does. Returns its summary, and whether it passes.
fn summary_of(stages: &str) -> (String, bool) {
    let script = format!(
        ". hack/lib/common.sh; . hack/lib/results.sh; start_results; records=$(mktemp -d)
         trap 'rm -r \"$CORACLE_RESULTS\" \"$records\"' EXIT\n{stages}\nsummarize | grep -v 'its record: '"
    );
    let output = in_root("bash", &["-c", &script, "hack/test"]);
    (String::from_utf8_lossy(&output.stdout).into_owned(), output.status.success())
}

const UNITS: &str = r#"
units() { add_unit_results - <<'XML'
        <testcase name="a::passes" classname="one" time="0.1">
        </testcase>
        <testcase name="a::skips" classname="one" time="0.1">
            <system-err>SKIPPED: needs root
</system-err>
        </testcase>
XML
}
stage units 'hack/test --unit' units"#;

#[test]
fn a_skipped_unit_test_is_no_pass_and_fails_in_ci() {
    let skipped = "SKIP one a::skips: needs root\nin all: 1 passed, 0 failed, 1 skipped\n";
    assert_eq!(summary_of(UNITS), (skipped.to_owned(), true));
    let (summary, passes) = summary_of(&format!("CI=true{UNITS}"));
    assert!(!passes && summary.contains("to repeat it: hack/test --unit a::skips\n"), "{summary}");
}

#[test]
fn a_failed_unit_test_leaves_a_record() {
    let stages = r#"add_unit_results - <<'XML'
        <testcase name="b" classname="two">
            <failure type="test failure"/>
            <system-out>SEED=7</system-out>
            <system-err>thread &apos;b&apos; panicked at b.rs:1:1:
1 &lt; 2 &amp; more
</system-err>
XML
        cat "$records"/*/{record.txt,output.log}"#;
    let (said, passes) = summary_of(stages);
    let record = "test: two b\nverdict: wrong\nseed: 7\ncause: 1 < 2 & more\nrepeat: SEED=7 hack/test --unit b\n";
    assert!(!passes && said.starts_with(record) && said.contains("thread 'b' panicked"), "{said}");
}

#[test]
fn the_summary_names_each_failure_once_with_its_command() {
    let stages = r#"
        choose_build debug
        units() { printf '<testcase name="b" classname="two">\n<failure type="test failure">\n' | add_unit_results -; false; }
        stage format 'hack/verify --quick' false
        stage units 'hack/test --unit' units
        stage scenarios 'hack/test --e2e' true"#;
    let summary = "FAIL format: wrong: it printed nothing\n  to repeat it: hack/verify --quick\n\
                   FAIL two b: wrong: test failure\n  to repeat it: hack/test --debug --unit b\n\
                   in all: 0 passed, 2 failed, 0 skipped\n";
    assert_eq!(summary_of(stages), (summary.to_owned(), false));
}
