"""Runs the same pods on Coracle's agent and on upstream's kubelet, and compares what they see and their statuses."""

import argparse
import base64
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
from kubelet_states import compare_stories
from pods import DATA, HOST_FOLDER, SERVER, SOURCE, Generator, containers_of, from_corpus
from seeds import chosen_seeds
from server import Json, Server
from spellings import spellings
from totals import print_totals

# Each node's pods are in the namespace of its name.
NODES = ("agent", "third")
LOOK = (Path(__file__).parent / "look.sh").read_text().replace("$", "$$")
LANES = 6
PATIENCE = 120
STUCK = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError")


def prepare(server: Server) -> None:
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
    """The spec with containers that print what they see, and end.

    All but the last become plain init containers. Otherwise a container's view would depend on how far the others are.
    """
    spec = copy.deepcopy(spec)
    *spec["initContainers"], last = containers_of(spec)
    spec["containers"] = [last]
    # containerd cannot start upstream's sandbox with a group alone, unless the pause image names a user.
    if "runAsGroup" in (security := spec.get("securityContext") or {}):
        security.setdefault("runAsUser", 0)
    for container in containers_of(spec):
        if container["name"] == SERVER:
            container.update(image="coracle.invalid/web:v1", imagePullPolicy="Never")
            continue
        places = [mount["mountPath"] for mount in container.get("volumeMounts") or []]
        container.pop("restartPolicy", None)
        container.update(image="coracle.invalid/busybox:test", imagePullPolicy="Never", command=["/bin/sh", "-c", LOOK, "look", *places])
    return {**spec, "nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 0}


def with_own_host_folder(spec: Json, name: str) -> Json:
    """Pods make folders in their hostPath volumes, which other pods must not see."""
    folder = HOST_FOLDER / name
    folder.mkdir(parents=True)
    (folder / "file").write_text("of the node\n")
    return json.loads(json.dumps(spec).replace(str(HOST_FOLDER), str(folder)))


def statuses_of(pod: Json) -> list[Json]:
    statuses = [*pod["status"].get("initContainerStatuses", []), *pod["status"].get("containerStatuses", [])]
    return [status for status in statuses if status["name"] != SERVER]


def is_settled(pod: Json) -> bool:
    states = [status["state"] for status in statuses_of(pod)]
    is_stuck = any(state.get("waiting", {}).get("reason") in STUCK for state in states)
    is_busy = any("running" in state or state.get("waiting", {}).get("reason") == "ContainerCreating" for state in states)
    return pod["status"]["phase"] in ("Succeeded", "Failed") or (is_stuck and not is_busy)


def mounts_of(container: Json) -> dict[str, str]:
    """The names of the container's volumes by their places."""
    return {mount["mountPath"].rstrip("/"): mount["name"] for mount in container.get("volumeMounts") or []}


def without_later_mount_points(text: str, spec: Json, container: Json) -> str:
    """Hides the empty folders on which later containers mount volumes. Upstream makes them with the volume, we when needed."""
    everyone = containers_of(spec)
    for mounts in map(mounts_of, everyone[everyone.index(container) + 1 :]):
        nested = [(mounts[outer], inner[len(outer) :]) for outer in mounts for inner in mounts if inner.startswith(outer + "/")]
        for place, volume in mounts_of(container).items():
            for path in (path for of, path in nested if of == volume):
                for folder in [Path(path), *Path(path).parents[:-1]]:
                    text = re.sub(rf"(?m)^{re.escape(place + str(folder))} directory 2?755 .*\n", "", text)
    return text


def claims_of(token: re.Match[str]) -> str:
    """The claims of a ServiceAccount token that are the same for two pods."""
    claims = json.loads(base64.urlsafe_b64decode(token[1] + "=="))
    return f"token of {claims['sub']} for {claims['aud']}, {claims['exp'] - claims['iat']} s, with {sorted(claims['kubernetes.io'])}"


def without_own_annotations(text: str) -> str:
    """Hides two annotations that upstream's kubelet adds to its own copy of a pod. They reach containers by the downward API."""
    for file in re.findall(r"(?m)^(.*):kubernetes\.io/config\.source=.*$", text):
        text = re.sub(rf"(?m)^{re.escape(file)}:kubernetes\.io/config\.(seen|source)=.*\n", "", text)
        if f"{file}:" not in text:
            text = text.replace(f"{file} regular file", f"{file} regular empty file")
    return text


def observations(pod: Json, node: str) -> list[str]:
    """The pod's status and the output of its containers, without what differs from node to node."""
    status, metadata = pod["status"], pod["metadata"]
    lines = [f"status {key}: {status.get(key)}" for key in ("phase", "reason", "qosClass")]
    # The sandbox stops some time after the pod has ended.
    conditions = [c for c in status.get("conditions", []) if c["type"] != "PodReadyToStartContainers"]
    lines += sorted(f"condition {c['type']}: {c['status']} {c.get('reason')}" for c in conditions)
    for container in statuses_of(pod):
        name, ((state, details),) = container["name"], container["state"].items()
        lines.append(f"{name} status: {state} {details.get('reason')} {details.get('exitCode')}")
        lines += [f"{name} {key}: {container.get(key)}" for key in ("ready", "started", "restartCount", "volumeMounts")]
        log = LAB / node / f"log/pods/{node}_{metadata['name']}_{metadata['uid']}/{name}/0.log"
        output = log.read_text(errors="replace").splitlines() if log.exists() else []
        seen = "\n".join(line.split(" ", 3)[-1] for line in output if " stdout " in line[:50])
        wanted = next(container for container in containers_of(pod["spec"]) if container["name"] == name)
        seen = without_later_mount_points(seen, pod["spec"], wanted)
        lines += [f"{name} sees: {line}" for line in seen.splitlines()]
    text = "\n".join(lines).replace(metadata["uid"], "UID")
    text = re.sub(r"eyJ[\w-]+\.([\w-]+)\.[\w-]+", claims_of, without_own_annotations(text))
    # Upstream writes the options of resolv.conf in a random order.
    text = re.sub(r"(?<= sees: options ).*", lambda found: " ".join(sorted(found[0].split())), text)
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
        pod = {"metadata": {"name": name}, "spec": with_own_host_folder(looking(spec, node), f"{node}-{name}")}
        if (answer := server.send("POST", f"/api/v1/namespaces/{node}/pods", pod)).code >= 300:
            print(f"refused: {answer.body.get('message')}", flush=True)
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


def verdict_of(found: list[str] | None) -> str:
    if not found:
        return "refused by the API" if found is None else "same"
    if any(re.fullmatch(r"upstream: \S+ status: terminated StartError 128", line) for line in found):
        # runc cannot make a mount point inside a read-only subPath, and upstream does not make it beforehand.
        if "here: status phase: Succeeded" in found:
            return "only Coracle can start it"
        # We notice a mount point below a file before runc does.
        if any(line.endswith("status: waiting CreateContainerConfigError None") for line in found):
            return "neither can start it"
    return "different"


def main() -> int:
    parser = argparse.ArgumentParser(prog="test/suites/upstream/kubelet-twin")
    parser.add_argument("--corpus")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    server = Server(os.environ["KUBECONFIG"])
    prepare(server)
    for field in ("capacity", "allocatable"):
        here, upstream = (server.send("GET", f"/api/v1/nodes/{node}").body["status"][field] for node in NODES)
        print(f"{field}: {here}" if here == upstream else f"{field} differs:\n    here: {here}\n    upstream: {upstream}")
        if here != upstream:
            return 1
    generated = ((f"SEED={seed}", Generator(seed).spec()) for seed in chosen_seeds("1-500"))
    pods = [*(from_corpus(options.corpus) if options.corpus else generated), *spellings()]
    pods = [(origin, spec) for origin, spec in pods if re.search(options.only, origin)]
    tally: collections.Counter[str] = collections.Counter()
    for origin, found in compare_stories(NODES, options.only):
        tally[verdict := verdict_of(found)] += 1
        print(f"{origin}: {verdict}", *found, sep="\n    ", flush=True)
    with concurrent.futures.ThreadPoolExecutor(LANES) as lanes, (LAB / "differences.jsonl").open("w") as details:
        for (origin, spec), found in zip(pods, lanes.map(compare, range(len(pods)), [spec for _, spec in pods])):
            tally[verdict := verdict_of(found)] += 1
            if found:
                print(f"{origin}: {verdict}", *found[: 8 * (verdict == "different")], sep="\n    ", flush=True)
                print(json.dumps({"origin": origin, "found": found, "spec": spec}), file=details, flush=True)
    same, different = tally.pop("same", 0), tally.pop("different", 0)
    for verdict, count in sorted(tally.items()):
        print(f"SKIP {count} pods: {verdict}")
    return print_totals(same, different, tally.total())


if __name__ == "__main__":
    sys.exit(main())
