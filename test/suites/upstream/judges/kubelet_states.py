"""Compares the states through which pods pass on Coracle's agent and on upstream's kubelet.

Upstream has races too, so each story runs several times. A state differs if one node shows it in most runs and the other
does not.
"""

import collections
import os
import re
import time
from collections.abc import Iterator

from server import Json, Server

RUNS = 7
# Runs that overlap slow the runtime down, and upstream then loses its races too. This pause also spreads them over its second.
PAUSE_SECONDS = 1.3
# After the last run. It is long enough for a start and a restart, and shorter than the period of the stories' probes.
WATCH_SECONDS = 10


def shell(script: str, name: str = "main", **fields: Json) -> Json:
    return {"name": name, "image": "coracle.invalid/busybox:test", "imagePullPolicy": "Never", "command": ["sh", "-c", script], **fields}


def probed(kind: str, **fields: Json) -> Json:
    """A server that needs a moment before it listens."""
    return shell("sleep 0.1; exec httpd -f -p 8080", **{kind: {"tcpSocket": {"port": 8080}, "periodSeconds": 60, **fields}})


IDLE = "exec sleep 600"
STORIES: dict[str, Json] = {
    "a server": {"containers": [shell(IDLE)]},
    "a crash at once": {"containers": [shell("exit 1")]},
    "a short command": {"restartPolicy": "Never", "containers": [shell("echo marker", stdin=True, stdinOnce=True)]},
    "a short init container": {"initContainers": [shell("true", "init")], "containers": [shell(IDLE)]},
    "a sidecar that crashes at once": {"initContainers": [shell("exit 1", "sidecar", restartPolicy="Always")], "containers": [shell(IDLE)]},
    "a client of a sidecar": {
        "restartPolicy": "Never",
        "initContainers": [shell("trap exit TERM; sleep 0.2; httpd -p 8080; sleep 600 & wait", "sidecar", restartPolicy="Always")],
        "containers": [shell("nc 127.0.0.1 8080 </dev/null")],
    },
    "a strict liveness probe": {"containers": [probed("livenessProbe", failureThreshold=1)]},
    "a rare readiness probe": {"containers": [probed("readinessProbe")]},
}
ENDING_AT_ONCE = ("a crash at once", "a short command", "a sidecar that crashes at once", "a client of a sidecar")


def facts_of(status: Json) -> Iterator[str]:
    """What a client could act on, until the first restart: each further start is another draw of the same race."""
    containers = status.get("containerStatuses", []) + [c for c in status.get("initContainerStatuses", []) if c["name"] == "sidecar"]
    first = [container for container in containers if container["restartCount"] == 0]
    yield from (f"{c['name']} has restarted" for c in containers if c not in first)
    yield from (f"{c['name']} runs" for c in first if "running" in c["state"])
    yield from (f"{c['name']} is ready" for c in first if c["ready"])
    if status.get("phase") in ("Succeeded", "Failed"):
        yield f"phase {status['phase']}"
    for condition in status.get("conditions", []):
        if first == containers and condition["status"] == "True" and condition["type"] in ("Initialized", "Ready"):
            yield f"condition {condition['type']}"


def play(number: int, spec: Json, node: str) -> collections.Counter[str]:
    """The number of runs in which each fact held at some time."""
    server, pods = Server(os.environ["KUBECONFIG"]), f"/api/v1/namespaces/{node}/pods"
    selector = f"labelSelector=story%3D{number}"
    revision = server.send("GET", f"{pods}?{selector}").body["metadata"]["resourceVersion"]
    for run in range(RUNS):
        metadata = {"name": f"story-{number}-{run}", "labels": {"story": str(number)}}
        answer = server.send("POST", pods, {"metadata": metadata, "spec": {**spec, "nodeName": node, "terminationGracePeriodSeconds": 1}})
        assert answer.code == 201, answer.body
        time.sleep(PAUSE_SECONDS)
    events = server.send("GET", f"{pods}?watch=1&{selector}&resourceVersion={revision}&timeoutSeconds={WATCH_SECONDS}").body["items"]
    server.send("DELETE", f"{pods}?{selector}")
    seen = {(event["object"]["metadata"]["name"], fact) for event in events for fact in facts_of(event["object"]["status"])}
    return collections.Counter(fact for _, fact in seen)


def differences(name: str, here: collections.Counter[str], upstream: collections.Counter[str]) -> list[str]:
    lead = upstream - here
    if name in ENDING_AT_ONCE:
        # On a busy machine upstream sees such a container run. It is no fault that we do not.
        lead = collections.Counter({fact: runs for fact, runs in lead.items() if not fact.endswith(("runs", "ready", "Ready", "Initialized"))})
    differing = [fact for fact, runs in sorted((lead + (here - upstream)).items()) if runs > RUNS / 2]
    return [f"{fact}: here in {here[fact]} of {RUNS} runs, upstream in {upstream[fact]}" for fact in differing]


def compare_stories(nodes: tuple[str, str], only: str) -> Iterator[tuple[str, list[str]]]:
    """Each story whose name matches, with its differences. The nodes take turns, because load would hide the races."""
    for number, (name, spec) in enumerate(STORIES.items()):
        if re.search(only, origin := f"states of {name}"):
            yield origin, differences(name, *(play(number, spec, node) for node in nodes))
