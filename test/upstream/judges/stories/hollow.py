"""Hollow nodes report pods as a kubelet does, and run nothing. Each claim gets a volume without data."""

import time

from server import Json
from stories.stage import Stage, is_deleting, name_of, timestamp, uid_of

START = time.time()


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
        self.report(pod, is_sound, podIP=address, podIPs=[{"ip": address}])

    def stop(self, pod: Json) -> None:
        self.stopped.add(uid_of(pod))
        if not is_finished(pod):
            self.report(pod, False, exit_code=143)
        self.stage.delete(pod, gracePeriodSeconds=0)

    def report(self, pod: Json, ready: bool, exit_code: int | None = None, just_now: bool = False, **more: Json) -> None:
        born = self.stage.born[uid_of(pod)]
        if exit_code is None:
            phase, state = "Running", {"running": {"startedAt": long_ago(born)}}
        else:
            phase = "Failed" if exit_code else "Succeeded"
            state = {"terminated": {"exitCode": exit_code, "finishedAt": long_ago(self.stage.step)}}

        # The restarts order the pods that are not ready, which would otherwise be chosen at random.
        containers = [{"name": container["name"], "image": container["image"], "imageID": "", "ready": ready, "restartCount": born, "state": state,
                       "resources": container["resources"], "allocatedResources": container["resources"].get("requests", {})}
                      for container in pod["spec"]["containers"]]
        conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": timestamp(time.time()) if just_now else long_ago(born)}]
        status = {"phase": phase, "startTime": long_ago(born), "conditions": conditions, "containerStatuses": containers, **more}
        # The pod may be gone, or another may have its name.
        self.stage.patch(pod, {"metadata": {"uid": uid_of(pod)}, "status": status}, "/status", "strategic-merge", allow=(404, 409, 422))
