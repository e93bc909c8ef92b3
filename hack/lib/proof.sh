# The results of hack/prove, and their table. Source it after hack/lib/suites.sh.
# shellcheck shell=bash disable=SC2154 # hack/prove and hack/lib/suites.sh set the variables

# A line for the latest attempt of each row, after its earlier ones that did not pass with the same version. The first line names the columns:
#   result    passed, failed or skipped; unfinished until the attempt ends
#   attempt   counts the attempts since the row last passed, within one version
#   tested    the release's files, its binary, a build of its commit, or a build of the source. A row of the gate has separate
#             results for the source
#   commit    that of the binary
#   checkout  that of the tests
#   causes    "test: verdict: cause" for each test that kept the row from passing, with | between them
#   note      what was unusual about the run
results=test/suites/results/suites.tsv
columns=$'row\tresult\tattempt\ttested\tversion\tcommit\tcheckout\ttime\tseconds\tcounts\tcauses\tnote'
table=docs/reference/proof.md
logs=build/prove

is_in_gate() { [[ " ${gate[*]} " = *" $1 "* ]]; }

# log_of ROW COMMIT ATTEMPT
log_of() { echo "$logs/$1.$2.$3.log"; }

# tested_by ROW: what it tests in this run.
tested_by() { if [ -n "${binary:-}" ]; then tested_in_release "$1"; else echo source; fi; }

tested_in_release() { echo "${subject_of[$1]/source/commit}"; }

version_of_source() { sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml; }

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
    printf '%s' "${text//"$own_checkout/"/}" | tr '\t|`' " /'" | tr -d '\000-\011\013-\037' | sed 's/](/] (/g' | cut -b -300 |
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

# report_line ROW: prints its latest result for the terminal, or nothing.
report_line() {
    latest "$1" "$(scope_of "$1")" | awk -F '\t' '{ print $1 ": " $2 " at attempt " $3 ", " $4 " of " $6 ($10 ? ", " $10 : "") }'
}

# finished ROW SCOPE: prints its last line with a verdict on the version of the source.
finished() {
    [ ! -e "$results" ] || awk -F '\t' -v row="$1" -v scope="$2" -v version="$(version_of_source)" '
        $1 == row && (!scope || $4 == scope) && $5 == version && $2 ~ /passed|failed/' "$results" | tail -n 1
}

# Prints the commit of the release that the gate has tested last.
commit_of_gate() {
    local row
    for row in "${gate[@]}"; do finished "$row" "$(tested_in_release "$row")"; done | LC_ALL=C sort -t $'\t' -k 8,8 | tail -n 1 | cut -f 6
}

# Turns lines of the results into those of a table.
as_table_lines() {
    local row result tested seconds counts note
    # Tabs would merge empty fields.
    tr '\t' '\037' | while IFS=$'\037' read -r row result _ tested _ _ _ _ seconds counts _ note; do
        [ "$result" = passed ] || result="**$result**"
        case $tested in source | commit) tested="that of \`hack/up\`" ;; *) tested=release ;; esac
        echo "| $row | $result | $counts | $tested${note:+, $note} | $(duration "$seconds") |"
    done
}

# gate_lines COMMIT
gate_lines() {
    local row
    for row in "${suites[@]}"; do
        is_in_gate "$row" || continue
        finished "$row" "$(tested_in_release "$row")" | awk -F '\t' -v commit="$1" '$6 == commit' | as_table_lines | grep . ||
            echo "| $row | not run | | | |"
    done
}

# other_lines COMMIT: a row of the gate stands here until the release has its own result.
other_lines() {
    local row
    for row in "${suites[@]}"; do
        if ! is_in_gate "$row"; then
            finished "$row" ''
        elif [[ -z $1 || $(finished "$row" "$(tested_in_release "$row")" | cut -f 6) != "$1" ]]; then
            finished "$row" source
        fi
    done | as_table_lines
}

rows_not_run() {
    local row
    for row in "${suites[@]}"; do [ -n "$(finished "$row" '')" ] || echo "\`$row\`"; done | paste --serial --delimiters , | sed 's/,/, /g'
}

# notes_on ROW: prints the first lines of its latest log that name a failure, a skip or a worse figure.
notes_on() {
    local log
    log=$(log_of "$1" "$(field_of "$1" commit)" "$(field_of "$1" attempt)")
    [ ! -e "$log" ] || awk '/^(FAIL |SKIP |error: )|\| \*\*worse\*\* \|$/ && !seen[$0]++ && ++count <= 12 { print "    " substr($0, 1, 200) }
        END { if (count > 12) print "    and " count - 12 " more in " FILENAME }' "$log"
}

write_table() {
    local release not_run head=$'| Suite | Result | Tests | Build | Duration |\n|---|---|---|---|---|'
    release=$(commit_of_gate) not_run=$(rows_not_run)
    cat >"$logs/table.part" <<TEXT
# Test results of Coracle $(version_of_source)

\`hack/prove\` writes this page. [The list of suites](contributing.md#rows) says what each one checks, and
[suites.tsv](../../test/suites/results/suites.tsv) has the causes of failures.

## The gate

A release must pass these suites with the files of one commit${release:+, here $release}.

$head
$(gate_lines "$release")

## Other suites

$head
$(other_lines "$release")

## Not run on this version

${not_run:-Every suite has run}.
TEXT
    mv "$logs/table.part" "$table"
}

write_pages() {
    write_table
    hack/figures
}
