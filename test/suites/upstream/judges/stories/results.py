"""What the twin compares: each object of a story, without the values that a cluster chooses for itself."""

import json
import re

from server import Json
from stories.stage import VERSIONS, Stage, is_deleting, name_of, uid_of

COMPARED = [kind for kind in VERSIONS if kind not in ("ServiceAccount", "PersistentVolume")]
# Only the presence of these fields is compared.
CHOSEN = {"uid", "resourceVersion", "ip", "podIP", "podIPs", "volumeName", "startTime", "completionTime", "lastSuccessfulTime",
          "lastTransitionTime", "lastUpdateTime", "lastHeartbeatTime", "lastProbeTime"}
# The twin's own label, Coracle's mark on rolling pods, and a time that the peer sets only for some causes of a change.
IGNORED = {"touched", "coracle.io/failover-from", "endpoints.kubernetes.io/last-change-trigger-time"}
# The order of these lists depends on the order of events.
UNORDERED = {"conditions", "finalizers", "ownerReferences", "active", "endpoints", "addresses", "notReadyAddresses"}


def plain(value: Json, stage: Stage, key: str = "") -> Json:
    if key in CHOSEN:
        return "set"
    if isinstance(value, dict):
        fields = {name: plain(field, stage, name) for name, field in value.items() if name not in IGNORED and field is not None}
        return {name: field for name, field in sorted(fields.items()) if field not in ({}, [])}
    if isinstance(value, list):
        items = [plain(item, stage) for item in value]
        return sorted(items, key=json.dumps) if key in UNORDERED else items
    if isinstance(value, str):
        # The scheduler's message counts the nodes of all stories.
        value = re.sub(r"^0/\d+ nodes are available.*|^10\.42\..*", "…", value)
        return re.sub(r"\w+", lambda word: stage.aliases.get(word[0], word[0]), value)
    return value


def without_race(condition: Json) -> Json:
    """Kubernetes itself gives different texts for a Deployment's progress, by the intermediate states that its controller saw."""
    if condition["reason"] in ("NewReplicaSetCreated", "ReplicaSetUpdated"):
        return condition | {"reason": "created or updated", "message": None}
    if condition["reason"] == "NewReplicaSetAvailable":
        return condition | {"message": re.sub(r'".*"', "…", condition["message"])}
    return condition


def content(item: Json) -> Json:
    """The fields that controllers and the scheduler write."""
    spec, status = item.get("spec", {}), dict(item.get("status", {}))
    match item["kind"]:
        case "Pod":
            return {"spec": spec, "status": {key: status.get(key) for key in ("phase", "conditions", "nominatedNodeName")}}
        case "Node":
            return {"taints": sorted(f"{taint['key']}:{taint['effect']}" for taint in spec.get("taints", []))}
        case "Service":
            return {}
        case "Deployment":
            status["conditions"] = [without_race(condition) for condition in status.get("conditions", [])]
    if "observedGeneration" in status:
        status["observedGeneration"] = status["observedGeneration"] == item["metadata"]["generation"]
    return {key: value for key, value in item.items() if key not in ("apiVersion", "kind", "metadata")} | {"status": status}


def describe(item: Json, stage: Stage) -> str:
    metadata = item["metadata"]
    owners = [owner | {"born": stage.born.get(owner["uid"])} for owner in metadata.get("ownerReferences", [])]
    fields = content(item) | {"labels": metadata.get("labels")}
    if item["kind"] != "Node":
        fields |= {"annotations": metadata.get("annotations"), "finalizers": metadata.get("finalizers"), "ownerReferences": owners}

    # Jobs have their UID in labels and selectors.
    text = re.sub(r"\w{8}(-\w{4}){3}-\w{12}", lambda uid: f"UID of step {stage.born.get(uid[0])}", json.dumps(fields))
    title = f"{item['kind']} {plain(name_of(item), stage)} of step {stage.born[uid_of(item)]}{', deleting' * is_deleting(item)}"
    return "\n".join([title, *(f"{title}: {line}" for line in lines(plain(json.loads(text), stage)))])


def lines(value: Json, path: str = "") -> list[str]:
    if isinstance(value, dict):
        return [line for key, field in value.items() for line in lines(field, f"{path}.{key}")]
    if path.endswith(".conditions"):
        return [line for condition in value for line in lines(condition, f"{path}.{condition['type']}")]
    return [f"{path} = {json.dumps(value, ensure_ascii=False)}"]


def results(items: list[Json], stage: Stage) -> list[str]:
    described = sorted(describe(item, stage) for item in items if name_of(item) != "kube-root-ca.crt")
    return "\n".join([*described, f"verdicts = {stage.verdicts}"]).splitlines()
