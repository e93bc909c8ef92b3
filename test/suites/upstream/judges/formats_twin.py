"""Crosses verbs and subresources with Accept and Content-Type, for built-in and custom kinds, on Coracle and on kube-apiserver.

Both must answer with the same code, media type and kind, and change the same objects. A request that Coracle refuses must change
nothing, although upstream refuses some formats only after the write.

Usage: formats_twin.py OUR_KUBECONFIG THEIR_KUBECONFIG
"""

import http.client
import json
import sys
from collections.abc import Iterator
from typing import NamedTuple

import protobuf
import yaml
from server import Json, Server

JSON, YAML, PROTOBUF = "application/json", "application/yaml", protobuf.MEDIA_TYPE
MERGE_PATCH, JSON_PATCH = "application/merge-patch+json", "application/json-patch+json"
FORMS = [f";as={form};g=meta.k8s.io;v=v1" for form in ("Table", "PartialObjectMetadata", "PartialObjectMetadataList")]
ACCEPT = [
    "", "*/*", JSON, YAML, PROTOBUF, "application/cbor", "text/html", f"{PROTOBUF},{JSON}", f"{PROTOBUF}, */*", f"application/cbor,{JSON}",
    f"{JSON};q=0.5,{YAML}", f"{PROTOBUF};stream=watch", f"{JSON};as=Table;g=meta.k8s.io;v=v1beta1", f"{JSON};as=Other;g=meta.k8s.io;v=v1",
    *(media + form for media in (JSON, YAML, PROTOBUF) for form in FORMS),
    *(f"{PROTOBUF}{form},{JSON}{form},{JSON}" for form in FORMS),
]
BODY_TYPES = [JSON, "", f"{JSON}; charset=utf-8", "Application/JSON", YAML, PROTOBUF, "application/cbor", "text/plain", MERGE_PATCH]
PATCH_TYPES = [
    MERGE_PATCH, f"{MERGE_PATCH}; charset=utf-8", JSON_PATCH, "application/strategic-merge-patch+json", "application/apply-patch+yaml",
    "application/apply-patch+cbor", JSON, PROTOBUF, "",
]
HOME = "formats"
CONTAINER = {"name": "a", "image": "a:1", "resources": {"requests": {"cpu": "1"}}}
# Admission adds nothing to this pod, so that an update can send it again.
POD = {"containers": [CONTAINER], "serviceAccountName": "default", "automountServiceAccountToken": False, "priority": 0,
       "preemptionPolicy": "PreemptLowerPriority", "tolerations": [{"operator": "Exists"}]}
SELECTED = {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": POD}}


class Kind(NamedTuple):
    api_version: str
    kind: str
    fields: Json
    subresources: tuple[str, ...] = ()
    finalizers: tuple[str, ...] = ()

    def collection(self) -> str:
        return f"/{'apis' if '/' in self.api_version else 'api'}/{self.api_version}/namespaces/{HOME}/{self.kind.lower()}s"

    def named(self, name: str, **labels: str) -> Json:
        metadata = {"name": name, "namespace": HOME, "labels": {"case": name, **labels}, "finalizers": list(self.finalizers)}
        return {"apiVersion": self.api_version, "kind": self.kind, "metadata": metadata, **self.fields}


KINDS = [
    Kind("apps/v1", "Deployment", {"spec": SELECTED}, ("status", "scale")),
    Kind("v1", "Pod", {"spec": POD}, ("binding", "eviction", "resize", "ephemeralcontainers")),
    Kind("v1", "ServiceAccount", {}, ("token",), ("example.com/held",)),
    Kind("formats.example.com/v1", "Block", {"spec": {"replicas": 1}}, ("status", "scale")),
    # This version is not the stored one.
    Kind("formats.example.com/v2", "Block", {"spec": {"replicas": 1}}, (), ("example.com/held",)),
]
# The changes through subresources that take the whole object.
CHANGES = {
    "status": {"status": {"replicas": 3}},
    "resize": {"spec": POD | {"containers": [CONTAINER | {"resources": {"requests": {"cpu": "2"}}}]}},
    "ephemeralcontainers": {"spec": POD | {"ephemeralContainers": [{"name": "debug", "image": "a:1"}]}},
}
# The subresources with a body of their own kind.
BODIES = {
    "scale": {"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 3}},
    "binding": {"apiVersion": "v1", "kind": "Binding", "target": {"name": "node"}},
    "eviction": {"apiVersion": "policy/v1", "kind": "Eviction"},
    "token": {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"audiences": ["a"]}},
}
METHODS = {"get": "GET", "list": "GET", "watch": "GET", "create": "POST", "update": "PUT", "patch": "PATCH", "delete": "DELETE",
           "deletecollection": "DELETE"}


class Case(NamedTuple):
    kind: Kind
    subresource: str
    verb: str
    accept: str
    content_type: str
    query: str = ""


class Outcome(NamedTuple):
    code: int
    media_type: str
    kind: str
    has_changed: bool


def verbs_of(subresource: str) -> list[str]:
    if not subresource:
        return list(METHODS)
    return ["create"] if subresource in ("binding", "eviction", "token") else ["get", "update", "patch"]


def cases() -> Iterator[Case]:
    for kind in KINDS:
        for subresource in ("", *kind.subresources):
            for verb in verbs_of(subresource):
                usual, *others = PATCH_TYPES if verb == "patch" else [JSON] if METHODS[verb] == "GET" else BODY_TYPES
                yield from (Case(kind, subresource, verb, accept, usual) for accept in ACCEPT)
                yield from (Case(kind, subresource, verb, accept, other) for other in others for accept in (JSON, f"{PROTOBUF},{JSON}"))
                yield Case(kind, subresource, verb, JSON + FORMS[0], usual, "&includeObject=wrong")


def body_of(case: Case, name: str, version: str | None) -> bytes | None:
    if METHODS[case.verb] == "GET":
        return None

    tree = case.kind.named(name, changed="yes") | CHANGES.get(case.subresource, {})
    if case.subresource in BODIES:
        tree = {"metadata": {"name": name, "namespace": HOME}, **BODIES[case.subresource]}
    if case.verb == "update":
        tree["metadata"]["resourceVersion"] = version
    if METHODS[case.verb] == "DELETE":
        tree = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"}

    if case.content_type == JSON_PATCH:
        values = {"metadata/annotations": {"changed": "yes"}} | {field: tree[field] for field in ("spec", "status") if field in tree}
        tree = [{"op": "add", "path": f"/{path}", "value": value} for path, value in values.items()]
    if case.content_type == PROTOBUF:
        return protobuf.encode(tree)
    return (yaml.safe_dump(tree) if case.content_type.endswith("yaml") else json.dumps(tree)).encode()


def kind_in(media_type: str, text: bytes) -> str:
    """The kind of an answer or of the object in an event, with the columns of a table."""
    if media_type.startswith(PROTOBUF):
        names = dict(protobuf.parts(next(protobuf.parts(text[text.index(b"k8s\0") + 4 :]))[1]))
        return f"{names[1].decode()} {names[2].decode()}"
    tree = json.loads(text) if media_type.startswith(JSON) else yaml.load(text, yaml.CSafeLoader)
    tree = tree.get("object", tree)
    return " ".join([tree["apiVersion"], tree["kind"], *(column["name"] for column in tree.get("columnDefinitions", []))])


def exchange(server: Server, case: Case, path: str, body: bytes | None) -> tuple[int, str, str]:
    headers = {name: value for name, value in [("Accept", case.accept), ("Content-Type", case.content_type)] if value}
    server.connection.request(METHODS[case.verb], path, body, server.headers | headers)
    try:
        response = server.connection.getresponse()
    except http.client.RemoteDisconnected:
        server.connection.close()
        return 599, "", ""
    media_type = response.headers.get("Content-Type", "")

    if case.verb == "watch" and response.status == 200:
        text = response.read(int.from_bytes(response.read(4))) if media_type.startswith(PROTOBUF) else response.readline()
        server.connection.close()
    else:
        text = response.read()
    return response.status, media_type, kind_in(media_type, text) if text else ""


def play(server: Server, case: Case, name: str) -> Outcome:
    collection = case.kind.collection()
    own = f"{collection}/{name}"
    before = None
    if case.subresource or case.verb != "create":
        before = server.send("POST", collection, case.kind.named(name)).body["metadata"]["resourceVersion"]

    path = f"{own}/{case.subresource}".rstrip("/") + "?fieldManager=twin"
    if case.verb in ("list", "watch", "deletecollection"):
        path = f"{collection}?labelSelector=case%3D{name}" + ("&watch=1&timeoutSeconds=2" if case.verb == "watch" else "")
    elif before is None:
        path = f"{collection}?fieldManager=twin"
    force = "&force=true" if "apply-patch" in case.content_type else ""
    answer = exchange(server, case, path + force + case.query, body_of(case, name, before))

    after = server.send("GET", own).body["metadata"].get("resourceVersion")
    server.send("DELETE", own + "?gracePeriodSeconds=0")
    return Outcome(*answer, has_changed=before != after)


def is_extra(case: Case) -> bool:
    """Coracle serves these requests, where upstream refuses, falls back to JSON, or ends the watch without an event."""
    if case.subresource in ("resize", "ephemeralcontainers"):
        return "as=Table" in case.accept
    if case.subresource == "scale" and case.kind.kind == "Block":
        return (PROTOBUF in case.accept and "as=" not in case.accept) or "strategic" in case.content_type or "apply" in case.content_type
    return case.verb == "watch" and ("MetadataList" in case.accept or "q=" in case.accept)


def agree(case: Case, ours: Outcome, theirs: Outcome) -> bool:
    if ours.code >= 500 or (ours.code >= 400 and ours.has_changed):
        return False
    if is_extra(case):
        return ours.code == 200 or ours == theirs or bool(case.query)
    # Upstream fails with an internal error, or only after the write.
    if theirs.code >= 500 or (theirs.code >= 400 and theirs.has_changed):
        return ours.code >= 400 or (case.verb == "delete" and ours.has_changed)
    return ours == theirs


def prepare(server: Server) -> None:
    server.send("POST", "/api/v1/namespaces", {"metadata": {"name": HOME}})
    server.send("POST", f"/api/v1/namespaces/{HOME}/serviceaccounts", {"metadata": {"name": "default"}})

    version = {
        "served": True,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
        "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}},
    }
    versions = [{"name": name, "storage": name == "v1", **version} for name in ("v1", "v2")]
    spec = {"group": "formats.example.com", "scope": "Namespaced", "names": {"kind": "Block", "plural": "blocks"}, "versions": versions}
    # It is established long before the cases of the built-in kinds are through.
    definition = {"metadata": {"name": "blocks.formats.example.com"}, "spec": spec}
    server.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)


def main() -> None:
    servers = [Server(kubeconfig) for kubeconfig in sys.argv[1:]]
    for server in servers:
        prepare(server)

    all_cases = list(cases())
    differences = 0
    for index, case in enumerate(all_cases):
        ours, theirs = (play(server, case, f"case-{index}") for server in servers)
        if not agree(case, ours, theirs):
            differences += 1
            print(case.kind.api_version, case.kind.kind, *case[1:], f"ours {tuple(ours)}", f"theirs {tuple(theirs)}", sep="\t")
    print(f"formats: {len(all_cases)} requests, {differences} differences")
    sys.exit(bool(differences))


if __name__ == "__main__":
    main()
