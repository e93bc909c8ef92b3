"""Reads the variable SEED as test/support/testkit does. For scripts, `seeds.py DEFAULT` prints the seeds."""

import os
import re
import sys


def chosen_seeds(default: str) -> range:
    text = os.environ.get("SEED") or default
    found = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    if found and (seeds := range(int(found[1]), int(found[2] or found[1]) + 1)):
        return seeds
    sys.exit(f"error: SEED must be N or FIRST-LAST, not {text!r}")


if __name__ == "__main__":
    print(*chosen_seeds(sys.argv[1]))
