"""Requests that set as few fields as they can, so that the answers show how each server writes the others."""

import pathlib
import time
from collections.abc import Iterator

import yaml

import protobuf
from server import Json

JSON, MERGE = "application/json", "application/merge-patch+json"
METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
WATCH = "watch=1&timeoutSeconds=1&resourceVersion=0"
REVIEWS = "/apis/authorization.k8s.io/v1"


def of_object(name: str, case: Json) -> Iterator[tuple]:
    """Creates the object, and reads it in every way."""
    path = f"{case['at']}/{name}"
    yield "POST", case["at"], {"metadata": {"name": name}, **case.get("object", {})}
    if "status" in case:
        yield "PATCH", f"{path}/status", {"status": case["status"]}, MERGE
    yield "PATCH", path, {"metadata": {"annotations": {"a": "b"}}}, MERGE
    for collection in [case["at"], *case.get("views", [])]:
        yield from (("GET", f"{collection}/{name}", None, JSON, accept) for accept in (JSON, protobuf.MEDIA_TYPE, METADATA))
        yield "GET", f"{collection}?fieldSelector=metadata.name%3D{name}"
    if case.get("watched"):
        yield "GET", f"{case['at']}?fieldSelector=metadata.name%3D{name}&{WATCH}"
    for subresource, body in case.get("subresources", {}).items():
        yield "GET" if body is None else "POST", f"{path}/{subresource}", body


def requests(name: str) -> Iterator[tuple[str, tuple]]:
    """Kinds with requests. The namespace, the user and all objects get this name."""
    cases = yaml.safe_load(pathlib.Path(__file__).with_suffix(".yaml").read_text().replace("NAME", name))
    for case in cases["objects"]:
        yield from ((case["kind"], request) for request in of_object(name, case))
    time.sleep(1)  # Until upstream's authorizer knows the role.
    for question in cases["questions"]:
        attributes = {"nonResourceAttributes" if "path" in question else "resourceAttributes": {"verb": "get", **question}}
        yield "SubjectAccessReview", ("POST", f"{REVIEWS}/subjectaccessreviews", {"spec": {"user": name, **attributes}})
    yield from (("other", tuple(request)) for request in cases["others"])
    # A Secret "a" whose stringData, and a ConfigMap "a" whose data, are not UTF-8.
    for plural, tag in (("secrets", b"\x22"), ("configmaps", b"\x12")):
        body = b"k8s\0\x12\x0e\x0a\x03\x0a\x01a" + tag + b"\x07\x0a\x01a\x12\x02\xe2\x82"
        yield "other", ("POST", f"/api/v1/namespaces/{name}/{plural}?dryRun=All", body, protobuf.MEDIA_TYPE)
    for case in reversed(cases["objects"]):
        yield case["kind"], ("DELETE", f"{case['at']}/{name}?propagationPolicy=Background")
