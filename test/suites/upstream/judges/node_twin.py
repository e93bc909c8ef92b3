"""Compares what two API servers let a node read, for each kind of reference in a pod and in a PersistentVolume.

Usage: node_twin.py OURS THEIRS, which are kubeconfigs.
"""

import sys
import time

from server import Json, Server

HOME, OTHER, NODE = "node-twin", "node-twin-other", "twin"
# Coracle's kubelet reads a local volume before it deletes the directory, also when no pod uses it.
DELIBERATE = {(NODE, "get", "persistentvolumes", "", "held")}
SOURCES = {
    "cephfs": {"monitors": ["192.0.2.1"]},
    "cinder": {"volumeID": "a"},
    "flexVolume": {"driver": "a/b"},
    "iscsi": {"targetPortal": "192.0.2.1", "iqn": "iqn.2001-04.com.example:a", "lun": 0},
    "rbd": {"monitors": ["192.0.2.1"], "image": "a"},
    "scaleIO": {"gateway": "a", "system": "a", "volumeName": "a"},
    "storageos": {"volumeName": "a"},
}
CSI_SECRETS = ["controllerPublish", "controllerExpand", "nodeStage", "nodePublish", "nodeExpand"]
# Each name is asked for as each of these. The flag says whether the resource has namespaces.
RESOURCES = [("", "secrets", True), ("", "configmaps", True), ("", "serviceaccounts", True), ("", "persistentvolumeclaims", True),
             ("resource.k8s.io", "resourceclaims", True), ("", "persistentvolumes", False), ("storage.k8s.io", "volumeattachments", False)]
names = {"unrelated", "user-scratch"}


def named(name: str) -> str:
    names.add(name.lower())
    return name.lower()


def reference(name: str, **more: str) -> Json:
    return {"name": named(name), **more}


def container(name: str) -> Json:
    kinds = ["secret", "configMap"]
    return {"name": name, "image": "none",
            "env": [{"name": kind, "valueFrom": {kind + "KeyRef": reference(f"{name}-key-{kind}", key="a")}} for kind in kinds],
            "envFrom": [{kind + "Ref": reference(f"{name}-all-{kind}")} for kind in kinds]}


def volume_sources() -> dict[str, Json]:
    sources = {
        "csi": {"csi": {"driver": "a.example", "volumeHandle": "a", **{key + "SecretRef": reference(key, namespace=OTHER) for key in CSI_SECRETS}}},
        "azure-near": {"azureFile": {"shareName": "a", "secretName": named("azure-near")}},
        "azure-far": {"azureFile": {"shareName": "a", "secretName": named("azure-far"), "secretNamespace": OTHER}},
    }
    for kind, fields in SOURCES.items():
        sources[f"{kind}-far"] = {kind: {**fields, "secretRef": reference(f"{kind}-far", namespace=OTHER)}}
        if kind not in ("cinder", "storageos"):  # These need a namespace.
            sources[f"{kind}-near"] = {kind: {**fields, "secretRef": reference(f"{kind}-near")}}
    return sources


def pod() -> Json:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    sources = [
        {"secret": {"secretName": named("volume-secret")}},
        {"configMap": reference("volume-map")},
        {"projected": {"sources": [{"secret": reference("projected-secret")}, {"configMap": reference("projected-map")}]}},
        {"azureFile": {"shareName": "a", "secretName": named("inline-azure")}},
        {"csi": {"driver": "a.example", "nodePublishSecretRef": reference("inline-csi")}},
        *({kind: {**fields, "secretRef": reference(f"inline-{kind}")}} for kind, fields in SOURCES.items()),
        *({"persistentVolumeClaim": {"claimName": named(name)}} for name in volume_sources()),
    ]
    volumes = [{"name": f"v{number}", **source} for number, source in enumerate(sources)]
    return {"metadata": {"name": "user"}, "spec": {
        "nodeName": NODE, "serviceAccountName": named("account"), "imagePullSecrets": [reference("pull")],
        "initContainers": [container("init")], "containers": [container("main")],
        "volumes": [*volumes, {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}],
        "resourceClaims": [{"name": "a", "resourceClaimName": named("device")}, {"name": "b", "resourceClaimTemplateName": named("template")}]}}


def writes() -> list[tuple[str, str, Json]]:
    home = f"/api/v1/namespaces/{HOME}"
    found = [("POST", "/api/v1/namespaces", {"metadata": {"name": HOME}}), ("POST", f"{home}/serviceaccounts", {"metadata": {"name": "account"}})]
    unused = {"rbd": {**SOURCES["rbd"], "secretRef": reference("unused")}}
    for name, source in {"unused": unused, "held": unused, **volume_sources()}.items():
        annotations = {"local.path.provisioner/selected-node": NODE} if name == "held" else {}
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "claimRef": reference(name, namespace=HOME), **source}
        found.append(("POST", "/api/v1/persistentvolumes", {"metadata": {"name": named(name), "annotations": annotations}, "spec": spec}))

    attachment = {"metadata": reference("attached"), "spec": {"attacher": "a.example", "nodeName": NODE, "source": {"persistentVolumeName": "csi"}}}
    return found + [
        ("POST", "/apis/storage.k8s.io/v1/volumeattachments", attachment),
        ("POST", f"{home}/pods", pod()),
        ("PATCH", f"{home}/pods/user/ephemeralcontainers", {"spec": {"ephemeralContainers": [container("debug")]}}),
        ("PATCH", f"{home}/pods/user/status", {"status": {"resourceClaimStatuses": [{"name": "b", "resourceClaimName": named("generated")}]}}),
    ]


def may(server: Server, node: str, group: str, verb: str, resource: str, namespace: str, name: str) -> bool:
    attributes = {"verb": verb, "group": group, "resource": resource, "namespace": namespace, "name": name}
    review = {"spec": {"user": f"system:node:{node}", "groups": ["system:nodes"], "resourceAttributes": attributes}}
    return server.send("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", review).body["status"]["allowed"]


def allowed_by(server: Server) -> set[tuple[str, ...]]:
    for method, path, body in writes():
        answer = server.send(method, path, body, "application/merge-patch+json" if method == "PATCH" else "application/json")
        assert answer.code < 300, (path, answer.body)
    deadline = time.monotonic() + 60
    while not may(server, NODE, "resource.k8s.io", "get", "resourceclaims", HOME, "generated"):
        assert time.monotonic() < deadline, "the authorizer has not seen the last write"
        time.sleep(0.1)

    return {(node, verb, resource, namespace, name)
            for node, verb in [(NODE, "get"), (NODE, "update"), ("another", "get")]
            for group, resource, has_namespaces in RESOURCES
            for namespace in ([HOME, OTHER] if has_namespaces else [""])
            for name in names
            if may(server, node, group, verb, resource, namespace, name)}


def main() -> None:
    ours, theirs = (allowed_by(Server(kubeconfig)) for kubeconfig in sys.argv[1:])
    different = ours ^ (theirs | DELIBERATE)
    for request in sorted(different):
        print("only Coracle", "allows" if request in ours else "refuses", *request)
    print(f"node authorizer: {len(names)} names, {len(theirs)} allowed requests, {len(different)} differences")
    sys.exit(bool(different))


if __name__ == "__main__":
    main()
