"""Real programs as scenarios on the cluster of `e2e lab`."""

import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from images import build, publish, start_registry, with_libraries

HERE = Path(__file__).parent
BUILD = HERE.parents[2] / "build"
AGENT = "172.30.8.12"


def kubectl(*words: str) -> str:
    return subprocess.run(["kubectl", *words], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def until(text: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"not seen: {text}\n{kubectl('get', 'pods,events', '-o', 'wide')}")
        time.sleep(0.5)
    print(text, flush=True)


def postgresql() -> None:
    """A user without a group of its own writes to a claim and to parts of one emptyDir, on a read-only root."""
    home = max(Path("/usr/lib/postgresql").iterdir())
    programs = [home / "bin" / name for name in ("initdb", "pg_isready", "postgres", "psql")]
    modules = [home / "lib" / name for name in ("dict_snowball.so", "plpgsql.so")]
    paths = [*with_libraries(*programs, *modules), Path("/usr/share/postgresql") / home.name]
    config = {"Env": [f"PATH={home}/bin:/bin"]}
    publish(build("programs.test/postgresql:1", paths, {"etc/passwd": "db:x:1001:0::/tmp:/bin/sh\n"}, config))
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


if __name__ == "__main__":
    start_registry()
    for scenario in (postgresql, traefik, javascript):
        scenario()
