"""Runs upstream's e2e.test against the cluster of `e2e lab`, and compares the results with the known differences."""

import argparse
import collections
import csv
import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from images import LAB, publish, start_registry
from totals import print_totals

KNOWN = Path(__file__).parent.parent / "known-differences.tsv"
MESSAGE_MAX = 600
ALONE = r"\[Serial\]|\[Disruptive\]"


@dataclass
class Difference:
    """A row of known-differences.tsv. `action` is `skip` or `fails`."""

    action: str
    blame: str
    pattern: str
    reason: str
    message: str | None

    def explains(self, test: str, message: str) -> bool:
        return self.action == "fails" and bool(re.search(self.pattern, test) and re.search(self.message or "", message))


class Outcome(NamedTuple):
    state: str
    message: str


def known_differences() -> list[Difference]:
    lines = [line for line in KNOWN.read_text().splitlines() if not line.startswith("#")]
    return [Difference(**row) for row in csv.DictReader(lines, delimiter="\t", quoting=csv.QUOTE_NONE)]


def run_tests(options: argparse.Namespace, name: str, arguments: list[str]) -> dict[str, Outcome]:
    """Runs ginkgo, and returns the outcome of each test that it started."""
    report = LAB / f"{name}.json"
    ginkgo = [options.ginkgo, "--no-color", "--timeout=24h", f"--json-report={report.name}", f"--output-dir={LAB}"]
    own = ["--provider=skeleton", f"--kubeconfig={os.environ['KUBECONFIG']}", "--num-nodes=2", "--disable-log-dump"]
    with (LAB / f"{name}.log").open("w") as log:
        subprocess.run([*ginkgo, *arguments, options.e2e, "--", *own], stdout=log, stderr=subprocess.STDOUT, check=False)
    if not report.exists():
        sys.exit(f"error: ginkgo wrote no report; see {LAB / name}.log")
    states = {}
    for spec in json.loads(report.read_text())[0]["SpecReports"]:
        is_test = spec["LeafNodeType"] == "It"
        # Ginkgo also reports the tests outside the focus as skipped.
        if (spec["NumAttempts"] > 0 and is_test) or spec["State"] == "failed":
            words = [*(spec["ContainerHierarchyTexts"] or []), spec["LeafNodeText"] or spec["LeafNodeType"]]
            message = " ".join(spec.get("Failure", {}).get("Message", "").split())
            states[" ".join(word for word in words if word)] = Outcome(spec["State"], message)
    return states


def shortened(message: str) -> str:
    """Many messages have a whole object between their start and their cause."""
    return message if len(message) <= MESSAGE_MAX else f"{message[:MESSAGE_MAX // 3]} … {message[-MESSAGE_MAX * 2 // 3:]}"


def judge(states: dict[str, Outcome], known: list[Difference]) -> int:
    """Prints a line for each test, and returns the exit code. It prints the failures too, because the next run replaces the logs."""
    tally: collections.Counter[str] = collections.Counter()
    for test, (state, message) in sorted(states.items()):
        row = next((row for row in known if row.explains(test, message)), None)
        if state == "passed":
            mark, note = "PASS", ": but it is listed as failing" if row else ""
        elif state == "skipped":
            mark, note = "SKIP", ": it skipped itself"
        else:
            mark, note = ("KNOWN", f": failed as listed ({row.blame})") if row else ("FAIL", "")
        tally[mark] += 1
        print(f"{mark} {test}{note}")
        if message:
            print(f"    {shortened(message)}")
    print(f"{tally['KNOWN']} failed as listed. The logs are in {LAB}.")
    return print_totals(tally["PASS"], tally["FAIL"], tally["SKIP"])


def main() -> int:
    parser = argparse.ArgumentParser(prog="test/suites/upstream/suite")
    for name in ("--e2e", "--ginkgo", "--images"):
        parser.add_argument(name, required=True, type=lambda text: Path(text).resolve())
    parser.add_argument("--focus", default=r"\[Conformance\]")
    parser.add_argument("--skip", action="append", default=[])
    parser.add_argument("--lanes", type=int, default=8)
    options = parser.parse_args()
    known = known_differences()
    start_registry()
    for archive in sorted(options.images.glob("*.tar")):
        publish(archive)
    skipped = [*options.skip, *(row.pattern for row in known if row.action == "skip")]
    chosen = [f"--focus={options.focus}", *(f"--skip={pattern}" for pattern in skipped)]
    states = run_tests(options, "parallel", [*chosen, f"--skip={ALONE}", f"--procs={options.lanes}"])
    states |= run_tests(options, "serial", [*chosen, "--label-filter=Serial && (Conformance || !Disruptive)"])
    if not states:
        sys.exit(f"error: no test matches {options.focus}")
    return judge(states, known)


if __name__ == "__main__":
    sys.exit(main())
