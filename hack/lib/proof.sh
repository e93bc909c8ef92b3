# The results of hack/prove, and their table. Source it after hack/lib/suites.sh.
# shellcheck shell=bash disable=SC2154 # hack/prove and hack/lib/suites.sh set the variables

# A line for the latest attempt of each row, after its earlier ones that did not pass with the same version. The first line names the columns:
#   result    passed, failed or skipped; unfinished until the attempt ends
#   attempt   counts the attempts since the row last passed, within one version
#   tested    the release's files, its binary, or a build of the source. A row of the gate has separate results for the source
#   commit    that of the binary; the tests come from the checkout
#   causes    "test: verdict: cause" for each test that kept the row from passing, with | between them
#   note      what was unusual about the run
results=test/results/suites.tsv
columns=$'row\tresult\tattempt\ttested\tversion\tcommit\tcheckout\ttime\tseconds\tcounts\tcauses\tnote'
table=docs/reference/proof.md
logs=build/prove

is_in_gate() { [[ " ${gate[*]} " = *" $1 "* ]]; }

# log_of ROW COMMIT ATTEMPT
log_of() { echo "$logs/$1.$2.$3.log"; }

# tested_by ROW: what it tests in this run.
tested_by() { if [ -n "${binary:-}" ]; then echo "${subject_of[$1]}"; else echo source; fi; }

# scope_of ROW: the value of "tested" in the lines that concern this run, or nothing for all.
scope_of() { ! is_in_gate "$1" || tested_by "$1"; }

# latest ROW SCOPE: prints its last line, if it has one.
latest() {
    [ ! -e "$results" ] || awk -F '\t' -v row="$1" -v scope="$2" '$1 == row && (!scope || $4 == scope)' "$results" | tail -n 1
}

# field_of ROW COLUMN: prints nothing if the row has never run.
field_of() {
    { echo "$columns"; latest "$1" "$(scope_of "$1")"; } | awk -F '\t' -v column="$2" '
        NR == 1 { for (at = 1; at <= NF; at++) if ($at == column) wanted = at }
        NR > 1 { print $wanted }'
}

# with_results COMMAND…: runs it while no other hack/prove writes the results or the pages.
with_results() { { flock 8; "$@"; } 8>"$logs/results.lock"; }

# Joins lines to a value for "causes": short, without the checkout's path, and harmless in a table.
as_causes() {
    local text
    text=$(cat)
    printf '%s' "${text//"$PWD/"/}" | tr '\t|`' " /'" | tr -d '\000-\011\013-\037' | sed 's/](/] (/g' | cut -b -300 |
        { iconv -c -f UTF-8 -t UTF-8 || true; } | paste --serial --delimiters '|'
}

# record ROW RESULT ATTEMPT SECONDS COUNTS CAUSES: the end of an attempt replaces its start.
record() {
    local start='' line=("${@:1:3}" "$(tested_by "$1")" "$version" "$commit" "$checkout" "$(date --utc +%FT%T.%3NZ)" "${@:4}" "${SEED:+SEED=$SEED}")
    [ "$2" = unfinished ] || start=$(field_of "$1" time)
    {
        echo "$columns"
        {
            [ ! -e "$results" ] || awk -F '\t' -v row="$1" -v result="$2" -v scope="$(scope_of "$1")" -v version="$version" -v start="$start" '
                { is_own = $1 == row && (!scope || $4 == scope) }
                NR == 1 || is_own && $2 == "unfinished" && $8 == start { next }
                is_own && result ~ /passed|failed/ && ($2 == "passed" || $5 != version) { next }
                { print }' "$results"
            (IFS=$'\t'; echo "${line[*]}")
        } | LC_ALL=C sort --stable -t $'\t' -k 1,1
    } >"$logs/results.part"
    sync "$logs/results.part"
    mv "$logs/results.part" "$results"
    write_table
}

duration() {
    if [ "$1" -lt 120 ]; then echo "$1 s"; else echo "$((($1 + 30) / 60)) min"; fi
}

# table_line ROW SCOPE: prints nothing for a row without a result.
table_line() {
    local result attempt tested version commit checkout time seconds counts note
    # Tabs would merge empty fields.
    IFS=$'\037' read -r _ result attempt tested version commit checkout time seconds counts _ note < <(latest "$1" "$2" | tr '\t' '\037') || return 0
    [ "$attempt" = 1 ] || result+=" at attempt $attempt"
    [ "$checkout" = "$commit" ] || commit+=", tests of $checkout"
    echo "| $1 | $result | $tested${note:+, $note} | $version, $commit | ${time%T*} | $counts | ${seconds:+$(duration "$seconds")} |"
}

# Prints the causes for the rows whose latest attempt has not passed.
failure_lines() {
    local row
    for row in "${suites[@]}"; do latest "$row" ''; done | awk -F '\t' '$2 != "passed" {
        gsub(/\|/, "`<br>`", $11)
        print "| " $1 " | " $3 ", " $2 " | " $5 ", " $6 " | " ($11 ? "`" $11 "`" : "") " |"
    }'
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
A row tests the release's \`files\`, the \`binary\` from its archive, or a build of the \`source\`. A row without a recorded result is not listed.

## The gate of a release

A release needs these rows to pass with files of its version.

$head
$(for row in "${suites[@]}"; do ! is_in_gate "$row" || table_line "$row" "${subject_of[$row]}"; done)

## The other rows

\`hack/prove --main\` runs them. A row of the gate stands here if it ran on a build of the source, which does not count for a release.

$head
$(for row in "${suites[@]}"; do table_line "$row" "$(! is_in_gate "$row" || echo source)"; done)

## Rows that have not passed

[The list of results](../../test/results/suites.tsv) also has the causes of earlier attempts. A failed test is [slow or wrong](contributing.md#failures).

| Row | Attempt | Version and commit | Tests and causes |
|---|---|---|---|
$(failure_lines)
TEXT
    mv "$logs/table.part" "$table"
}
