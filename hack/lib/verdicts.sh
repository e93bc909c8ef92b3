# Judges a long suite by its log. Source it after hack/lib/suites.sh and hack/lib/results.sh.
# shellcheck shell=bash disable=SC2154 # hack/lib/suites.sh sets the scratch directory

# counts_in LOG: adds up the totals of its suites. A suite that was interrupted has only its lines for single tests.
counts_in() {
    awk '
        function add(count, what) { if (count) text = text (text ? ", " : "") count " " what }
        function larger(one, other) { return one > other ? one : other }
        /^[0-9]+ passed(, [0-9]+ [a-z]+)+$/ || / tests run: .* failed/ {
            for (at = 2; at <= NF; at++) { word = $at; sub(/,/, "", word); totals[word] += $(at - 1) }
        }
        # The summary of hack/test repeats the failures and skips.
        /\] summary$/, /^in all: / { next }
        /^(PASS|FAIL|SKIP|KNOWN) / { lines[$1]++ }
        /\| \*\*worse\*\* \|$/ { worse++ }
        /\| better \|$/ { better++ }
        END {
            add(larger(totals["passed"], lines["PASS"]), "passed")
            add(larger(totals["failed"], lines["FAIL"]), "failed")
            add(lines["KNOWN"], "failed as listed")
            add(larger(totals["skipped"], lines["SKIP"]), "skipped")
            add(better, "better")
            add(worse, "worse")
            print text
        }' "$1"
}

# skips_in LOG: prints the skips that keep a suite from passing: those of upgrades, or all if no test has passed.
skips_in() {
    local counts
    counts=$(counts_in "$1")
    if [[ $counts = *skipped* && $counts != *passed* ]]; then
        echo "every test was skipped"
    else
        sed -nE '/^SKIP .*(upgrade|CORACLE_PREVIOUS_BINARY)/s/^SKIP (.*) \([0-9.]+ s, [0-9/]+\)/\1: skipped/p' "$1"
    fi
}

# failures_in SUITE LOG: prints "test: verdict: cause" for each failed test, or for the suite if it names none.
failures_in() {
    awk '
        function finish() { if (line && !seen[line]++) print line; line = "" }
        /\] summary$/, /^in all: / { next }
        line ~ /:$/ && /^ / { sub(/^ +/, ""); line = line " " $0 }
        { finish() }
        /^FAIL / {
            line = substr($0, 6)
            sub(/ \([0-9.]+ s, [0-9\/]+\)/, "", line)
            if (line !~ /: (slow|wrong): / && !sub(/: /, ": wrong: ", line)) line = line ": wrong:"
        }
        END { finish() }' "$2" | grep --text . || echo "$1: wrong: $(cause_in <(sed '/\] summary$/,/^in all: /d' "$2"))"
}

# record_failure SUITE LOG REPEAT: keeps the log, and those of hosts whose test could not leave a record.
record_failure() {
    local causes record file verdict=wrong
    causes=$(failures_in "$1" "$2")
    grep --quiet --invert-match ': slow: ' <<<"$causes" || verdict=slow
    record=$(write_record "$1" "$verdict" "$(last_seed <<<"SEED=${SEED:-} ${causes//with seed /SEED=}")" "${causes//$'\n'/; }" "${SEED:+SEED=$SEED }$3" "$2")
    for file in "build/$(work_dir_of "$1")"*/{,*/}*.log; do
        [ ! -f "$file" ] || install -D --mode 0644 "$file" "$record/${file#build/}"
    done
    say "the record of $1 is in $record"
}

# run_suites NAME…: runs these suites to the end, and fails unless each has passed.
run_suites() (
    chosen=$(suites_named "$@") not_passed=''
    make_scratch
    trap 'rm -rf "$scratch"' EXIT
    open_old_release

    for suite in $chosen; do
        say "$suite"
        skips=$(lack_of "$suite")
        if [ -z "$skips" ] && ! run_suite "$suite" 2>&1 | tee "$scratch/log"; then
            record_failure "$suite" "$scratch/log" "hack/prove --main $suite"
            not_passed+=" $suite"
            continue
        fi

        skips=${skips:-$(skips_in "$scratch/log")}
        [ -z "$skips" ] || { say "$suite is skipped: $skips"; not_passed+=" $suite"; }
    done
    [ -z "$not_passed" ] || die "not passed:$not_passed"
)
