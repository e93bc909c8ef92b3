"""Prints results in the form of test/support/testkit, which hack/prove counts."""


def print_totals(passed: int, failed: int, skipped: int = 0) -> int:
    """Returns the exit code."""
    print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return int(failed > 0)


def print_outcomes(outcomes: dict[str, str]) -> int:
    """Takes `passed`, `FAILED` or the reason for a skip for each name. Returns the exit code."""
    marks = []
    for name, outcome in outcomes.items():
        marks.append({"passed": "PASS", "FAILED": "FAIL"}.get(outcome, "SKIP"))
        print(f"SKIP {name}: {outcome}" if marks[-1] == "SKIP" else f"{marks[-1]} {name}")
    return print_totals(*map(marks.count, ("PASS", "FAIL", "SKIP")))
