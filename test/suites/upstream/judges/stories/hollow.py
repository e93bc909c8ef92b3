"""Hollow nodes report pods through test/support/fake-kubelet, and run nothing. Each claim gets a volume without data."""

import json
import os
import subprocess
import threading
import time

from server import Json
from stories.stage import Stage, is_deleting, name_of, timestamp, uid_of

START = time.time()
# All stories share it. It ends with its input.
KUBELET = subprocess.Popen([os.environ["FAKE_KUBELET"]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
KUBELET_LOCK = threading.Lock()


def status_patch(pod: Json, **report: Json) -> Json:
    with KUBELET_LOCK:
        print(json.dumps([pod, report]), file=KUBELET.stdin, flush=True)
        return json.loads(KUBELET.stdout.readline())


def is_finished(pod: Json) -> bool:
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def long_ago(step: int) -> str:
    """All reports lie in the past, so that no story waits for a back-off.

    ReplicaSets compare ages by their logarithm and break ties at random, so each step halves the age.
    """
    return timestamp(START - 1.5 * 2 ** (29 - step) - 3600)


class HollowNodes:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        # While this is set, pods neither start nor stop.
        self.stalled = False
        self.added = 0
        self.served: set[str] = set()
        self.stopped: set[str] = set()

    def add(self, **labels: str) -> None:
        name = f"{self.stage.namespace}-node{self.added}"
        self.added += 1
        room = {"cpu": "4", "memory": "8Gi", "pods": "110"}
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": timestamp(time.time())}
        self.stage.create("Node", {"name": name, "labels": {"story": self.stage.namespace, "kubernetes.io/hostname": name, **labels}},
                          status={"capacity": room, "allocatable": room, "conditions": [ready]})

    def work(self) -> None:
        for claim in self.stage.all("PersistentVolumeClaim"):
            if uid_of(claim) not in self.served:
                self.provision(claim)

        for pod in self.stage.all("Pod"):
            if self.stalled or "nodeName" not in pod["spec"] or uid_of(pod) in self.stopped:
                continue
            if is_deleting(pod):
                self.stop(pod)
            elif uid_of(pod) not in self.served:
                self.start(pod)

    def provision(self, claim: Json) -> None:
        self.served.add(uid_of(claim))
        reference = {"namespace": self.stage.namespace, "name": name_of(claim), "uid": uid_of(claim)}
        self.stage.create("PersistentVolume", {"name": uid_of(claim), "labels": {"story": self.stage.namespace}},
                          spec={"claimRef": reference, "capacity": claim["spec"]["resources"]["requests"], "accessModes": ["ReadWriteOnce"],
                                "storageClassName": "hollow", "hostPath": {"path": "/nowhere"}})

    def start(self, pod: Json) -> None:
        self.served.add(uid_of(pod))
        address = f"10.42.0.{len(self.served)}"
        is_sound = not pod["spec"]["containers"][0]["image"].startswith(("broken", "crashing"))
        self.report(pod, is_sound, address=address)

    def stop(self, pod: Json) -> None:
        self.stopped.add(uid_of(pod))
        if not is_finished(pod):
            self.report(pod, False, exit_code=143)
        self.stage.delete(pod, gracePeriodSeconds=0)

    def report(self, pod: Json, ready: bool, exit_code: int | None = None, just_now: bool = False, address: str | None = None) -> None:
        born = self.stage.born[uid_of(pod)]
        # The restarts order the pods that are not ready, which would otherwise be chosen at random.
        patch = status_patch(pod, is_sick=not ready, exit_code=exit_code, restarts=born, address=address, has_resources=True,
                             started_at=long_ago(born), finished_at=long_ago(self.stage.step),
                             changed_at=timestamp(time.time()) if just_now else long_ago(born))
        # The pod may be gone, or another may have its name.
        self.stage.patch(pod, {"metadata": {"uid": uid_of(pod)}, **patch}, "/status", "strategic-merge", allow=(404, 409, 422))
