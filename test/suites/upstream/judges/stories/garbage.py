"""Stories about the garbage collector, on a graph of ConfigMaps.

A foreground deletion races with dependents that do not block it, or that have a second owner. Those are leaves here, so that
either order has the same result.
"""

from server import Json
from stories.stage import is_deleting, name_of
from stories.user import CASCADES, HOLD, Steps, User, Verb, reference_to


class Garbage(User):
    node_labels = []

    def items(self) -> list[Json]:
        return sorted((item for item in self.stage.all("ConfigMap") if name_of(item) != "kube-root-ca.crt"), key=name_of)

    def begin(self) -> Steps:
        for _ in range(3):
            yield from self.add_items()

    def verbs(self) -> list[Verb]:
        return [self.add_items, self.delete_item, self.delete_item, self.delete_item, self.drop_finalizer, self.change_owners]

    def add_items(self) -> Steps:
        branches = [item for item in self.items() if name_of(item).startswith("branch") and not is_deleting(item)]
        unheld = [item for item in branches if "finalizers" not in item["metadata"]]
        added = []
        for role, candidates, count in (("branch-a", branches, 1), ("branch-b", branches, 1), ("shared", branches, 2), ("loose", unheld, 1)):
            owners = self.random.sample(candidates, min(len(candidates), count))
            finalizers = [] if role == "shared" else self.one_of([], [], [HOLD])
            self.stage.create("ConfigMap", {"name": f"{role}{self.stage.step}", "finalizers": finalizers,
                                            "ownerReferences": [reference_to(owner, blockOwnerDeletion=role != "loose") for owner in owners]})
            added.append(f"{'held ' * len(finalizers)}{role}{self.stage.step} of {list(map(name_of, owners))}")
        yield f"add {', '.join(added)}"

    def delete_item(self) -> Steps:
        if item := self.pick(self.items()):
            cascade = self.one_of(*CASCADES)
            self.stage.delete(item, propagationPolicy=cascade)
            yield f"delete {name_of(item)}: {cascade}"

    def drop_finalizer(self) -> Steps:
        if item := self.pick([item for item in self.items() if is_deleting(item) and HOLD in item["metadata"]["finalizers"]]):
            self.stage.patch(item, {"metadata": {"$deleteFromPrimitiveList/finalizers": [HOLD]}}, style="strategic-merge")
            yield f"drop the finalizer of {name_of(item)}"

    def change_owners(self) -> Steps:
        if item := self.pick([item for item in self.items() if "ownerReferences" in item["metadata"]]):
            first, *others = item["metadata"]["ownerReferences"]
            change = self.one_of(None, {"blockOwnerDeletion": False} if is_deleting(item) else None, {"uid": f"gone-{self.stage.namespace}-{self.stage.step}"})
            self.stage.patch(item, {"metadata": {"ownerReferences": [first | change, *others] if change else others}})
            yield f"change the owner {first['name']} of {name_of(item)}: {change}"
