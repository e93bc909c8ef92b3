# The results of hack/test, and its summary. Source it after hack/lib/common.sh.
#
# The file that CORACLE_RESULTS names has a line for each test, with tabs between its fields: PASS, FAIL or SKIP; the name; and the
# command that repeats the test, or the reason of a skip. The suites of test/testkit add their own lines.
# shellcheck shell=bash

started=$SECONDS
step() { say "[$((SECONDS - started)) s] $*"; }

start_results() {
    mkdir -p build
    [ -w build ] || die "build/ belongs to another user. Run: sudo chown -R $(id -un) build target"
    CORACLE_RESULTS=$(mktemp "$PWD/build/results-XXXXXX")
    export CORACLE_RESULTS
}

failures() { grep -c '^FAIL' "$CORACLE_RESULTS" || true; }

# stage NAME REPEAT COMMAND…: runs a part of the tests. If it fails and names no failed test, the part itself counts as one,
# which the command REPEAT repeats.
stage() {
    local earlier
    earlier=$(failures)
    step "$1"
    "${@:3}" || [ "$(failures)" != "$earlier" ] || printf 'FAIL\t%s\t%s\n' "$1" "$2" >>"$CORACLE_RESULTS"
}

# add_unit_results JUNIT: adds the tests in nextest's report. nextest counts a test that skips itself as passed. CI has all that
# these tests need, so a skip fails there.
add_unit_results() {
    awk -F '"' -v OFS='\t' -v is_strict="${CI:-}" '
        function finish() {
            if (!name) return
            if (failed || (reason && is_strict)) print "FAIL", suite " " name (failed ? "" : ", skipped: " reason), "hack/test --unit " name
            else print reason ? "SKIP" : "PASS", suite " " name, reason
        }
        /^ *<testcase / { finish(); name = $2; suite = $4; failed = reason = "" }
        /^ *<(failure|error)[ >\/]/ { failed = 1 }
        !reason && match($0, /SKIPPED: [^<]*/) { reason = substr($0, RSTART + 9, RLENGTH - 9) }
        END { finish() }
    ' "$1" >>"$CORACLE_RESULTS"
}

# Prints the skipped and the failed tests, and the totals. Fails if a test failed.
summarize() {
    step "summary"
    awk -F '\t' -v option="$([ "$CORACLE_BUILD" = fast ] || echo ' --debug')" '
        { count[$1]++ }
        $1 == "SKIP" { print "SKIP " $2 ": " $3 }
        $1 == "FAIL" { sub(/hack\/test/, "&" option, $3); failed = failed "FAIL " $2 "\n  to repeat it: " $3 "\n" }
        END {
            printf "%sin all: %d passed, %d failed, %d skipped\n", failed, count["PASS"], count["FAIL"], count["SKIP"]
            exit count["FAIL"] > 0
        }
    ' "$CORACLE_RESULTS"
}
