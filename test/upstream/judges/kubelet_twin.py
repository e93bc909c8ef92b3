"""Runs the same pods on Coracle's agent and on upstream's kubelet, and compares what they see and their statuses."""

import argparse
import collections
import concurrent.futures
import copy
import difflib
import json
import os
import re
import sys
import time
from pathlib import Path

from images import LAB
from pods import DATA, HOST_FOLDER, SOURCE, Generator, containers_of, from_corpus
from server import Json, Server

# Each node's pods are in the namespace of its name.
NODES = ("agent", "third")
LOOK = (Path(__file__).parent / "look.sh").read_text().replace("$", "$$")
LANES = 6
PATIENCE = 120
STUCK = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError")


def prepare(server: Server) -> None:
    HOST_FOLDER.mkdir()
    (HOST_FOLDER / "file").write_text("of the node\n")
    deadline = time.monotonic() + PATIENCE
    while "KubeletReady" not in json.dumps(server.send("GET", f"/api/v1/nodes/{NODES[1]}").body):
        if time.monotonic() > deadline:
            sys.exit(f"error: upstream's kubelet is not ready; see {LAB}/third/stock-node.log")
        time.sleep(1)
    for node in NODES:
        server.send("POST", "/api/v1/namespaces", {"metadata": {"name": node}})
        server.send("POST", f"/api/v1/namespaces/{node}/serviceaccounts", {"metadata": {"name": "default"}})
        server.send("POST", f"/api/v1/namespaces/{node}/configmaps", {"metadata": {"name": SOURCE}, "data": DATA})
        server.send("POST", f"/api/v1/namespaces/{node}/secrets", {"metadata": {"name": SOURCE}, "stringData": DATA})


def looking(spec: Json, node: str) -> Json:
    """The spec with containers that print what they see, and end. Sidecars become plain init containers for that."""
    spec = copy.deepcopy(spec)
    for container in containers_of(spec):
        places = [mount["mountPath"] for mount in container.get("volumeMounts") or []]
        container.pop("restartPolicy", None)
        container.update(image="docker.io/coracle/busybox:test", imagePullPolicy="Never", command=["/bin/sh", "-c", LOOK, "look", *places])
    return {**spec, "nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 0}


def statuses_of(pod: Json) -> list[Json]:
    return [*pod["status"].get("initContainerStatuses", []), *pod["status"].get("containerStatuses", [])]


def is_settled(pod: Json) -> bool:
    states = [status["state"] for status in statuses_of(pod)]
    is_stuck = any(state.get("waiting", {}).get("reason") in STUCK for state in states)
    is_busy = any("running" in state or state.get("waiting", {}).get("reason") == "ContainerCreating" for state in states)
    return pod["status"]["phase"] in ("Succeeded", "Failed") or (is_stuck and not is_busy)


def without_medium(lines: list[str], pod: Json, name: str) -> list[str]:
    """Hides the one intended difference: we keep these volumes on disk, upstream in a tmpfs with its sticky bit."""
    spec = pod["spec"]
    volumes = {volume["name"] for volume in spec.get("volumes", []) if volume.keys() & {"secret", "projected", "downwardAPI"}}
    mounts = next(container for container in containers_of(spec) if container["name"] == name).get("volumeMounts", [])
    text = "\n".join(lines)
    for place in (re.escape(mount["mountPath"].rstrip("/")) for mount in mounts if mount["name"] in volumes):
        text = re.sub(rf"(?m)^(mount {place} r[ow])\S* (\S+) \w+$", r"\1 \2 MEDIUM", text)
        text = re.sub(rf"(?m)^({place}/? directory )([123]?)(7\d\d )", lambda m: m[1] + ("2" if m[2] in ("2", "3") else "") + m[3], text)
    return text.splitlines()


def observations(pod: Json, node: str) -> list[str]:
    """The pod's status and the output of its containers, without what differs from node to node."""
    status, metadata = pod["status"], pod["metadata"]
    lines = [f"status {key}: {status.get(key)}" for key in ("phase", "reason", "qosClass")]
    lines += sorted(f"condition {c['type']}: {c['status']} {c.get('reason')}" for c in status.get("conditions", []))
    for container in statuses_of(pod):
        name, ((state, details),) = container["name"], container["state"].items()
        lines.append(f"{name} status: {state} {details.get('reason')} {details.get('exitCode')}")
        lines += [f"{name} {key}: {container.get(key)}" for key in ("ready", "started", "restartCount", "volumeMounts")]
        log = LAB / node / f"log/pods/{node}_{metadata['name']}_{metadata['uid']}/{name}/0.log"
        output = log.read_text(errors="replace").splitlines() if log.exists() else []
        seen = [line.split(" ", 3)[-1] for line in output if " stdout " in line[:50]]
        lines += [f"{name} sees: {line}" for line in without_medium(seen, pod, name)]
    text = "\n".join(lines).replace(metadata["uid"], "UID")
    for pattern, stand_in in [
        (r"\b(10\.42|10\.99|172\.30)\.\d+\.\d+", "IP"),
        (r"\b(agent|third)\b", "NODE"),
        (r"\.\.\d{4}_[\d_.]+", "..TIME"),
        (r"kube-api-access-\w{5}", "kube-api-access"),
    ]:
        text = re.sub(pattern, stand_in, text)
    return text.splitlines()


def compare(number: int, spec: Json) -> list[str] | None:
    """The lines that only one side has; `None` if the API refuses the pod."""
    server, name = Server(os.environ["KUBECONFIG"]), f"pod-{number}"
    for node in NODES:
        if server.send("POST", f"/api/v1/namespaces/{node}/pods", {"metadata": {"name": name}, "spec": looking(spec, node)}).code >= 300:
            return None
    sides, deadline = [], time.monotonic() + PATIENCE
    for node in NODES:
        path = f"/api/v1/namespaces/{node}/pods/{name}"
        while not is_settled(pod := server.send("GET", path).body) and time.monotonic() < deadline:
            time.sleep(0.5)
        sides.append(observations(pod, node))
        server.send("DELETE", path)
    lines = list(difflib.unified_diff(*sides, n=0))[2:]
    return [("here: " if line[0] == "-" else "upstream: ") + line[1:] for line in lines if line[0] in "+-"]


def main() -> int:
    parser = argparse.ArgumentParser(prog="test/upstream/kubelet-twin")
    parser.add_argument("--corpus")
    parser.add_argument("--count", type=int, default=500)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    prepare(Server(os.environ["KUBECONFIG"]))
    pods = [(f"seed {seed}", Generator(seed).spec()) for seed in range(options.seed, options.seed + options.count)]
    pods += from_corpus(options.corpus) if options.corpus else []
    tally: collections.Counter[str] = collections.Counter()
    with concurrent.futures.ThreadPoolExecutor(LANES) as lanes, (LAB / "differences.jsonl").open("w") as details:
        for (origin, spec), found in zip(pods, lanes.map(compare, range(len(pods)), [spec for _, spec in pods])):
            tally["refused by the API" if found is None else "different" if found else "same"] += 1
            if found:
                print(origin, *found[:8], sep="\n    ", flush=True)
                print(json.dumps({"origin": origin, "found": found, "spec": spec}), file=details, flush=True)
    print(*(f"{count:5}  {verdict}" for verdict, count in sorted(tally.items())), sep="\n")
    return int(tally["different"] > 0)


if __name__ == "__main__":
    sys.exit(main())
