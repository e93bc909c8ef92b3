"""Real programs as scenarios on the cluster of `e2e lab`."""

import subprocess
import sys
from pathlib import Path

from add_ons import ADD_ONS
from cluster import AGENT, NotSeen, field, kubectl, until
from images import build, postgresql_image, publish, start_registry, with_libraries
from totals import print_outcomes

HERE = Path(__file__).parent
BUILD = HERE.parents[3] / "build"


def postgresql() -> None:
    """A user without a group of its own writes to a claim and to parts of one emptyDir, on a read-only root."""
    publish(postgresql_image())
    kubectl("apply", "-f", str(HERE / "postgresql.yaml"))

    def query(text: str) -> str:
        until("PostgreSQL is ready", lambda: "1/1" in kubectl("get", "pods", "--selector=app=db"))
        return kubectl("exec", "db-0", "--", "psql", "--host=db", "--dbname=postgres", "-Atc", text)

    query("create table kept as select 42 as answer")
    kubectl("delete", "pod", "db-0")
    until("its data outlives its pod", lambda: query("select answer from kept") == "42")


def traefik() -> None:
    """It watches the API with client-go, from a pod with a ServiceAccount."""
    program = BUILD / "upstream/bin/traefik"
    # It needs the dynamic loader but no library, so ldd names the loader only for another program.
    publish(build("programs.test/traefik:1", with_libraries(program, Path("/usr/bin/true")), {}, {"Entrypoint": [str(program)]}))
    kubectl("apply", "-f", str(HERE / "traefik.yaml"))
    curl = ["curl", "--silent", "--noproxy", "*", "--max-time", "2", "--header", "Host: shop.test", f"http://{AGENT}:30080/hostname"]

    def answer() -> str:
        return subprocess.run(curl, capture_output=True, text=True, check=False).stdout.strip()

    until("Traefik routes an Ingress", lambda: answer().startswith("shop-"))
    first = answer()
    kubectl("delete", "pod", "--selector=app=shop", "--wait=false")
    until("it follows the Service's endpoints", lambda: (now := answer()).startswith("shop-") and now != first)
    address = "jsonpath={.status.loadBalancer.ingress[0].ip}"
    until("it writes the Ingress' status", lambda: kubectl("get", "ingress", "shop", "-o", address) == AGENT)


def javascript() -> None:
    subprocess.run(["node", BUILD / "node/client.mjs"], check=True, timeout=120)


OWN = {scenario.__name__: scenario for scenario in (postgresql, traefik, javascript)}


def outcome_of(name: str, directory: str | None) -> str:
    try:
        if name in OWN:
            OWN[name]()
            return "passed"
        scenario, files = ADD_ONS[name]
        if missing := [file for file in files if not (directory and Path(directory, name, file).exists())]:
            return f"skipped for lack of {', '.join(missing)}"
        scenario(Path(directory, name).absolute())
        return "passed"
    except (NotSeen, subprocess.SubprocessError) as error:
        print(error, getattr(error, "stderr", None) or "", kubectl("get", "pods", "--all-namespaces", "-o", "wide"), sep="\n")
        print(kubectl("events", "--all-namespaces", "--types=Warning"))
        return "FAILED"


def main(directory: str | None = None, *names: str) -> int:
    known = [*OWN, *ADD_ONS]
    if not {*names} <= {*known}:
        sys.exit(f"error: the programs are {', '.join(known)}")
    start_registry()
    until("pods reach three servers", lambda: len(field("default", "endpointslice/kubernetes", ".endpoints[*].addresses[0]").split()) == 3)
    outcomes = {}
    for name in names or (ADD_ONS if directory else OWN):
        print(name, flush=True)
        outcomes[name] = outcome_of(name, directory)
    return print_outcomes(outcomes)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
