"""Stories about the scheduler.

Schedulers break ties at random, so each pod ranks the nodes. At most one pod waits, because two would race for a free place.
"""

from server import Json
from stories.stage import name_of
from stories.user import APP, Steps, User, Verb

PRIORITY_CLASSES = {"low": {"value": -10}, "medium": {"value": 10}, "high": {"value": 100}, "patient": {"value": 200, "preemptionPolicy": "Never"}}
HOST = "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


class Scheduling(User):
    node_labels = [{"rack": "a"}, {"rack": "b", "disk": "slow"}, {}]

    def begin(self) -> Steps:
        for _ in range(4):
            yield from self.add_pod()

    def verbs(self) -> list[Verb]:
        return [*[self.add_pod] * 6, self.remove_pod, self.end_pod, self.relabel_pod, self.resize_pod, self.resize_pod, self.protect, self.free_waiting_pod,
                self.change_any_node]

    def waiting(self) -> list[Json]:
        return [pod for pod in self.stage.all("Pod") if "nodeName" not in pod["spec"]]

    def constraint(self) -> Json:
        term = {"topologyKey": self.one_of(HOST, "rack"), "labelSelector": {"matchLabels": {"app": self.one_of("web", "db")}}}
        spread = term | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "minDomains": self.one_of(None, 3), "nodeTaintsPolicy": self.one_of("Honor", "Ignore")}
        helper = {"name": "helper", "image": "v0", "restartPolicy": self.one_of("Always", None), "resources": {"requests": {"cpu": "1"}},
                  "ports": [{"containerPort": 81, "hostPort": 81}]}
        return self.one_of({}, {"affinity": {"podAffinity": {REQUIRED: [term]}}}, {"affinity": {"podAntiAffinity": {REQUIRED: [term]}}},
                           {"topologySpreadConstraints": [spread]}, {"initContainers": [helper]}, {"schedulingGates": [{"name": "example.com/wait"}]},
                           {"nodeSelector": {"story": self.stage.namespace, "disk": "slow"}}, {"tolerations": [{"operator": "Exists"}]})

    def add_pod(self) -> Steps:
        for pod in self.waiting():
            self.stage.delete(pod)

        wishes = self.constraint() | {"priorityClassName": self.one_of(None, *PRIORITY_CLASSES)}
        cpu, app, ranking = self.one_of("1", "2", "3", "3"), self.one_of("web", "db"), self.random.sample(range(3), 2)
        step = f"add a pod of {app} with {cpu} CPUs for the nodes {ranking}: {wishes}"
        spec = self.pod_spec("v0", **wishes)
        spec["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
        preferred = [{"weight": weight, "preference": {"matchExpressions": [{"key": HOST, "operator": "In", "values": [f"{self.stage.namespace}-node{node}"]}]}}
                     for weight, node in zip((100, 50), ranking)]
        spec.setdefault("affinity", {})["nodeAffinity"] = {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
        self.stage.create("Pod", {"name": f"pod{self.stage.step}", "labels": {"app": app}}, spec=spec)
        yield step

    def change_any_node(self) -> Steps:
        return self.change_node(self.pick(self.stage.all("Node")))

    def relabel_pod(self) -> Steps:
        if pod := self.pick(self.stage.all("Pod")):
            self.stage.patch(pod, {"metadata": {"labels": {"app": "db" if pod["metadata"]["labels"]["app"] == "web" else "web"}}})
            yield f"relabel {name_of(pod)}"

    def resize_pod(self) -> Steps:
        """Until the node has carried out a resize, the pod holds the larger of both sizes."""
        if pod := self.running_pod():
            cpu = self.one_of("500m", "500m", "3")
            self.stage.patch(pod, {"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}}, "/resize", "strategic-merge")
            yield f"resize {name_of(pod)} to {cpu}"
            yield from self.add_pod()
            if resized := self.stage.find("Pod", name_of(pod)):
                self.nodes.report(resized, True)
                yield "carry out the resize"

    def protect(self) -> Steps:
        if not self.stage.all("PodDisruptionBudget"):
            self.stage.create("PodDisruptionBudget", {"name": "web"}, spec={"minAvailable": self.one_of(1, 5), "selector": {"matchLabels": APP}})
            yield "give web a budget"

    def free_waiting_pod(self) -> Steps:
        for pod in self.waiting():
            tolerations = [*pod["spec"]["tolerations"], {"key": "reserved", "operator": "Exists"}]
            self.stage.patch(pod, {"spec": {"schedulingGates": None, "tolerations": tolerations}})
            yield f"remove the gates of {name_of(pod)}, and let it tolerate the taint"
