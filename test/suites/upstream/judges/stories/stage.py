"""The namespace and nodes of one story in one cluster, and the watches that follow them."""

import json
import threading
import time
from collections import deque

from server import Json, Server

GROUPS = {
    "batch/v1": ["CronJob", "Job"],
    "apps/v1": ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "ControllerRevision"],
    "policy/v1": ["PodDisruptionBudget"],
    "v1": ["ReplicationController", "Service", "Endpoints", "Pod", "PersistentVolumeClaim", "PersistentVolume", "ConfigMap", "ServiceAccount", "Node"],
    "discovery.k8s.io/v1": ["EndpointSlice"],
}
VERSIONS = {kind: version for version, kinds in GROUPS.items() for kind in kinds}
# Objects of these kinds name their story in a label.
CLUSTER_WIDE = {"Node", "PersistentVolume"}


class Refused(Exception):
    """A server refused a request that the story needs."""


def collection(kind: str, namespace: str = "") -> str:
    root = "/api/v1" if VERSIONS[kind] == "v1" else "/apis/" + VERSIONS[kind]
    scope = f"/namespaces/{namespace}" if namespace and kind not in CLUSTER_WIDE else ""
    return f"{root}{scope}/{kind.lower().removesuffix('s')}s"


def name_of(item: Json) -> str:
    return item["metadata"]["name"]


def uid_of(item: Json) -> str:
    return item["metadata"]["uid"]


def is_deleting(item: Json) -> bool:
    return "deletionTimestamp" in item["metadata"]


def is_owned_by(item: Json, owner: Json) -> bool:
    return any(reference["uid"] == uid_of(owner) for reference in item["metadata"].get("ownerReferences", []))


def has_condition(item: Json, kind: str) -> bool:
    return any((condition["type"], condition["status"]) == (kind, "True") for condition in item["status"].get("conditions", []))


def timestamp(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


class Stage:
    """Watches write `objects`, and the story's thread does everything else."""

    def __init__(self, kubeconfig: str, namespace: str, changed: threading.Event) -> None:
        self.server = Server(kubeconfig)
        self.namespace = namespace
        self.changed = changed
        self.step = 0
        self.events = 0
        self.objects: dict[str, Json] = {}
        # The events that the twin has not replayed yet, in the order of their arrival.
        self.history: deque[tuple[str, Json]] = deque()
        # The step in which each UID appeared. It tells a kept object from a replaced one.
        self.born: dict[str, int] = {}
        # Replacements for the hashes and random names that each cluster chooses for itself.
        self.aliases: dict[str, str] = {}
        # The codes of the requests that a server may refuse, such as evictions.
        self.verdicts: list[int] = []

    def observe(self, event: str, item: Json) -> None:
        metadata = item["metadata"]
        self.born.setdefault(uid_of(item), self.step)
        if item["kind"] == "ControllerRevision" or item["kind"] == "ReplicaSet" and "pod-template-hash" in metadata.get("labels", {}):
            image = item.get("data", item)["spec"]["template"]["spec"]["containers"][0]["image"]
            self.aliases[name_of(item).rpartition("-")[2]] = f"<{image}>"
        elif len(name_of(item)) == len(metadata.get("generateName", name_of(item))[:58]) + 5:
            self.aliases[name_of(item).rpartition("-")[2]] = name_of(item)[:-5].rpartition("-")[2] + "*"

        if event == "DELETED":
            self.objects.pop(uid_of(item), None)
        else:
            self.objects[uid_of(item)] = item
        self.history.append((event, item))
        self.events += 1
        self.changed.set()

    def take_history(self) -> list[tuple[str, Json]]:
        return [self.history.popleft() for _ in range(len(self.history))]

    def all(self, *kinds: str) -> list[Json]:
        return [item for item in self.objects.copy().values() if item["kind"] in kinds]

    def find(self, kind: str, name: str) -> Json:
        return next((item for item in self.all(kind) if name_of(item) == name), None)

    def path(self, item: Json) -> str:
        return f"{collection(item['kind'], self.namespace)}/{name_of(item)}"

    def send(self, method: str, path: str, body: Json, content_type: str = "application/json", allow: tuple[int, ...] = ()) -> int:
        answer = self.server.send(method, path, body, content_type)
        if answer.code >= 300 and answer.code not in allow:
            raise Refused(f"{method} {path}: {answer.code} {answer.body.get('message')}")
        return answer.code

    def create(self, kind: str, metadata: Json, **fields: Json) -> None:
        self.send("POST", collection(kind, self.namespace), {"apiVersion": VERSIONS[kind], "kind": kind, "metadata": metadata, **fields})

    def patch(self, item: Json, patch: Json, subresource: str = "", style: str = "merge", allow: tuple[int, ...] = ()) -> int:
        return self.send("PATCH", self.path(item) + subresource, patch, f"application/{style}-patch+json", allow)

    def delete(self, item: Json, **options: Json) -> None:
        self.send("DELETE", self.path(item), {"preconditions": {"uid": uid_of(item)}, **options}, allow=(404, 409))

    def touch(self, item: Json) -> None:
        """Makes the object's controller look at it again."""
        self.patch(item, {"metadata": {"labels": {"touched": str(time.monotonic_ns())}}}, allow=(404,))

    def clear(self) -> None:
        """Deletes the story's objects, which costs far less than the deletion of a namespace."""
        for kind in VERSIONS:
            if kind not in ("ServiceAccount", "ConfigMap"):
                for item in self.all(kind):
                    self.delete(item, gracePeriodSeconds=0, propagationPolicy="Background")


class WatchedCluster:
    """One watch for each kind serves all stories."""

    def __init__(self, kubeconfig: str) -> None:
        self.kubeconfig = kubeconfig
        self.stages: dict[str, Stage] = {}
        server = Server(kubeconfig)
        for kind in VERSIONS:
            version = server.send("GET", collection(kind)).body["metadata"]["resourceVersion"]
            threading.Thread(target=self.watch, args=(kind, version), daemon=True).start()

    def open(self, namespace: str, changed: threading.Event) -> Stage:
        stage = self.stages[namespace] = Stage(self.kubeconfig, namespace, changed)
        stage.send("POST", "/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
        return stage

    def watch(self, kind: str, version: str) -> None:
        server = Server(self.kubeconfig)
        server.connection.timeout = None
        while True:
            server.connection.request("GET", f"{collection(kind)}?watch=1&allowWatchBookmarks=true&resourceVersion={version}", headers=server.headers)
            for line in server.connection.getresponse():
                event = json.loads(line)
                if event["type"] == "ERROR":
                    raise Refused(f"the watch of {kind} broke: {event['object']}")

                metadata = event["object"]["metadata"]
                version = metadata["resourceVersion"]
                if stage := self.stages.get(metadata.get("namespace") or metadata.get("labels", {}).get("story")):
                    stage.observe(event["type"], event["object"])
