"""The listed differences: Kubernetes' changes since the peer's version, 1.34, a fault of the peer, and one choice of Coracle.

The twin applies each to the peer, so the comparison stays exact and the story goes on. The numbers are those of
Kubernetes' pull requests.
"""

from collections import defaultdict

from server import Json
from stories.stage import Stage, has_condition, is_deleting, is_owned_by, name_of
from stories.user import reference_to

# The stories that needed each difference.
needed: dict[str, set[str]] = defaultdict(set)


def as_of_today(item: Json) -> Json:
    if item["kind"] == "Job" and has_condition(item, "Suspended") and "startTime" in item["status"]:
        if not has_condition(item, "Complete") and not has_condition(item, "Failed"):
            needed["Since 1.36, a suspended Job loses its start time (135965)."].add(item["metadata"]["namespace"])
            return item | {"status": item["status"] | {"startTime": None}}
    return item


def position(item: Json, owner: Json) -> int:
    """The ordinal of a pod or a claim, counted from the first of its StatefulSet."""
    return int(name_of(item).rpartition("-")[2]) - owner["spec"].get("ordinals", {}).get("start", 0)


def end_rollout(peer: Stage, owner: Json) -> bool:
    """Since 1.37, a StatefulSet's rollout also ends with the strategy OnDelete (136833)."""
    spec, status = owner["spec"], owner["status"]
    is_complete = all(status.get(count, 0) == spec["replicas"] for count in ("replicas", "updatedReplicas", "readyReplicas"))
    if spec["updateStrategy"]["type"] != "OnDelete" or not is_complete or status["currentRevision"] == status["updateRevision"]:
        return False

    peer.patch(owner, {"status": {"currentRevision": status["updateRevision"]}}, "/status")
    return True


def replace_unavailable_pods(peer: Stage, owner: Json) -> bool:
    """Since 1.37, a parallel StatefulSet replaces outdated pods that are unavailable beyond maxUnavailable (137666)."""
    rolling = owner["spec"]["updateStrategy"].get("rollingUpdate")
    if not rolling or owner["spec"]["podManagementPolicy"] != "Parallel":
        return False

    pods = [pod for pod in peer.all("Pod") if is_owned_by(pod, owner) and not is_deleting(pod) and not has_condition(pod, "Ready")
            and pod["metadata"]["labels"]["controller-revision-hash"] != owner["status"]["updateRevision"] and position(pod, owner) >= rolling["partition"]]
    for pod in pods:
        peer.delete(pod)
    return bool(pods)


def apply_retention(peer: Stage, owner: Json) -> bool:
    """On purpose, a retention policy also reaches the claims of pods that are unready, waiting or scaled away."""
    policy = owner["spec"]["persistentVolumeClaimRetentionPolicy"]
    has_patched = False
    for claim in peer.all("PersistentVolumeClaim"):
        pod = peer.find("Pod", name_of(claim).removeprefix("data-"))
        has_pod = pod is not None and is_owned_by(pod, owner)
        if not has_pod and not is_owned_by(claim, owner):
            continue

        if has_pod and policy["whenScaled"] == "Delete" and not 0 <= position(claim, owner) < owner["spec"]["replicas"]:
            holders = [pod]
        else:
            holders = [owner] if policy["whenDeleted"] == "Delete" else []
        references = [reference_to(holder, controller=True, blockOwnerDeletion=True) for holder in holders]
        if claim["metadata"].get("ownerReferences", []) != references:
            peer.patch(claim, {"metadata": {"ownerReferences": references}}, allow=(404,))
            has_patched = True
    return has_patched


def record_run(peer: Stage, owner: Json) -> bool:
    """The peer's CronJob never records a run whose first write of the status had a conflict."""
    status = owner["status"]
    for job in peer.all("Job"):
        due = job["metadata"].get("annotations", {}).get("batch.kubernetes.io/cronjob-scheduled-timestamp", "")
        if is_owned_by(job, owner) and due > status.get("lastScheduleTime", ""):
            reference = reference_to(job) | {"namespace": peer.namespace, "resourceVersion": job["metadata"]["resourceVersion"]}
            unchanged = {"resourceVersion": owner["metadata"]["resourceVersion"]}
            recorded = {"lastScheduleTime": due, "active": [*status.get("active", []), reference]}
            peer.patch(owner, {"metadata": unchanged, "status": recorded}, "/status", allow=(404, 409))
            return True
    return False


def catch_up(peer: Stage) -> bool:
    """Applies one difference to the resting peer. Returns false if none is left."""
    if any(record_run(peer, owner) for owner in peer.all("CronJob")):
        needed[str(record_run.__doc__)].add(peer.namespace)
        return True

    for owner in peer.all("StatefulSet"):
        if not is_deleting(owner) and owner["status"].get("observedGeneration") == owner["metadata"]["generation"]:
            for difference in (end_rollout, replace_unavailable_pods, apply_retention):
                if difference(peer, owner):
                    needed[str(difference.__doc__)].add(peer.namespace)
                    return True
    return False
