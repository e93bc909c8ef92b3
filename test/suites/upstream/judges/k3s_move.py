"""The parts of test/suites/upstream/k3s-move, on the cluster of `e2e lab`."""

import subprocess
import sys

import helm_charts
import import_scenario
import traefik_twin
from cluster import NotSeen, kubectl
from images import start_registry
from totals import print_outcomes

# The real Traefik comes last, because the gateway then steps back.
PARTS = {"import": import_scenario.run, "routes": traefik_twin.run, "charts": helm_charts.life, "traefik": helm_charts.real_traefik}


def main(*names: str) -> int:
    if not {*names} <= {*PARTS}:
        sys.exit(f"error: the parts are {', '.join(PARTS)}")
    start_registry()
    outcomes = {}
    for name in names or PARTS:
        print(name, flush=True)
        try:
            outcomes[name] = PARTS[name]() or "passed"
        except (NotSeen, subprocess.SubprocessError) as error:
            print(error, getattr(error, "stderr", None) or "", kubectl("get", "pods", "--all-namespaces", "-o", "wide"), sep="\n")
            print(kubectl("events", "--all-namespaces", "--types=Warning"))
            outcomes[name] = "FAILED"
    return print_outcomes(outcomes)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
