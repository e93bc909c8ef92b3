//! Checks `hack/prove` in a small repository, with stand-ins for the suites and for the release.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// Makes the repository and a release of its commit. `pack TEXT` makes a release whose binary has this text.
/// Without a gate, `hack/prove` runs all rows. They reach the test's directory as `~`.
const SET_UP: &str = r#"
mkdir -p hack bin docs/reference test/suites/results && cp -r "$ROOT"/hack/{prove,lib} hack && cp "$ROOT/docs/reference/proof.md" docs/reference
printf 'suites=() gate=()\n%s\n' "$SUITES" >>hack/lib/suites.sh
ln -s /bin/true hack/figures
echo 'version = "1.0.0"' >Cargo.toml
printf '#!/bin/sh\necho "packing $4"; cp -r ~/build/dist "$6"\n' >hack/dist && chmod +x hack/dist
echo 'build_bins() { true; }' >>hack/lib/build.sh
printf '#!/bin/sh\necho 0\n' >bin/id
printf '#!/bin/sh\necho x86_64\n' >bin/uname
cat >bin/pack <<'SCRIPT'
#!/bin/sh -e
mkdir -p top build/dist
printf '#!/bin/sh\necho "coracle %s (%.7s)" # %s\n' 1.0.0 "${COMMIT-$(git rev-parse HEAD)}" "$1" >top/coracle
chmod +x top/coracle
(cd top && sha256sum coracle >SHA256SUMS)
cd build/dist
tar -C ../.. -czf coracle-1.0.0-linux-amd64.tar.gz top
sha256sum coracle-1.0.0-linux-amd64.tar.gz >coracle-1.0.0-linux-amd64.tar.gz.sha256
SCRIPT
chmod +x bin/*
git init --quiet && git add Cargo.toml hack docs && git commit --quiet --message first
pack first
"#;
const CHANGE_THE_PRODUCT: &str = "mkdir pkg; touch pkg/lib.rs; git add pkg; git commit --quiet --message second";
const ARCHIVE: &str = "build/dist/coracle-1.0.0-linux-amd64.tar.gz";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().unwrap()
}

struct Checkout(tempfile::TempDir);

impl Checkout {
    fn with(suites: &str) -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        let output = checkout.command(SET_UP).env("SUITES", suites).output().unwrap();
        assert!(output.status.success(), "{}", said(&output));
        checkout
    }

    fn command(&self, script: &str) -> Command {
        let path = format!("{}/bin:{}", self.0.path().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(&self.0).env_clear().env("PATH", path).env("ROOT", root());
        command.env("HOME", self.0.path());
        for role in ["AUTHOR", "COMMITTER"] {
            command.env(format!("GIT_{role}_NAME"), "test").env(format!("GIT_{role}_EMAIL"), "test@coracle.invalid");
        }
        command
    }

    /// Runs a script, and checks whether it succeeds and that it says all these parts.
    #[track_caller]
    fn expect(&self, script: &str, succeeds: bool, parts: &[&str]) {
        let output = self.command(script).output().unwrap();
        let said = said(&output);
        assert_eq!(output.status.success(), succeeds, "{script}: {said}");
        for part in parts {
            assert!(said.contains(part), "{script} does not say {part:?}: {said}");
        }
    }

    /// Starts `hack/prove`, and waits until a row writes to the pipe `started`.
    fn start(&self) -> Child {
        let child = self.command("exec hack/prove").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        self.read("started");
        child
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap()
    }
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn passed_rows_stay_and_failed_ones_run_again_only_on_request() {
    let checkout = Checkout::with(
        "suite good binary 1 '' 'echo good >>~/ran'
         suite bad binary 1 '' 'echo bad >>~/ran; [ -e ~/mended ] || { echo FAIL one: wrong; false; }'",
    );
    let failed = ["good: passed", "bad: failed", "    FAIL one: wrong", "not passed: bad\n"];
    checkout.expect("hack/prove", false, &failed);
    checkout.expect("touch mended; hack/prove", false, &failed);
    checkout.expect(
        "hack/prove --retry; cat docs/reference/proof.md",
        true,
        &["bad: passed at attempt 2", "| bad | passed |"],
    );
    assert_eq!(checkout.read("ran"), "good\nbad\nbad\n");
}

#[test]
fn a_failure_outlives_later_attempts() {
    let checkout = Checkout::with(
        r#"suite one binary 1 '' 'mkdir -p build/$CORACLE_WORK_DIR/a; cp ~/state build/$CORACLE_WORK_DIR/a/coracle.log
           grep mended ~/state || { echo "FAIL kills with seed 7 (1.0 s, 1/1): slow: late in $PWD/a"; false; }'"#,
    );
    checkout.expect("echo broken >state; hack/prove", false, &["the record of one is in build/failures/"]);
    let later = "echo mended >state; hack/prove --retry; hack/prove --again; cat test/suites/results/suites.tsv";
    checkout.expect(later, true, &["one\tfailed\t1\t", "\tkills with seed 7: slow: late in a\t"]);
    let record = ["verdict: slow\nseed: 7\n", "repeat: hack/prove --retry one\n", "\nFAIL kills", "\nbroken\n"];
    checkout.expect("cat build/failures/*/{record.txt,output.log,*/a/coracle.log}", true, &record);
}

#[test]
fn a_row_that_skips_everything_or_an_upgrade_has_not_passed() {
    let checkout = Checkout::with(
        "suite all binary 1 '' 'echo SKIP a: no disk'; suite part binary 1 '' 'echo PASS a; echo SKIP b: no disk'
         suite old binary 1 '' 'echo PASS a; echo \"SKIP b (1.0 s, 2/2): the upgrade\"'; suite input binary 1 CORPUS true
         suite bad binary 1 '' 'die why'",
    );
    let failed = "not passed: all old input bad\n";
    checkout.expect("hack/prove --main", false, &["all: skipped", "old: skipped", failed]);
    checkout.expect(
        "cat test/suites/results/suites.tsv",
        true,
        &["\tb: skipped: the upgrade\t", "\tbad: wrong: why\t"],
    );
    let unrecorded = "for part in common suites results verdicts; do . hack/lib/$part.sh; done; run_suites";
    checkout.expect(unrecorded, false, &[failed]);
}

#[test]
fn a_build_of_the_source_neither_satisfies_the_gate_nor_replaces_its_result() {
    let checkout = Checkout::with("gate=(one); suite one binary 1 '' 'echo ${BUILT:-no} ${SEED:-none} >>~/ran'");
    let script = "export BUILT=yes SEED=3; for _ in 1 2; do hack/prove --main --dist nowhere one; hack/prove; done";
    checkout.expect(script, true, &[]);
    assert_eq!(checkout.read("ran"), "no 3\nno none\nno 3\n");
    checkout.expect("cat docs/reference/proof.md", true, &["| one | passed |  | release |"]);
}

#[test]
fn different_rows_run_side_by_side() {
    let checkout = Checkout::with(
        r#"suite a binary 1 '' 'printenv CORACLE_WORK_DIR PORT >~/pipe'
           suite b binary 1 '' '[ "$(grep -cvxe "$CORACLE_WORK_DIR" -e "$PORT" ~/pipe)" = 2 ]'"#,
    );
    checkout.expect("mkfifo pipe; hack/prove a & hack/prove b; wait $!", true, &[]);
    checkout.expect("cat docs/reference/proof.md", true, &["| a | passed |", "| b | passed |"]);
}

#[test]
fn a_killed_row_runs_again() {
    let checkout =
        Checkout::with("suite slow binary 1 '' '[ -e ~/free ] || { echo PASS one; : >~/started; cat ~/end; }'");
    checkout.expect("mkfifo started end", true, &[]);
    let mut stopped = checkout.start();
    checkout.expect(&format!("kill {}", stopped.id()), true, &[]);
    assert!(!stopped.wait().unwrap().success());

    let mut killed = checkout.start();
    killed.kill().unwrap();
    killed.wait().unwrap();
    checkout.expect("hack/prove", false, &["a row of a killed one"]);
    let table = "touch free; : >end; flock build/prove/slow.lock true; hack/prove --within 0";
    checkout.expect(table, false, &["slow: unfinished at attempt 2"]);
    checkout.expect("hack/prove", true, &["slow: passed at attempt 3"]);
}

#[test]
fn a_row_without_its_input_is_skipped_until_it_has_it() {
    let checkout = Checkout::with(r#"suite twin binary 1 CORPUS '[ "$CORPUS" = ~/bin ]'"#);
    checkout.expect("hack/prove", false, &["twin is skipped: needs CORPUS, a directory", "not passed: twin\n"]);
    checkout.expect("hack/prove --main twin", false, &["not passed: twin\n"]);
    checkout.expect("CORPUS=nowhere hack/prove", false, &["nowhere, which does not exist"]);
    checkout.expect("cd bin; CORPUS=. ../hack/prove", true, &["twin: passed"]);
}

#[test]
fn rows_are_chosen_by_name_and_by_time() {
    let checkout =
        Checkout::with("suite a-long binary 60 '' true; suite a-short binary 1 '' true; suite ab source 1 '' true");
    checkout.expect("hack/prove --list a | cut -d ' ' -f 1 | xargs", true, &["a-long a-short\n"]);
    let chosen = ["a-short: passed", "not passed: a-long\n"];
    checkout.expect("hack/prove --within 30 a", false, &chosen);
    checkout.expect(
        "hack/prove a-long; cat docs/reference/proof.md",
        true,
        &["| a-long | passed |", "## Not run on this version\n\n`ab`.\n"],
    );
}

#[test]
fn only_rows_of_the_source_do_without_the_binary() {
    let checkout = Checkout::with(
        r#"suite given binary 1 '' 'cmp "$CORACLE_BINARY" ~/top/coracle'
           suite built source 1 '' '[ -z "${CORACLE_BINARY:-}${BUILT:-}" ]'"#,
    );
    let script = "CORACLE_BINARY=/bin/true BUILT=yes hack/prove";
    checkout.expect(script, true, &["given: passed at attempt 1, binary", "built: passed at attempt 1, commit"]);
}

#[test]
fn the_table_adds_up_what_the_suites_report() {
    let checkout = Checkout::with("suite all binary 1 '' 'cat ~/output'");
    let output = "PASS a\nSKIP b: no disk\n1 passed, 0 failed, 1 skipped\nSKIP c: static\n20 passed, 0 skipped\n\
                  KNOWN d\n     Summary [ 1.0s] 5 tests run: 3 passed (1 slow), 2 failed, 0 skipped\n\
                  | get | 1 | 2 | **worse** |\n| put | 2 | 1 | better |\n";
    fs::write(checkout.0.path().join("output"), output).unwrap();
    let counts = ", 24 passed, 2 failed, 1 failed as listed, 2 skipped, 1 better, 1 worse\n";
    checkout.expect("hack/prove", true, &[counts, "    SKIP b: no disk", "    | get | 1 | 2 | **worse** |"]);
}

#[test]
fn the_gate_counts_every_build_of_one_commit_and_no_other() {
    let checkout = Checkout::with(
        "gate=(one two); suite one binary 1 '' 'echo one >>~/ran'; suite other binary 1 '' 'echo other >>~/ran'
         suite two binary 1 '' 'echo two >>~/ran; [ -e test/mended ]'",
    );
    checkout.expect("hack/prove", false, &["not passed: two\n"]);
    let mend_the_test = "pack again; touch test/mended; git add test/mended; git commit --quiet --message second";
    checkout.expect(&format!("{mend_the_test}; hack/prove --retry"), true, &[]);
    assert_eq!(checkout.read("ran"), "one\ntwo\ntwo\n");

    let other_commit = "rm ran; pack second; hack/prove one; cat docs/reference/proof.md";
    checkout.expect(other_commit, true, &["| one | passed |", "| two | not run |"]);
    checkout.expect("hack/prove --again --within 0 one", false, &["not passed: one\n"]);
    checkout.expect("hack/prove; hack/prove --again one", true, &[]);
    assert_eq!(checkout.read("ran"), "one\ntwo\none\n");

    let next = "sed -i s/1.0.0/1.1.0/ Cargo.toml; hack/prove --main --within 0; cat docs/reference/proof.md";
    checkout.expect(next, true, &["| one | not run |", "`one`, `other`, `two`.\n"]);
}

#[test]
fn an_edit_or_a_commit_does_not_reach_a_running_row() {
    let checkout = Checkout::with(
        "gate=(one two); suite one binary 1 '' ': >~/started; cat ~/end'; suite two binary 1 '' '[ -e hack/figures ]'",
    );
    checkout.expect("mkfifo started end", true, &[]);
    let mut running = checkout.start();
    let change = "git rm --quiet --cached hack/figures; git commit --quiet --message second; hack/prove two";
    checkout.expect(change, true, &["also takes the tests of"]);
    checkout.expect(&format!("{CHANGE_THE_PRODUCT}; hack/prove two"), false, &["another hack/prove still tests"]);
    checkout.expect(": >end", true, &[]);
    assert!(running.wait().unwrap().success());
}

#[test]
fn the_other_rows_run_in_turn_without_a_release() {
    let checkout = Checkout::with(
        r#"gate=(one); suite one binary 1 '' 'echo one >>~/ran'; suite packed files 1 DIST_ARCHIVE 'echo packed >>~/ran'
           suite a binary 1 '' 'echo a${CORACLE_BINARY:+ given} >>~/ran'; suite b source 1 '' 'echo b >>~/ran; [ ! -e ~/broken ]'"#,
    );
    let later = format!("{CHANGE_THE_PRODUCT}; hack/prove --main a; hack/prove --main");
    checkout.expect(&later, true, &["packing archive\n", "packed: passed at attempt 1, source"]);
    assert_eq!(checkout.read("ran"), "a\npacked\nb\na\n");

    checkout.expect("rm ran; touch broken; pack second; hack/prove --main", false, &["not passed: b\n"]);
    assert_eq!(checkout.read("ran"), "packed\nb\na given\n");
    checkout.expect("hack/prove --main --dist nowhere gate", true, &["one: passed at attempt 1, source"]);
}

#[test]
fn the_committed_table_has_the_committed_results() {
    let scratch = tempfile::tempdir().unwrap();
    let script = "for part in common suites proof; do . hack/lib/$part.sh; done; logs=$1 table=$1/table; write_table";
    let output =
        Command::new("bash").args(["-c", script, "hack/prove"]).arg(scratch.path()).current_dir(root()).output();
    assert!(output.unwrap().status.success());
    let [written, committed] =
        [scratch.path().join("table"), root().join("docs/reference/proof.md")].map(fs::read_to_string);
    assert_eq!(written.unwrap(), committed.unwrap(), "run hack/prove --main --within 0");
}

#[test]
fn uncommitted_changes_and_a_changed_product_are_refused() {
    let checkout = Checkout::with("suite one binary 1 '' 'touch ~/ran'");
    for command in ["echo >>hack/prove; hack/prove", "hack/prove --main"] {
        checkout.expect(command, false, &["commit these changes first:\n M hack/prove"]);
    }
    let later = format!("git checkout hack; {CHANGE_THE_PRODUCT}; hack/prove");
    checkout.expect(&later, false, &["the product has changed since", "\npkg/lib.rs"]);
    checkout.expect("COMMIT=changed pack second; hack/prove", false, &["names no commit"]);
    assert!(!checkout.0.path().join("ran").exists());
}

#[test]
fn the_files_of_another_architecture_are_of_the_same_commit() {
    let checkout = Checkout::with("suite one binary 1 '' true");
    let copy = "cd build/dist; F=coracle-1.0.0-linux-arm64.tar.gz; cp *amd64.tar.gz $F; sha256sum $F >$F.sha256";
    checkout.expect(&format!("({copy}); hack/prove"), true, &["linux-arm64.tar.gz"]);
    let later = "git commit --quiet --allow-empty --message second; pack second; hack/prove";
    checkout.expect(later, false, &["arm64.tar.gz is not of coracle 1.0.0"]);
}

#[test]
fn bad_input_runs_nothing() {
    let checkout = Checkout::with("suite one binary 1 '' 'touch ~/ran'");
    for (script, error) in [
        ("hack/prove on", "no suite is named on"),
        ("hack/prove --fast", "unknown option --fast"),
        ("hack/prove --within soon", "wants a number"),
        ("hack/prove --dist nowhere", "has no release archive"),
        ("OLD_RELEASE=hack/prove hack/prove", "is no release archive"),
        ("OLD_RELEASE=$A hack/prove", "has the same binary"),
        ("echo >>$A; hack/prove", "does not match its checksum"),
        ("rm $A.sha256; hack/prove", ".sha256 is missing"),
        ("cp $A ${A/1.0.0/1.0.1}; hack/prove", "has several files"),
    ] {
        checkout.expect(&format!("A={ARCHIVE}; {script}"), false, &[error]);
    }
    assert!(!checkout.0.path().join("ran").exists());
}

#[test]
fn the_guide_has_each_row_with_its_minutes() {
    let list = Command::new(root().join("hack/prove")).arg("--list").output().unwrap();
    assert!(list.status.success(), "{}", said(&list));
    let guide = fs::read_to_string(root().join("docs/reference/contributing.md")).unwrap();
    for line in String::from_utf8_lossy(&list.stdout).lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let start = format!("| `{}` | {}", words[0], words[3]);
        assert!([" |", "\\* |"].iter().any(|end| guide.contains(&format!("{start}{end}"))), "the guide lacks {start}");
    }
}

/// The builds of the test programs, of this release and of the last, take another 25 minutes.
#[test]
fn the_gate_fits_into_four_hours() {
    let list = Command::new(root().join("hack/prove")).args(["--list", "gate"]).output().unwrap();
    let minutes_of = |line: &str| line.split_whitespace().nth(3).unwrap().parse::<u32>().unwrap();
    let minutes: u32 = String::from_utf8_lossy(&list.stdout).lines().map(minutes_of).sum();
    assert!((1..=215).contains(&minutes), "{minutes} minutes");
}
