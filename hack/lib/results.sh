# The results of hack/test, its summary, and the records of failures. Source it after hack/lib/common.sh.
#
# The file that CORACLE_RESULTS names has a line for each test, with tabs between its fields: PASS, FAIL or SKIP; the name; and the
# command that repeats the test, or the reason of a skip. A failure also has its verdict, its cause and its record.
# The suites of test/support/testkit add their own lines.
# shellcheck shell=bash

records=build/failures
started=$SECONDS
step() { say "[$((SECONDS - started)) s] $*"; }

start_results() {
    mkdir -p build
    [ -w build ] || die "build/ belongs to another user. Run: sudo chown -R $(id -un) build target"
    CORACLE_RESULTS=$(mktemp "$PWD/build/results-XXXXXX")
    export CORACLE_RESULTS
}

failures() { grep -c '^FAIL' "$CORACLE_RESULTS" || true; }

# Prints the value of the last SEED= in its input.
last_seed() { sed -n 's/.*\bSEED=\([0-9][0-9-]*\).*/\1/p' | tail -n 1; }

# cause_in OUTPUT: prints its last panic, or else its last error, or else its last line.
cause_in() {
    awk '
        { gsub(/\t/, " ") }
        follows { panic = $0 }
        { follows = / panicked at .*:$/ }
        /^[Ee]rror: / { error = substr($0, 8) }
        NF { last = $0 }
        END { print panic ? panic : error ? error : last ? last : "it printed nothing" }' "$1"
}

# write_record TEST VERDICT SEED CAUSE REPEAT OUTPUT: prints the directory of the new record. test/support/testkit writes the same files.
write_record() {
    local record name=${1//[^a-zA-Z0-9]/_}
    mkdir -p "$records"
    record=$(mktemp --directory "$records/$(date +%s)-${name:0:100}-XXXX")
    printf 'test: %s\nverdict: %s\nseed: %s\ncause: %s\nrepeat: %s\n' "$1" "$2" "${3:-none}" "$4" "$5" >"$record/record.txt"
    cp "$6" "$record/output.log"
    chmod -R a+rX "$record"
    echo "$record"
}

# add_failure TEST REPEAT OUTPUT
add_failure() {
    local seed cause repeat
    seed=$(last_seed <"$3") cause=$(cause_in "$3")
    repeat=${seed:+SEED=$seed }$2
    printf 'FAIL\t%s\t%s\twrong\t%s\t%s\n' "$1" "$repeat" "$cause" "$(write_record "$1" wrong "$seed" "$cause" "$repeat" "$3")" >>"$CORACLE_RESULTS"
}

# stage NAME REPEAT COMMAND…: runs a part of the tests. If it fails and names no failed test, the part itself counts as one,
# which the command REPEAT repeats.
stage() {
    local earlier record output=$CORACLE_RESULTS.log
    earlier=$(failures)
    step "$1"
    "${@:3}" 2>&1 | tee "$output" || [ "$(failures)" != "$earlier" ] || add_failure "$1" "$2" "$output"

    # Tests that share a process have no output of their own.
    awk -F '\t' -v earlier="$earlier" '$1 == "FAIL" && ++count > earlier { print $6 }' "$CORACLE_RESULTS" | while read -r record; do
        [ ! -d "$record" ] || cp "$output" "$record/suite.log"
    done
    rm "$output"
}

# add_unit_results JUNIT: adds the tests in nextest's report. nextest counts a test that skips itself as passed. CI has all that
# these tests need, so a skip fails there.
add_unit_results() {
    local suite name output
    awk -F '"' -v OFS='\t' -v is_strict="${CI:-}" -v results="$CORACLE_RESULTS" '
        function plain(text) {
            gsub(/<[^>]*>/, "", text); gsub(/&lt;/, "<", text); gsub(/&gt;/, ">", text)
            gsub(/&quot;/, "\"", text); gsub(/&apos;/, "\047", text); gsub(/&amp;/, "\\&", text)
            return text
        }
        function finish(file) {
            if (!name) return
            if (!failed && reason && is_strict) failed = "skipped: " reason
            if (!failed) { print (reason ? "SKIP" : "PASS"), suite " " name, reason >>results; return }
            file = results "." ++count
            print "error: " failed "\n" plain(output) >file
            close(file)
            list = list suite OFS name OFS file "\n"
        }
        /^ *<testcase / { finish(); name = $2; suite = $4; failed = reason = output = "" }
        /^ *<(failure|error)[ >\/]/ { failed = $2 ? plain($2) : "it failed" }
        !reason && match($0, /SKIPPED: [^<]*/) { reason = substr($0, RSTART + 9, RLENGTH - 9) }
        failed || reason { sub(/^ *</, "<"); output = output $0 "\n" }
        END { finish(); close(results); printf "%s", list }
    ' "$1" | while IFS=$'\t' read -r suite name output; do
        add_failure "$suite $name" "hack/test --unit $name" "$output"
        rm "$output"
    done
}

# Prints the skipped and the failed tests, and the totals. Fails if a test failed.
summarize() {
    step "summary"
    awk -F '\t' -v option="$([ "$CORACLE_BUILD" = fast ] || echo ' --debug')" '
        { count[$1]++ }
        $1 == "SKIP" { print "SKIP " $2 ": " $3 }
        $1 == "FAIL" { sub(/hack\/test/, "&" option, $3); failed = failed "FAIL " $2 ": " $4 ": " $5 "\n  to repeat it: " $3 "\n  its record: " $6 "\n" }
        END {
            printf "%sin all: %d passed, %d failed, %d skipped\n", failed, count["PASS"], count["FAIL"], count["SKIP"]
            exit count["FAIL"] > 0
        }
    ' "$CORACLE_RESULTS"
}
