#!/usr/bin/env python3
"""Chooses and judges the scenarios of test/released/last-release. Both commands read their names from standard input."""

import argparse
import os
import re
import sys
import textwrap
from collections import Counter
from pathlib import Path
from typing import NamedTuple

# The number of fields after the scenario, for each kind of line in the table.
FIELDS = {"corrected": 2, "broken": 2, "outdated": 2, "needs": 1, "out": 1}
RESULT = re.compile(r"(PASS|FAIL|SKIP) (\w+) \(([\d.]+ s), \d+/\d+\)(?:: (.*))?")
TOTALS = re.compile(r"\d+ passed, \d+ failed, \d+ skipped")


class Entry(NamedTuple):
    kind: str = ""
    text: str = ""
    excuse: str = ""


class Result(NamedTuple):
    status: str
    duration: str
    # The first line of the error. The output also names the steps that went well, so no excuse is sought there.
    cause: str
    output: list[str]
    log: Path


def read_table(path: Path) -> dict[str, Entry]:
    table = {}
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if not line or line.startswith("#"):
            continue

        kind, *fields = line.split("\t")
        if FIELDS.get(kind) != len(fields) - 1 or not all(map(str.strip, fields)) or fields[0] in table:
            sys.exit(f"error: line {number} of {path} is malformed, or repeats a scenario")
        table[fields[0]] = Entry(kind, *fields[1:])
    return table


def read_results(log: Path) -> dict[str, Result]:
    results = {}
    output = []
    for line in log.read_text(errors="replace").splitlines():
        if found := RESULT.fullmatch(line):
            status, name, duration, cause = found.groups("")
            output = []
            results[name] = Result(status, duration, cause, output, log)
        elif TOTALS.fullmatch(line):
            output = []
        else:
            output.append(line)
    return results


def corrections_since(version: str, changelog: str) -> str:
    """The sections "Breaking" and "Fixed" above this version. When the gate runs, "Unreleased" has its number already."""
    newer, *older = re.split(rf"^## {re.escape(version)}(?: .*)?$", changelog, flags=re.MULTILINE)
    if not older:
        sys.exit(f"error: the changelog has no version {version}")

    sections = (section for section in re.split(r"^#+ ", newer, flags=re.MULTILINE) if section.startswith(("Breaking\n", "Fixed\n")))
    return " ".join(word for section in sections for word in section.split())


def choose(names: list[str], table: dict[str, Entry], filters: list[str]) -> list[str]:
    if unknown := [name for name in table if name not in names]:
        sys.exit(f"error: the table names scenarios that the release lacks: {', '.join(unknown)}")

    allowed = [name for name in names if table.get(name, Entry()).kind != "out" or name in filters]
    for part in filters:
        if not any(part in name for name in allowed):
            sys.exit(f"error: no scenario is named like {part!r}; one that stays out needs its whole name")
    return [name for name in allowed if not filters or any(part in name for part in filters)]


def verdict(result: Result, entry: Entry, corrections: str) -> tuple[str, str]:
    if entry.kind == "needs" and not os.environ.get(entry.text):
        return "SKIP", f"needs {entry.text}"
    if result.status == "SKIP":
        # hack/prove would take that reason for a missing input.
        return "SKIP", result.cause.replace("CORACLE_PREVIOUS_BINARY names no program", "the release before stays out")
    if not entry.excuse:
        return result.status, result.cause
    if result.status == "PASS":
        return "FAIL", "it passes, so remove its excuse"
    if entry.text not in result.cause:
        return "FAIL", f"{result.cause}; only {entry.text!r} is excused"
    if entry.kind == "broken":
        return "KNOWN", f"it fails with the release's own binary too: {entry.excuse}"
    if entry.kind == "outdated":
        return "KNOWN", f"it refuses an addition: {entry.excuse}"
    if entry.excuse not in corrections:
        return "FAIL", f"{result.cause}; the changelog lacks {entry.excuse!r} under Breaking and Fixed"
    return "KNOWN", f"corrected: {entry.excuse}"


def judge(names: list[str], table: dict[str, Entry], corrections: str, logs: list[Path]) -> bool:
    """Prints a line for each scenario. Returns whether the row has passed."""
    results = {name: result for log in logs for name, result in read_results(log).items()}
    counts = Counter()
    for number, name in enumerate(names, 1):
        if not (result := results.get(name)):
            counts["FAIL"] += 1
            print(f"FAIL {name}: the run ended without its result; see {' and '.join(map(str, logs))}")
            continue

        status, text = verdict(result, table.get(name, Entry()), corrections)
        counts[status] += 1
        print(f"{status} {name} ({result.duration}, {number}/{len(names)}){text and ': '}{text}")
        if status == "FAIL":
            print(textwrap.indent("\n".join([f"log: {result.log}", *result.output]), "    "))

    print(f"{counts['PASS']} passed, {counts['FAIL']} failed, {counts['SKIP']} skipped")
    return not counts["FAIL"] and counts["PASS"] + counts["KNOWN"] > 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--table", type=Path, required=True)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("choose").add_argument("filters", nargs="*")
    judging = commands.add_parser("judge")
    judging.add_argument("--changelog", type=Path, required=True)
    judging.add_argument("--since", required=True, help="the version of the last release")
    judging.add_argument("logs", type=Path, nargs="+")
    options = parser.parse_args()

    names, table = sys.stdin.read().split(), read_table(options.table)
    if options.command == "choose":
        print(*choose(names, table, options.filters), sep="\n")
    elif not judge(names, table, corrections_since(options.since, options.changelog.read_text()), options.logs):
        sys.exit(1)


if __name__ == "__main__":
    main()
