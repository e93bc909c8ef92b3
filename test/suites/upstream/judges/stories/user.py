"""The verbs that most stories share.

A story has one user for each cluster. Both have the same seed and see the same results, so they make the same choices.
A verb is a generator: each `yield` names what the user has just done, and lets the clusters settle and be compared.
A verb that does not apply yields nothing.
"""

import random
from collections.abc import Callable, Iterator

from server import Json
from stories.hollow import HollowNodes, is_finished
from stories.results import describe
from stories.stage import VERSIONS, Stage, has_condition, is_deleting, name_of, uid_of

Steps = Iterator[str]
Verb = Callable[[], Steps]
STEPS = 12
APP = {"app": "web"}
HOLD = "example.com/hold"
CASCADES = ["Orphan", "Background", "Foreground"]


def reference_to(owner: Json, **flags: bool) -> Json:
    return {"apiVersion": VERSIONS[owner["kind"]], "kind": owner["kind"], "name": name_of(owner), "uid": uid_of(owner), **flags}


class User:
    node_labels: list[dict[str, str]] = [{}]

    def __init__(self, stage: Stage, seed: int) -> None:
        self.stage = stage
        self.nodes = HollowNodes(stage)
        self.random = random.Random(seed)

    def begin(self) -> Steps:
        raise NotImplementedError

    def verbs(self) -> list[Verb]:
        raise NotImplementedError

    def end(self) -> Steps:
        yield from ()

    def story(self) -> Steps:
        for labels in self.node_labels:
            self.nodes.add(**labels)
        yield "add nodes"
        yield from self.begin()
        while self.stage.step < STEPS:
            yield from self.random.choice(self.verbs())()
        yield from self.end()

    def one_of(self, *choices: Json) -> Json:
        return self.random.choice(choices)

    def pick(self, items: list[Json]) -> Json:
        return self.random.choice(sorted(items, key=lambda item: describe(item, self.stage))) if items else None

    def title(self, item: Json) -> str:
        return describe(item, self.stage).partition("\n")[0]

    def running_pod(self) -> Json:
        return self.pick([pod for pod in self.stage.all("Pod") if "startTime" in pod["status"] and not is_finished(pod) and not is_deleting(pod)])

    def pod_spec(self, image: str, **more: Json) -> Json:
        container = {"name": "main", "image": image, "ports": [{"name": "http", "containerPort": 80}], "resources": {"requests": {"cpu": "10m"}}}
        return {"containers": [container], "nodeSelector": {"story": self.stage.namespace}, "automountServiceAccountToken": False, **more}

    def remove(self, pod: Json) -> Steps:
        way = self.one_of("delete", "delete by force", "evict", "evict")
        if way == "evict":
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name_of(pod)}}
            self.stage.verdicts.append(self.stage.send("POST", self.stage.path(pod) + "/eviction", eviction, allow=(403, 429)))
        else:
            self.stage.delete(pod, gracePeriodSeconds=30 if way == "delete" else 0)
        yield f"{way} {self.title(pod)}"

    def remove_pod(self) -> Steps:
        if pod := self.running_pod():
            yield from self.remove(pod)

    def end_pod(self) -> Steps:
        if pod := self.running_pod():
            code = self.one_of(0, 0, 1, 42)
            self.nodes.report(pod, False, exit_code=code)
            yield f"end {self.title(pod)} with {code}"

    def flip_readiness(self) -> Steps:
        if pod := self.running_pod():
            self.nodes.report(pod, not has_condition(pod, "Ready"))
            yield f"flip the readiness of {self.title(pod)}"

    def set_budget(self) -> Steps:
        for budget in self.stage.all("PodDisruptionBudget"):
            self.stage.delete(budget)
        spec = {self.one_of("minAvailable", "maxUnavailable"): self.one_of(0, 1, 2, "34%", "100%"), "selector": self.one_of({"matchLabels": APP}, {}),
                "unhealthyPodEvictionPolicy": self.one_of(None, "AlwaysAllow")}
        self.stage.create("PodDisruptionBudget", {"name": "web"}, spec=spec)
        yield f"set the budget {spec}"
        yield from self.remove_pod()

    def drop_budget(self) -> Steps:
        for budget in self.stage.all("PodDisruptionBudget"):
            self.stage.delete(budget)
            yield "delete the budget"

    def change_node(self, node: Json) -> Steps:
        taints = [taint for taint in node["spec"].get("taints", []) if taint["key"] != "reserved"]
        if taints == node["spec"].get("taints", []):
            taints.append({"key": "reserved", "effect": self.one_of("NoSchedule", "NoExecute")})
        patch = self.one_of({"spec": {"taints": taints}}, {"spec": {"unschedulable": not node["spec"].get("unschedulable")}},
                            {"metadata": {"labels": {"disk": None if "disk" in node["metadata"]["labels"] else "slow"}}})
        self.stage.patch(node, patch)
        yield f"patch {self.title(node)}: {patch}"


class WorkloadUser(User):
    """Owns one workload, whose kind is the name of the subclass."""

    name = "web"

    def spec(self) -> Json:
        raise NotImplementedError

    @property
    def workload(self) -> Json:
        return self.stage.find(type(self).__name__, self.name)

    def template(self, **more: Json) -> Json:
        return {"metadata": {"labels": APP}, "spec": self.pod_spec("v0", **more)}

    def create(self, spec: Json) -> None:
        # The peer takes a daemon pod for current if its generation is the set's, so a new set must not count from 1 again.
        annotations = {"kubernetes.io/change-cause": "created", "deprecated.daemonset.template.generation": str(100 * self.stage.step)}
        self.stage.create(type(self).__name__, {"name": self.name, "annotations": annotations}, spec=spec)

    def begin(self) -> Steps:
        spec = self.spec()
        self.create(spec)
        yield f"create {({key: value for key, value in spec.items() if key not in ('template', 'selector')})}"

    def change(self, **spec: Json) -> Steps:
        self.stage.patch(self.workload, {"spec": spec})
        yield f"set {spec}"

    def next_spec(self) -> Json:
        """The spec with which a deleted workload returns."""
        return self.workload["spec"]

    def recreate(self) -> Steps:
        # A budget whose workload is gone keeps the numbers that it happened to have last.
        yield from self.drop_budget()
        spec, cascade = self.next_spec(), self.one_of("Orphan", *CASCADES)
        self.stage.delete(self.workload, propagationPolicy=cascade)
        yield f"delete the workload: {cascade}"
        self.create(spec)
        yield "create it again"

    def relabel_pod(self) -> Steps:
        if pod := self.running_pod():
            self.stage.patch(pod, {"metadata": {"labels": {"app": "debug"}}})
            yield f"relabel {self.title(pod)}"
            self.stage.patch(pod, {"metadata": {"labels": APP}}, allow=(404,))
            yield "restore its label"

    def disown(self) -> Steps:
        if item := self.pick([item for item in self.stage.all("Pod", "ReplicaSet", "ControllerRevision") if "ownerReferences" in item["metadata"]]):
            self.stage.patch(item, {"metadata": {"ownerReferences": None}})
            yield f"remove the owner of {self.title(item)}"

    def with_stalled_nodes(self, *verbs: Verb) -> Steps:
        """Shows what a controller does while pods are starting and terminating."""
        self.nodes.stalled = True
        for step in self.one_of(*verbs)():
            yield f"with stalled nodes, {step}"
        self.nodes.stalled = False
        yield "let the nodes work"
