"""Pod specs for the kubelet twin: from the templates of the corpus, and from a seeded generator."""

import copy
import json
import random
from collections.abc import Iterator

from changes import walk
from corpus import read_corpus
from images import LAB
from server import Json

# Stands in for every ConfigMap and Secret, and for every path of the node.
SOURCE = "source"
DATA = {"one": "1", "two.conf": "a = b\n", "THREE": "$(one)", "empty": ""}
HOST_FOLDER = LAB / "host-folder"
# The name of a sidecar that answers probes and hooks. The twin does not compare it.
SERVER = "twin-server"
# Fields that only select a node, or that need objects or programs which the twin does not have.
OF_POD = """nodeName nodeSelector affinity topologySpreadConstraints schedulerName schedulingGates priority priorityClassName
    runtimeClassName serviceAccount serviceAccountName imagePullSecrets resourceClaims readinessGates hostUsers""".split()
OF_CONTAINER = "args ports livenessProbe readinessProbe startupProbe lifecycle volumeDevices".split()


def from_corpus(folder: str) -> Iterator[tuple[str, Json]]:
    """Each distinct template, with its object's name."""
    seen = set()
    for document, _ in read_corpus(folder):
        for _, value in walk(document.get("spec") if document["kind"] != "CustomResourceDefinition" else None):
            if isinstance(value, dict) and isinstance(value.get("containers"), list) and value["containers"]:
                spec = self_contained(copy.deepcopy(value))
                if (key := json.dumps(spec, sort_keys=True)) not in seen:
                    seen.add(key)
                    yield f"{document['kind']} {document['metadata']['name']}", spec


def containers_of(spec: Json) -> list[Json]:
    return [*(spec.get("initContainers") or []), *spec["containers"]]


def self_contained(spec: Json) -> Json:
    """The spec with stand-ins for everything that it refers to."""
    spec = {key: value for key, value in spec.items() if key not in OF_POD and value is not None}
    volumes = {volume["name"]: volume for volume in spec.get("volumes", [])}
    for container in containers_of(spec):
        for key in [*OF_CONTAINER, "image", "command"]:
            container.pop(key, None)
        container["resources"] = small(container.get("resources") or {})
        # A StatefulSet adds its claims to the template's volumes.
        for mount in container.get("volumeMounts") or []:
            volumes.setdefault(mount["name"], {"name": mount["name"]})
    spec["volumes"] = [local(volume) for volume in volumes.values()]
    for path, value in list(walk(spec)):
        if isinstance(value, dict) and path:
            refer_to_source(path[-1], value)
    return spec


def local(volume: Json) -> Json:
    if volume.get("hostPath"):
        is_file = volume["hostPath"].get("type") in ("File", "FileOrCreate", "Socket", "CharDevice")
        return {"name": volume["name"], "hostPath": {"path": str(HOST_FOLDER / "file" if is_file else HOST_FOLDER)}}
    kept = {key: volume[key] for key in ("configMap", "secret", "projected", "downwardAPI", "emptyDir") if volume.get(key)}
    return {"name": volume["name"], **(kept or {"emptyDir": {}})}


def refer_to_source(field: Json, value: Json) -> None:
    if field in ("configMap", "secret", "configMapRef", "secretRef", "configMapKeyRef", "secretKeyRef"):
        value["secretName" if "secretName" in value else "name"] = SOURCE
        for keyed in [value, *(value.get("items") or [])]:
            if "key" in keyed:
                keyed["key"] = "one"
    if field == "securityContext":
        if value.get("runAsNonRoot"):
            value.setdefault("runAsUser", 1000)
        value.pop("appArmorProfile", None)
        if (value.get("seccompProfile") or {}).get("type") == "Localhost":
            del value["seccompProfile"]


def small(resources: Json) -> Json:
    """Amounts that fit many pods on a node. Requests that equal their limits still do."""
    limits, requests = (resources.get(key) or {} for key in ("limits", "requests"))
    amounts = {"cpu": ("150m", "20m"), "memory": ("256Mi", "32Mi")}
    return {
        "limits": {name: high for name, (high, _) in amounts.items() if name in limits},
        "requests": {name: pair[requests[name] != limits.get(name)] for name, pair in amounts.items() if name in requests},
    }


class Generator:
    """Makes valid but unusual specs."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)

    def some(self, **choices: list[Json]) -> Json:
        """About a third of the fields, each with one of its values."""
        return {key: copy.deepcopy(self.chance.choice(values)) for key, values in choices.items() if self.chance.random() < 0.3}

    def spec(self) -> Json:
        volumes = [{"name": f"v{at}", **self.volume(at)} for at in range(self.chance.randrange(4))]
        names = [volume["name"] for volume in volumes]
        spec = self.some(
            hostname=["own-name"],
            subdomain=["sub"],
            hostAliases=[[{"ip": "10.1.2.3", "hostnames": ["a", "b.example"]}], [{"ip": "fd00::1", "hostnames": ["six"]}]],
            dnsPolicy=["Default", "ClusterFirst", "ClusterFirstWithHostNet"],
            dnsConfig=[{"options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}, {"searches": ["a.example."]}],
            enableServiceLinks=[False],
            automountServiceAccountToken=[False],
            shareProcessNamespace=[True],
            hostIPC=[True],
            hostNetwork=[False, True],
            securityContext=[self.pod_security()],
            initContainers=[[self.container("init", names)]],
        )
        mains = [self.container(f"main{at}", names) for at in range(self.chance.choice([1, 1, 2]))]
        return {**spec, "volumes": volumes, "containers": mains}

    def pod_security(self) -> Json:
        return self.some(
            runAsUser=[0, 1001, 65534],
            runAsGroup=[0, 2000],
            fsGroup=[0, 3000],
            fsGroupChangePolicy=["OnRootMismatch"],
            supplementalGroups=[[4, 5000]],
            seccompProfile=[{"type": "RuntimeDefault"}, {"type": "Unconfined"}],
        )

    def volume(self, number: int) -> Json:
        mode = self.some(defaultMode=[0o400, 0o440, 0o755, 0o777, 0])
        items = self.some(items=[[{"key": "one", "path": "deep/er/one", **self.some(mode=[0o600, 0o111])}]])
        cpu = {"containerName": "main0", "resource": "requests.cpu", "divisor": "1m"}
        facts = [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}, {"path": "a/cpu", "resourceFieldRef": cpu}]
        # Upstream caches one token for equal requests, and rewrites the other volume while the container lists it.
        token = {"path": "token", "expirationSeconds": 3600 + 60 * number}
        parts = [{"configMap": {"name": SOURCE, **items}}, {"downwardAPI": {"items": facts}}, {"serviceAccountToken": token}]
        return self.chance.choice([
            {"emptyDir": self.some(medium=["Memory"], sizeLimit=["16Mi"])},
            {"configMap": {"name": SOURCE, **mode, **items}},
            {"configMap": {"name": "absent", "optional": True, **items}},
            {"secret": {"secretName": SOURCE, **mode, **items}},
            {"downwardAPI": {"items": facts, **mode}},
            {"projected": {"sources": self.chance.sample(parts, self.chance.randint(1, 3)), **mode}},
            {"hostPath": {"path": str(HOST_FOLDER), **self.some(type=["Directory", "DirectoryOrCreate"])}},
        ])

    def container(self, name: str, volumes: list[str]) -> Json:
        places = self.chance.sample(["/data", "/data/inner", "/etc/app/", "/with space", "/tmp", "/a/b/c"], len(volumes))
        options = [{}, {}, {"readOnly": True}, {"subPath": "one"}, {"subPath": "new/folder"}, {"subPathExpr": "$(PLAIN)"}]
        mounts = [{"name": volume, "mountPath": place, **self.chance.choice(options)} for volume, place in zip(volumes, places)]
        amounts = [{"cpu": "30m"}, {"memory": "40Mi"}, {"cpu": "130m", "memory": "100M"}]
        security = self.some(
            runAsUser=[0, 1234],
            runAsGroup=[4321],
            readOnlyRootFilesystem=[True],
            allowPrivilegeEscalation=[False, True],
            capabilities=[{"drop": ["ALL"]}, {"add": ["NET_ADMIN"], "drop": ["ALL"]}, {"add": ["SYS_TIME"], "drop": ["CHOWN"]}],
        )
        more = self.some(
            workingDir=["/not/there", "/tmp"],
            envFrom=[[{"configMapRef": {"name": SOURCE}, "prefix": "P_"}], [{"secretRef": {"name": SOURCE}}]],
            resources=[{"requests": self.chance.choice(amounts)}, {"limits": self.chance.choice(amounts[1:])}],
            terminationMessagePath=["/var/message"],
            securityContext=[security, {"privileged": True}],
        )
        return {"name": name, "env": self.variables(), "volumeMounts": mounts, **more}

    def variables(self) -> list[Json]:
        fields = ["status.podIP", "status.hostIPs", "spec.nodeName", "metadata.uid", "metadata.labels['absent']"]
        amount = {"resource": self.chance.choice(["requests.memory", "requests.cpu", "limits.cpu"])}
        choices = [
            {"name": "CHAIN", "value": "$(PLAIN)-$$(PLAIN)-$(LATER)-$(one)-$(KUBERNETES_SERVICE_PORT)-$("},
            {"name": "PLAIN", "value": "again"},
            {"name": "LATER", "value": "ü = 'x'"},
            {"name": "FIELD", "valueFrom": {"fieldRef": {"fieldPath": self.chance.choice(fields)}}},
            {"name": "AMOUNT", "valueFrom": {"resourceFieldRef": amount}},
            {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": SOURCE, "key": self.chance.choice(["THREE", "absent"]), "optional": True}}},
        ]
        return [{"name": "PLAIN", "value": "plain"}, *self.chance.sample(choices, self.chance.randrange(4))]
