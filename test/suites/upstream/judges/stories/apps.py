"""Stories about the workloads that keep pods running."""

from server import Json
from stories.results import describe
from stories.stage import is_owned_by, name_of
from stories.user import APP, CASCADES, Steps, Verb, WorkloadUser


class ServingUser(WorkloadUser):
    def verbs(self) -> list[Verb]:
        return [self.roll, self.recreate, self.recreate, self.remove_pod, self.end_pod, self.flip_readiness, self.relabel_pod, self.disown]

    def base_spec(self, **more: Json) -> Json:
        return {"selector": {"matchLabels": APP}, "template": self.template(), "minReadySeconds": self.one_of(0, 540), **more}

    def roll(self, quality: str = "v") -> Steps:
        image = f"{quality}{self.stage.step}"
        patch = {"metadata": {"annotations": {"kubernetes.io/change-cause": image}},
                 "spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}}
        self.stage.patch(self.workload, patch, style="strategic-merge")
        yield f"roll to {image}"

    def roll_broken(self) -> Steps:
        return self.roll("broken")

    def roll_crashing(self) -> Steps:
        """An update whose pod turns Ready and crashes. Only minReadySeconds saves the old pods."""
        yield from self.roll("crashing")
        if not (pod := self.pick([pod for pod in self.stage.all("Pod") if pod["spec"]["containers"][0]["image"].startswith("crashing")])):
            return

        if self.workload["spec"].get("minReadySeconds"):
            self.nodes.report(pod, True, just_now=True)
            self.nodes.report(pod, False, just_now=True)
            yield f"let {self.title(pod)} be ready for an instant"
        self.nodes.report(pod, True, just_now=True)
        yield f"let {self.title(pod)} turn ready"
        self.nodes.report(pod, False, just_now=True)
        yield "let it crash"

    def undo(self) -> Steps:
        """Restores a revision of the history, as `kubectl rollout undo --to-revision` does."""
        if revision := self.pick([item for item in self.stage.all("ReplicaSet", "ControllerRevision") if is_owned_by(item, self.workload)]):
            patch = revision.get("data") or {"spec": {"template": {"$patch": "replace", "metadata": {"labels": APP}, "spec": revision["spec"]["template"]["spec"]}}}
            self.stage.patch(self.workload, patch, style="strategic-merge")
            yield f"undo to {self.title(revision)}"

    def scale(self) -> Steps:
        replicas = self.random.randrange(6)
        self.stage.patch(self.workload, {"spec": {"replicas": replicas}}, "/scale")
        yield f"scale to {replicas}"

    def stall(self) -> Steps:
        return self.with_stalled_nodes(self.roll, self.scale, self.remove_pod)

    def expose(self) -> Steps:
        if not self.stage.all("Service"):
            spec = {"selector": APP, "ports": [{"port": 80, "targetPort": self.one_of("http", 8080, "absent")}],
                    "clusterIP": self.one_of("", "None"), "publishNotReadyAddresses": self.one_of(False, True)}
            self.stage.create("Service", {"name": "web", "labels": APP}, spec=spec)
            yield f"expose {spec}"


class ReplicaSet(ServingUser):
    def spec(self) -> Json:
        return self.base_spec(replicas=3)

    def verbs(self) -> list[Verb]:
        return [*super().verbs(), self.scale, self.scale, self.stall, self.expose, self.set_budget, self.add_stray_pod, self.set_deletion_cost]

    def add_stray_pod(self) -> Steps:
        self.stage.create("Pod", {"name": f"stray-{self.stage.step}"}, spec=self.pod_spec("stray"))
        yield "add a pod"
        self.stage.patch(self.stage.find("Pod", f"stray-{self.stage.step - 1}"), {"metadata": {"labels": APP}})
        yield "give it the workload's label"

    def set_deletion_cost(self) -> Steps:
        if pod := self.running_pod():
            cost = self.one_of("-5", "5")
            self.stage.patch(pod, {"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": cost}}})
            yield f"give {self.title(pod)} the cost {cost}"


class ReplicationController(ReplicaSet):
    def spec(self) -> Json:
        return self.base_spec(replicas=3, selector=APP)


class Deployment(ServingUser):
    def spec(self) -> Json:
        surge, unavailable = self.one_of(("25%", "25%"), (0, 1), (1, 0), (2, "50%"), (0, "10%"))
        rolling = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
        return self.base_spec(replicas=self.one_of(1, 3, 4), revisionHistoryLimit=self.one_of(0, 1, 10), strategy=self.one_of(rolling, rolling, {"type": "Recreate"}))

    def verbs(self) -> list[Verb]:
        return [*super().verbs(), self.roll, self.roll_broken, self.undo, self.undo, self.scale, self.scale, self.pause, self.stall, self.expose,
                self.set_budget, self.delete_replica_set]

    def end(self) -> Steps:
        return self.roll_crashing()

    def pause(self) -> Steps:
        yield from self.change(paused=True)
        for verb in self.random.sample([self.roll, self.scale, self.undo, self.recreate], 2):
            yield from verb()
        yield from self.change(paused=False)

    def delete_replica_set(self) -> Steps:
        yield from self.drop_budget()
        if replica_set := self.pick(self.stage.all("ReplicaSet")):
            cascade = self.one_of(*CASCADES[1:])
            self.stage.delete(replica_set, propagationPolicy=cascade)
            yield f"delete {self.title(replica_set)}: {cascade}"


class StatefulSet(ServingUser):
    def spec(self) -> Json:
        return self.base_spec(replicas=self.one_of(2, 3), serviceName="web", podManagementPolicy=self.one_of("OrderedReady", "Parallel"),
                              revisionHistoryLimit=self.one_of(0, 1, 10), updateStrategy=self.strategy(), volumeClaimTemplates=self.one_of([], self.claims(), self.claims()),
                              persistentVolumeClaimRetentionPolicy=self.retention(), template=self.template(volumes=[{"name": "scratch", "emptyDir": {}}]))

    def claims(self) -> Json:
        spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "hollow", "resources": {"requests": {"storage": f"{self.stage.step}Gi"}}}
        return [{"metadata": {"name": "data", "labels": {"tier": "disk"}, "annotations": {"backup": "daily"}}, "spec": spec}]

    def strategy(self) -> Json:
        rolling = {"type": "RollingUpdate", "rollingUpdate": {"partition": self.one_of(0, 0, 1, 2), "maxUnavailable": self.one_of(1, 1, 2, "50%")}}
        return self.one_of(rolling, rolling, rolling, {"type": "OnDelete", "rollingUpdate": None})

    def retention(self) -> Json:
        return {when: self.one_of("Retain", "Delete") for when in ("whenDeleted", "whenScaled")}

    def end(self) -> Steps:
        return self.roll_crashing()

    def next_spec(self) -> Json:
        spec = self.workload["spec"]
        return spec | {"volumeClaimTemplates": self.claims()} if "volumeClaimTemplates" in spec else spec

    def verbs(self) -> list[Verb]:
        return [*super().verbs(), self.roll, self.roll_broken, self.undo, self.scale, self.scale, self.stall, self.expose, self.set_budget,
                lambda: self.change(updateStrategy=self.strategy()), lambda: self.change(ordinals={"start": self.random.randrange(3)}),
                lambda: self.change(persistentVolumeClaimRetentionPolicy=self.retention())]


class DaemonSet(ServingUser):
    node_labels = [{}, {}, {}]

    def spec(self) -> Json:
        surge, unavailable = self.one_of((0, 1), (0, "50%"), (1, 0), ("50%", 0))
        rolling = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
        terms = [{"matchExpressions": [{"key": "disk", "operator": "DoesNotExist"}]}]
        tolerations = self.one_of([], [{"key": "reserved", "operator": "Exists", "effect": "NoExecute"}],
                                  [{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}])
        template = self.template(tolerations=tolerations, affinity={"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}})
        return self.base_spec(template=template, revisionHistoryLimit=self.one_of(0, 1, 10), updateStrategy=self.one_of(rolling, rolling, rolling, {"type": "OnDelete"}))

    def begin(self) -> Steps:
        """The peer rolls over the nodes in a random order. So a rollout stops halfway only while they are alike, and nameless."""
        yield from super().begin()
        names = [name_of(node).rpartition("-")[2] for node in self.stage.all("Node")]
        self.stage.aliases.update(dict.fromkeys(names, "node"))
        if self.one_of(True, False):
            yield from self.roll_broken()
            yield from self.one_of(self.roll_broken, self.flip_old_pod)()
            yield from self.roll()
        else:
            yield from self.with_stalled_nodes(self.roll)
        if len({describe(pod, self.stage) for pod in self.stage.all("Pod")}) > 1:
            for pod in self.stage.all("Pod"):
                self.stage.delete(pod)
            yield "delete all pods"
        for name in names:
            del self.stage.aliases[name]

    def flip_old_pod(self) -> Steps:
        """Breaks a pod on a node that the rollout has not reached."""
        pods = self.stage.all("Pod")
        reached = {pod["spec"]["nodeName"] for pod in pods if pod["spec"]["containers"][0]["image"] != "v0"}
        if pod := self.pick([pod for pod in pods if pod["spec"]["nodeName"] not in reached]):
            self.nodes.report(pod, False)
            yield "make an old pod unready"

    def undo(self) -> Steps:
        if not any("broken" in self.title(revision) for revision in self.stage.all("ControllerRevision")):
            yield from super().undo()

    def verbs(self) -> list[Verb]:
        return [*super().verbs(), self.undo, self.undo, self.add_node, *[lambda: self.change_node(self.pick(self.stage.all("Node")))] * 4]

    def add_node(self) -> Steps:
        self.nodes.add()
        yield "add a node"
