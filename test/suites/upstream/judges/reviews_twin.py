"""Compares the AdmissionReviews and audit events of two API servers for one script of requests."""

import base64
import http.server
import json
import pathlib
import re
import ssl
import sys
import threading
import time
from collections.abc import Iterator

from server import Json, Server
from totals import print_totals

CORE, APPS = "/api/v1/namespaces/twin", "/apis/apps/v1/namespaces/twin"
TOYS = "/apis/toys.example/v1/namespaces/twin/toys"
MERGE, JSON_PATCH, APPLY = (f"application/{name}" for name in ("merge-patch+json", "json-patch+json", "apply-patch+yaml"))
# Values that each server chooses for itself. Their presence is compared.
OWN = {"uid", "auditID", "resourceVersion", "token", "authentication.kubernetes.io/issued-credential-id", "requestReceivedTimestamp", "stageTimestamp"}
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")


def named(api_version: str, kind: str, name: str, **fields: Json) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


POD = {"automountServiceAccountToken": False, "containers": [{"name": "main", "image": "web"}]}
TEMPLATE = {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": POD}}
TARGET = {"kind": "Node", "name": "worker"}
SCRIPT: list[tuple] = [
    ("POST", f"{CORE}/configmaps?fieldManager=me&fieldValidation=Strict", named("v1", "ConfigMap", "one", data={"a": "1"})),
    ("POST", f"{CORE}/configmaps", named("v1", "ConfigMap", "one")),
    ("POST", f"{CORE}/configmaps?dryRun=All", named("v1", "ConfigMap", "dry")),
    ("POST", f"{CORE}/configmaps", named("v1", "ConfigMap", "not valid")),
    ("POST", f"{CORE}/configmaps", named("v1", "ConfigMap", "denied")),
    ("POST", f"{CORE}/configmaps", named("v1", "ConfigMap", "patched", data={"a": "1"})),
    ("POST", f"{CORE}/configmaps", named("v1", "ConfigMap", "moved")),
    ("GET", f"{CORE}/configmaps/one"),
    ("GET", f"{CORE}/configmaps/quiet"),
    ("GET", f"{CORE}/configmaps/missing"),
    ("GET", f"{CORE}/configmaps?fieldSelector=metadata.name%3Done"),
    ("GET", f"{CORE}/configmaps?watch=1&timeoutSeconds=1&labelSelector=none"),
    ("PUT", f"{CORE}/configmaps/one", named("v1", "ConfigMap", "one", data={"a": "2"})),
    ("PATCH", f"{CORE}/configmaps/one", {"data": {"b": "1"}}, MERGE),
    ("PATCH", f"{CORE}/configmaps/one", [{"op": "remove", "path": "/data/b"}], JSON_PATCH),
    ("PATCH", f"{CORE}/configmaps/new?fieldManager=me&force=true", named("v1", "ConfigMap", "new"), APPLY),
    ("DELETE", f"{CORE}/configmaps/one", {"propagationPolicy": "Background"}),
    ("DELETE", f"{CORE}/configmaps?fieldSelector=metadata.name%3Dnew"),
    ("POST", f"{CORE}/secrets", named("v1", "Secret", "one", stringData={"a": "1"})),
    ("POST", f"{CORE}/serviceaccounts/default/token", {"spec": {"audiences": ["a"]}}),
    ("POST", f"{CORE}/events", named("v1", "Event", "one", involvedObject={"namespace": "twin"})),
    # Not an update: upstream would forget the field owners of the other group, and Coracle keeps them.
    ("DELETE", "/apis/events.k8s.io/v1/namespaces/twin/events/one"),
    ("POST", f"{APPS}/deployments", named("apps/v1", "Deployment", "web", spec=TEMPLATE)),
    ("PUT", f"{APPS}/deployments/web/scale", named("autoscaling/v1", "Scale", "web", spec={"replicas": 2})),
    ("PATCH", f"{APPS}/deployments/web/scale", {"spec": {"replicas": 3}}, MERGE),
    ("PATCH", f"{APPS}/deployments/web/status", {"status": {"replicas": 1}}, MERGE),
    *(("POST", f"{CORE}/pods", named("v1", "Pod", name, spec=POD)) for name in ("one", "two", "three", "four")),
    ("POST", f"{CORE}/pods/one/binding", named("v1", "Binding", "one", target=TARGET)),
    ("POST", f"{CORE}/bindings", named("v1", "Binding", "two", target=TARGET)),
    ("PATCH", f"{CORE}/pods/one/status", {"status": {"conditions": [{"type": "Odd"}]}}, MERGE),
    ("PATCH", f"{CORE}/pods/one/ephemeralcontainers", {"spec": {"ephemeralContainers": [{"name": "e", "image": "a"}]}}, MERGE),
    ("PATCH", f"{CORE}/pods/one/resize", {}, MERGE),
    ("POST", f"{CORE}/pods/three/exec?command=ls&stdout=true"),
    ("POST", f"{CORE}/pods/three/attach?stdout=true"),
    ("POST", f"{CORE}/pods/three/portforward?ports=80"),
    ("GET", f"{CORE}/pods/three/proxy/a"),
    ("POST", f"{CORE}/pods/three/eviction", named("policy/v1", "Eviction", "three")),
    ("DELETE", f"{CORE}/pods/two?gracePeriodSeconds=0"),
    ("DELETE", f"{CORE}/pods/one"),
    ("DELETE", f"{CORE}/pods/one", {"gracePeriodSeconds": 0}),
    ("DELETE", f"{CORE}/pods/four"),
    ("POST", TOYS, named("toys.example/v1", "Toy", "one", spec={"replicas": 1})),
    ("PATCH", f"{TOYS}/one/scale", {"spec": {"replicas": 2}}, MERGE),
    ("PATCH", f"{TOYS}/one/status", {"status": {"replicas": 2}}, MERGE),
    ("DELETE", f"{TOYS}/one"),
    ("GET", "/.well-known/openid-configuration"),
    ("GET", "/api/v1/nodes"),
    ("DELETE", "/api/v1/namespaces/twin"),
]
reviews: list[Json] = []


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        name = review["request"].get("name")
        reviews.append({"hook": self.requestline.split("?")[0], **review})
        response = {"uid": review["request"]["uid"], "allowed": name != "denied", "auditAnnotations": {"seen": "yes"}}
        changes = {"patched": ("/data/a", "2"), "moved": ("/metadata/namespace", "default")}
        if name in changes and self.path.startswith("/mutating"):
            patch = [{"op": "replace", "path": changes[name][0], "value": changes[name][1]}]
            response |= {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(patch).encode()).decode()}
        body = json.dumps({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def prepare(server: Server, url: str, authority: bytes) -> None:
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}, "scale": scale}}
    toys = {"group": "toys.example", "scope": "Namespaced", "names": {"plural": "toys", "kind": "Toy"}, "versions": [version]}
    rbac = "rbac.authorization.k8s.io"
    role = {"apiGroup": rbac, "kind": "ClusterRole", "name": "cluster-admin"}
    objects = [
        ("/api/v1/namespaces", {"metadata": {"name": "twin"}}),
        (f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}}),
        (f"/apis/{rbac}/v1/clusterrolebindings", {"metadata": {"name": "ann"}, "roleRef": role, "subjects": [{"kind": "User", "name": "ann"}]}),
        ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", {"metadata": {"name": "toys.toys.example"}, "spec": toys}),
    ]
    for kind in ("mutating", "validating"):
        hook = {
            "name": f"{kind}.hooks.example", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": f"{url}//{kind}/./a%2F%2fb/../c d/", "caBundle": base64.b64encode(authority).decode()},
            "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}],
            "matchConditions": [{"name": "own", "expression": "request.userInfo.username == 'ann'"}],
        }
        objects.append((f"/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations", {"metadata": {"name": kind}, "webhooks": [hook]}))
    for path, body in objects:
        answer = server.send("POST", path, body)
        assert answer.code == 201, answer
    server.headers["Impersonate-User"] = "ann"
    deadline = time.monotonic() + 10
    while len({review["hook"] for review in reviews}) < 2:
        answer = server.send("POST", f"{TOYS}?dryRun=All", named("toys.example/v1", "Toy", "probe"))
        assert time.monotonic() < deadline, f"the webhooks are not called: {answer}"
        time.sleep(0.2)


def observe(server: Server, audit_log: pathlib.Path) -> list[Json]:
    """For each request: its status, its reviews and its audit events. The last request is of a user without permissions."""
    seen = []
    for number, request in enumerate([*SCRIPT, ("GET", f"{CORE}/secrets")]):
        reviews.clear()
        server.headers |= {"Audit-ID": f"request-{number}", "Impersonate-User": "ann" if number < len(SCRIPT) else "bob"}
        seen.append({"request": " ".join(request[:2]), "code": server.send(*request).code, "reviews": list(reviews), "events": []})
    deadline = time.monotonic() + 10
    while len(seen[-1]["events"]) < 2 and time.monotonic() < deadline:
        events = [json.loads(line) for line in audit_log.read_text().splitlines()]
        for number, one in enumerate(seen):
            one["events"] = [event for event in events if event["auditID"] == f"request-{number}"]
    reviews.clear()
    return seen


def fields(value: Json, path: str = "") -> Iterator[tuple[str, Json]]:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            if key in OWN:
                yield f"{path}.{key}", bool(inner)
            # The administrators behind the impersonated user have different credentials.
            elif not (key == "user" and path.startswith(".events")) and "latency" not in key:
                yield from fields(inner, f"{path}.{key}")
    elif isinstance(value, list) and value:
        if path.endswith(".managedFields"):
            # Their order depends on the second in which each was written.
            value = sorted(value, key=lambda entry: (entry["manager"], entry.get("subresource", "")))
        for index, inner in enumerate(value):
            yield from fields(inner, f"{path}[{index}]")
    else:
        yield path, TIME.sub("TIME", value) if isinstance(value, str) else value


def main(folder: pathlib.Path, *kubeconfigs: str) -> int:
    hooks = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Hook)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "hook.crt", folder / "hook.key")
    hooks.socket = tls.wrap_socket(hooks.socket, server_side=True)
    threading.Thread(target=hooks.serve_forever, daemon=True).start()
    sides = []
    for name, server in zip(("ours", "theirs"), map(Server, kubeconfigs)):
        prepare(server, f"https://127.0.0.1:{hooks.server_port}", (folder / "hook.crt").read_bytes())
        sides.append(observe(server, folder / f"{name}.audit"))
    compared = differences = 0
    for one, other in zip(*sides):
        ours, theirs = dict(fields(one)), dict(fields(other))
        for path in sorted(ours.keys() | theirs.keys()):
            compared += 1
            if ours.get(path, "missing") != theirs.get(path, "missing"):
                differences += 1
                print(f"{one['request']} {path}: {ours.get(path, 'missing')!r}, upstream {theirs.get(path, 'missing')!r}")
    counts = ", ".join(f"{sum(len(one[part]) for one in sides[1])} {part}" for part in ("reviews", "events"))
    print(f"{len(sides[0])} requests, {counts}, {compared} fields")
    return print_totals(compared - differences, differences)


if __name__ == "__main__":
    sys.exit(main(pathlib.Path(sys.argv[1]), *sys.argv[2:]))
