# The results of hack/prove, and their table. Source it after hack/lib/suites.sh.
# shellcheck shell=bash disable=SC2154 # hack/prove and hack/lib/suites.sh set the variables

# The latest result of each row. Its first line names these columns:
#   result    passed or failed; unfinished until the attempt ends
#   attempt   counts the attempts since the row last passed, within one version
#   tested    the release's files, its binary, or a build of the source
#   commit    that of the binary; the tests come from the checkout
results=test/released/results.tsv
columns=$'row\tresult\tattempt\ttested\tversion\tcommit\tcheckout\ttime\tseconds\tcounts'
table=docs/proof.md
logs=build/prove

is_in_gate() { [[ " ${gate[*]} " = *" $1 "* ]]; }

# log_of ROW COMMIT ATTEMPT
log_of() { echo "$logs/$1.$2.$3.log"; }

# field_of ROW COLUMN: prints nothing if the row has never run.
field_of() {
    [ ! -e "$results" ] || awk -F '\t' -v row="$1" -v column="$2" '
        NR == 1 { for (at = 1; at <= NF; at++) if ($at == column) wanted = at }
        NR > 1 && $1 == row { print $wanted }' "$results"
}

# record ROW RESULT ATTEMPT TESTED SECONDS COUNTS
record() {
    local line=("${@:1:4}" "$version" "$commit" "$checkout" "$(date --utc +%FT%T.%3NZ)" "${@:5}")
    {
        echo "$columns"
        { [ ! -e "$results" ] || awk -F '\t' -v row="$1" 'NR > 1 && $1 != row' "$results"; (IFS=$'\t'; echo "${line[*]}"); } | LC_ALL=C sort
    } >"$logs/results.part"
    sync "$logs/results.part"
    mv "$logs/results.part" "$results"
    write_table
}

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

duration() {
    if [ "$1" -lt 120 ]; then echo "$1 s"; else echo "$((($1 + 30) / 60)) min"; fi
}

table_line() {
    local result attempt tested version commit checkout time seconds counts
    # Tabs would merge empty fields.
    IFS='|' read -r _ result attempt tested version commit checkout time seconds counts < <(grep -s "^$1"$'\t' "$results" | tr '\t' '|') ||
        { echo "| $1 | not run | | | | | |"; return; }
    [ "$attempt" = 1 ] || result+=" at attempt $attempt"
    [ "$checkout" = "$commit" ] || commit+=", tests of $checkout"
    echo "| $1 | $result | $tested | $version, $commit | ${time%T*} | $counts | ${seconds:+$(duration "$seconds")} |"
}

# notes_on ROW: prints the first lines of its latest log that name a failure, a skip or a worse figure.
notes_on() {
    local log
    log=$(log_of "$1" "$(field_of "$1" commit)" "$(field_of "$1" attempt)")
    [ ! -e "$log" ] || awk '/^(FAIL |SKIP |error: )|\| \*\*worse\*\* \|$/ && !seen[$0]++ && ++count <= 12 { print "    " substr($0, 1, 200) }
        END { if (count > 12) print "    and " count - 12 " more in " FILENAME }' "$log"
}

write_table() {
    local row head=$'| Row | Result | Tested | Version and commit | Date | Counts | Duration |\n|---|---|---|---|---|---|---|'
    cat >"$logs/table.part" <<TEXT
# Results of the long suites

\`hack/prove\` writes this page. It has the latest result of each [row](contributing.md#rows), so the results come from different commits.
A row tests the release's \`files\`, the \`binary\` from its archive, or a build of the \`source\`.

## The gate of a release

A release needs these rows to pass with files of its version.

$head
$(for row in "${suites[@]}"; do ! is_in_gate "$row" || table_line "$row"; done)

## The other rows

\`hack/prove --main\` runs them in turn. "Not run" means that it has recorded no result yet.

$head
$(for row in "${suites[@]}"; do is_in_gate "$row" || table_line "$row"; done)
TEXT
    mv "$logs/table.part" "$table"
}
