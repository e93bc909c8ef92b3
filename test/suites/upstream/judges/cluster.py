"""What the scenarios of real programs do to the cluster of `e2e lab`."""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from images import LAB
from server import Json

SERVER = "172.30.8.11"
AGENT = "172.30.8.12"
PATIENCE_SECONDS = 300


class NotSeen(Exception):
    """A program did not do its job."""


def output(*command: str, stdin: str | None = None) -> str:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=True).stdout.strip()


def kubectl(*words: str, stdin: str | None = None) -> str:
    return output("kubectl", *words, stdin=stdin)


def gateway_get(host: str, path: str) -> str:
    """The body of a response on port 80 of the server, or nothing."""
    curl = ["curl", "--silent", "--noproxy", "*", "--max-time", "2", "--header", f"Host: {host}", f"http://{SERVER}{path}"]
    return subprocess.run(curl, capture_output=True, text=True, check=False).stdout.strip()


def check(text: str, holds: bool, evidence: object = "") -> None:
    if not holds:
        raise NotSeen(f"not seen: {text}: {evidence}")
    print(f"  {text}", flush=True)


def field(namespace: str, name: str, path: str) -> str:
    return kubectl("get", "--namespace", namespace, name, "-o", f"jsonpath={{{path}}}")


def until(text: str, holds: Callable[[], Json]) -> None:
    """Waits for a true result. A command that fails counts as false."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            if last := holds():
                return print(f"  {text}", flush=True)
        except subprocess.CalledProcessError as error:
            last = error.stderr
        if time.monotonic() > deadline:
            raise NotSeen(f"not seen: {text}: {last}")
        time.sleep(2)


def kubeconfig_of(namespace: str, account: str) -> Path:
    """Writes a kubeconfig with the token of a ServiceAccount."""
    config = json.loads(kubectl("config", "view", "--raw", "--minify", "-o", "json"))
    config["users"][0]["user"] = {"token": kubectl("create", "token", "--namespace", namespace, account)}
    path = LAB / f"{account}.kubeconfig"
    path.touch(0o600)
    path.write_text(json.dumps(config))
    return path
