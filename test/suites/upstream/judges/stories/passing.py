"""The states on the way: what a client could have acted on during one step of a story.

Resource versions order the writes of all kinds, so the delays of the watches do not matter. A controller may skip any
correct state, so the twin compares only surprises: states that contradict the workload's strategy, the pods, or both ends
of the step. Each rule describes those that it finds.
"""

import math
from collections import Counter
from collections.abc import Iterator

from server import Json
from stories.hollow import is_finished
from stories.stage import has_condition, is_deleting, is_owned_by, name_of, uid_of

Surprises = Iterator[str]
WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job")
# Clients stop waiting at these conditions.
VERDICTS = {("Available", "True"), ("Progressing", "False"), ("ReplicaFailure", "True"), ("Complete", "True"), ("Failed", "True"),
            ("FailureTarget", "True"), ("SuccessCriteriaMet", "True"), ("PodScheduled", "False"), ("DisruptionTarget", "True")}


class State(dict[str, Json]):
    """The objects of a story at one moment, by UID."""

    def all(self, *kinds: str) -> list[Json]:
        return [item for item in self.values() if item["kind"] in kinds]

    def workload(self) -> Json:
        return next((item for item in self.all(*WORKLOADS) if "ownerReferences" not in item["metadata"] and "-" not in name_of(item)), None)

    def active(self) -> list[Json]:
        return [pod for pod in self.all("Pod") if not is_deleting(pod) and not is_finished(pod)]

    def pods_of(self, workload: Json) -> list[Json]:
        owners = [workload, *(item for item in self.all("ReplicaSet") if is_owned_by(item, workload))]
        return [pod for pod in self.active() if any(is_owned_by(pod, owner) for owner in owners)]


def replay(before: State, events: list[tuple[str, Json]]) -> list[State]:
    states = [before]
    for event, item in sorted(events, key=lambda event: int(event[1]["metadata"]["resourceVersion"])):
        states.append(State(states[-1] | {uid_of(item): item}))
        if event == "DELETED":
            del states[-1][uid_of(item)]
    return states


def image_of(item: Json) -> str:
    return item["spec"].get("template", item)["spec"]["containers"][0]["image"]


def claims_of(pod: Json) -> set[str]:
    return {volume["persistentVolumeClaim"]["claimName"] for volume in pod.get("spec", {}).get("volumes", []) if "persistentVolumeClaim" in volume}


def is_ready(pod: Json) -> bool:
    return has_condition(pod, "Ready")


def limits(workload: Json) -> tuple[int, int]:
    """The fewest ready pods and the most pods that the workload's strategy allows."""
    spec, kind = workload["spec"], workload["kind"]
    if kind == "Job":
        return 0, spec["parallelism"]

    size = workload["status"]["desiredNumberScheduled"] if kind == "DaemonSet" else spec["replicas"]
    strategy = spec.get("strategy") or spec.get("updateStrategy") or {}
    if strategy.get("type") == "Recreate":
        return 0, size

    def amount(field: str) -> float:
        value = strategy.get("rollingUpdate", {}).get(field, 0)
        return value if isinstance(value, int) else size * int(value[:-1]) / 100

    surge = math.ceil(amount("maxSurge"))
    unavailable = (math.ceil if kind == "DaemonSet" else math.floor)(amount("maxUnavailable"))
    return size - max(unavailable, int(not surge and "rollingUpdate" in strategy)), size + surge


def renumbers(states: list[State]) -> bool:
    """New ordinals are no rollout. Both clusters then create and delete pods side by side, whatever the strategy says."""
    return len({str(item["spec"].get("ordinals")) for state in states for item in state.all("StatefulSet")}) > 1


def changed_workload(states: list[State]) -> Json:
    """The workload, if the user has changed its spec. In such a step, the user leaves the pods alone."""
    first, last = states[0].workload(), states[-1].workload()
    is_changed = first and last and uid_of(first) == uid_of(last) and first["metadata"]["generation"] != last["metadata"]["generation"]
    return last if is_changed and not is_deleting(last) and not renumbers(states) else None


def bounds(states: list[State]) -> Surprises:
    if not (workload := changed_workload(states)):
        return

    fewest, most = limits(workload)
    pods = [state.pods_of(workload) for state in states]
    ready = [sum(map(is_ready, at_once)) for at_once in pods]
    for count in range(min(ready), min(fewest, ready[0], ready[-1])):
        yield f"fewer ready pods than the strategy allows: {count}"

    # A Deployment limits the sizes of its ReplicaSets, which then create and delete their pods side by side.
    sizes = [sum(item["spec"]["replicas"] for item in state.all("ReplicaSet") if is_owned_by(item, workload)) for state in states]
    counts = sizes if workload["kind"] == "Deployment" else list(map(len, pods))
    for count in range(max(most, counts[0], counts[-1]), max(counts)):
        yield f"more pods than the strategy allows: {count + 1}"

    if workload["spec"].get("strategy", {}).get("type") == "Recreate":
        versions = [len({image_of(pod) for pod in state.all("Pod") if not is_finished(pod) and "ownerReferences" in pod["metadata"]}) for state in states]
        if max(versions) > max(versions[0], versions[-1], 1):
            yield "two versions run at once despite Recreate"


def satisfied_clients(workload: Json) -> set[str]:
    """The clients that take this version of a workload for rolled out."""
    spec, status = workload["spec"], Counter(workload["status"])
    rolling = (spec.get("strategy") or spec.get("updateStrategy") or {}).get("rollingUpdate")
    if status["observedGeneration"] != workload["metadata"]["generation"]:
        return set()

    match workload["kind"]:
        case "Deployment":
            kubectl = spec["replicas"] <= status["updatedReplicas"] == status["replicas"] <= status["availableReplicas"]
            helm = kubectl and spec["replicas"] == status["replicas"] == status["readyReplicas"]
        case "StatefulSet" if rolling:
            kubectl = status["readyReplicas"] >= spec["replicas"] and status["updatedReplicas"] >= spec["replicas"] - rolling["partition"]
            helm = kubectl and status["readyReplicas"] == spec["replicas"] and (rolling["partition"] or status["currentRevision"] == status["updateRevision"])
        case "DaemonSet" if rolling:
            kubectl = min(status["updatedNumberScheduled"], status["numberAvailable"]) >= status["desiredNumberScheduled"]
            helm = status["updatedNumberScheduled"] == status["desiredNumberScheduled"] and status["numberReady"] >= limits(workload)[0]
        case _:
            return set()
    return {name for name, is_satisfied in (("kubectl rollout status", kubectl), ("Helm", helm)) if is_satisfied}


def early_successes(states: list[State]) -> Surprises:
    """A success is wrong if it does not last until the end of the step, unless it is left from before."""
    if not (last := states[-1].workload()) or renumbers(states):
        return

    versions = [state[uid_of(last)] for state in states if uid_of(last) in state]
    versions = [item for item in versions if item["metadata"]["generation"] == last["metadata"]["generation"]]
    before = satisfied_clients(versions[0])
    for earlier, later in zip(versions, versions[1:]):
        for client in satisfied_clients(earlier) - satisfied_clients(later) - before:
            yield f"{client} reports a success that does not last"


def early_counts(states: list[State]) -> Surprises:
    """A status may lag behind the pods, but never run ahead of them. The counts of a new generation are about its template."""
    ready: set[str] = set()
    by_image: dict[str, set[str]] = {}
    for state in states:
        for pod in state.all("Pod"):
            ready |= {uid_of(pod)} if is_ready(pod) else set()
            by_image.setdefault(image_of(pod), set()).add(uid_of(pod))

        for item in state.all(*WORKLOADS, "PodDisruptionBudget"):
            status = item["status"]
            if status == states[0].get(uid_of(item), {}).get("status"):
                continue
            for field in ("readyReplicas", "availableReplicas", "numberReady", "numberAvailable", "ready", "currentHealthy"):
                if status.get(field, 0) > len(ready):
                    yield f"{field} of a {item['kind']} counts more pods than were ready"
            for field in ("updatedReplicas", "updatedNumberScheduled"):
                if field in status and status["observedGeneration"] == item["metadata"]["generation"] and status[field] > len(by_image.get(image_of(item), ())):
                    yield f"{field} of a {item['kind']} counts old pods under the new observedGeneration"


def passing_conditions(states: list[State]) -> Surprises:
    def verdicts(state: State) -> set[tuple[str, str, str]]:
        # A pod with a claim races with the hollow provisioner.
        items = [item for item in state.values() if not claims_of(item)]
        conditions = ((item["kind"], condition) for item in items for condition in item.get("status", {}).get("conditions", []))
        return {(kind, it["type"], it["status"]) for kind, it in conditions if (it["type"], it["status"]) in VERDICTS}

    for kind, condition, status in set().union(*map(verdicts, states)) - verdicts(states[0]) - verdicts(states[-1]):
        yield f"a {kind} has {condition}={status} only on the way"


def passing_objects(states: list[State]) -> Surprises:
    passing = {uid: item["kind"] for state in states for uid, item in state.items() if uid not in states[0] and uid not in states[-1]}
    for kind, count in Counter(passing.values()).items():
        yield from (f"an object comes and goes: {kind} number {number + 1}" for number in range(count))


def served(state: State, kind: str) -> set[str]:
    """The pods that get traffic according to the Endpoints, or to the EndpointSlices."""
    if kind == "Endpoints":
        addresses = [address for item in state.all(kind) for subset in item.get("subsets", []) for address in subset.get("addresses", [])]
    else:
        addresses = [address for item in state.all(kind) for address in item.get("endpoints") or [] if address["conditions"].get("ready")]
    return {address["targetRef"]["uid"] for address in addresses}


def endpoints(states: list[State]) -> Surprises:
    lists_all = any(service["spec"].get("publishNotReadyAddresses") for service in states[-1].all("Service"))
    for kind in ("Endpoints", "EndpointSlice"):
        ready: set[str] = set()
        lasting = served(states[0], kind) & served(states[-1], kind)
        for state in states:
            ready |= {uid_of(pod) for pod in state.active() if is_ready(pod)}
            if served(state, kind) - ready - served(states[0], kind) and not lists_all:
                yield f"{kind}: a pod gets traffic before it is ready"
            if lasting - served(state, kind):
                yield f"{kind}: a pod loses its traffic for a moment"


def orders(states: list[State]) -> Surprises:
    for earlier, later in zip(states, states[1:]):
        for uid in earlier.keys() - later.keys():
            blockers = [owner for item in later.values() for owner in item["metadata"].get("ownerReferences", []) if owner.get("blockOwnerDeletion")]
            if "foregroundDeletion" in earlier[uid]["metadata"].get("finalizers", []) and any(owner["uid"] == uid for owner in blockers):
                yield f"a {earlier[uid]['kind']} goes before a dependent that blocks it"

        for pod in (pod for pod in later.all("Pod") if uid_of(pod) not in earlier):
            if claims_of(pod) - set(map(name_of, later.all("PersistentVolumeClaim"))):
                yield "a pod comes before its claim"

        for job in later.all("Job"):
            has_ended = [has_condition(item, "Complete") or has_condition(item, "Failed") for item in (earlier.get(uid_of(job), job), job)]
            if has_ended == [False, True] and any(is_owned_by(pod, job) and not is_finished(pod) for pod in later.all("Pod")):
                yield "a Job ends before its pods"


def surprises(states: list[State]) -> set[str]:
    rules = (bounds, early_successes, early_counts, passing_conditions, passing_objects, endpoints, orders)
    return {line for rule in rules for line in rule(states)}
