"""Sends the same requests to Coracle and to upstream's kube-apiserver, and tallies where the answers differ.

The requests are objects of the corpus with one field changed: dry-run creates, dry-run updates of stored objects, and
sequences of server-side apply. Each object is also read and written as protobuf, and `sparse` adds the requests that no
corpus has. A null differs from a missing field. The same seed gives the same requests. The exit status is 1 if a verdict or an object
differs. Both servers must be empty, without controllers or nodes, and with the same Service range. Objects that would
make a server call somebody (webhooks, APIServices) are never stored.
"""

import argparse
import collections
import copy
import json
import random
import re
import sys
import time
import urllib.parse
from typing import TextIO

import protobuf
import sparse
from answers import INTENDED, INTENDED_DIFFERENCES, LAX, OBJECT, OUTCOMES, OWNERS, SAME, STRICT, VERSION, VERSION_CHANGES, WARNINGS
from answers import explanation, judge, place_of
from changes import REMOVE, Change, Schemas, changed, changes_of, field_of
from corpus import DEFINITION_BYTES_MAX, Corpus, read_corpus
from server import Answer, Json, Server
from totals import print_totals

NAMESPACE = "differential"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
OBJECT_BYTES_MAX = 30_000
DEFINITIONS_MAX = 30
# These change how a server behaves, or cannot be removed without controllers.
NEVER_STORED = re.compile("Webhook|AdmissionPolicy|APIService|CustomResourceDefinition|Namespace|ResourceQuota|LimitRange|FlowSchema")


class Run:
    def __init__(self, servers: list[Server], seed: int, details: TextIO | None) -> None:
        self.servers, self.seed, self.details = servers, seed, details
        self.tally = collections.defaultdict(collections.Counter)
        self.examples = collections.defaultdict(list)
        self.tried = set()
        self.schemas = {}
        # What differs for an unchanged object counts once, not again for each of its changes.
        self.known = set()

    def both(self, *request: Json) -> list[Answer]:
        return [server.send(*request) for server in self.servers]

    def compare(self, phase: str, sent: Json, step: str, answers: list[Answer]) -> str:
        outcome, found = judge(*answers, self.known)
        if phase == "unchanged":
            self.known = set(map(place_of, found))
        if name := explanation(VERSION_CHANGES, sent["kind"], found):
            outcome, found = VERSION, [name, *found]
        elif outcome in (LAX, STRICT, OBJECT) and (name := explanation(INTENDED_DIFFERENCES, sent["kind"], found)):
            outcome, found = INTENDED, [name, *found]
        self.tally[outcome][phase] += 1
        if outcome != SAME:
            summary = re.sub(r"a{20,}", "a…", " | ".join(found[:1] if outcome in (VERSION, INTENDED) else found))
            shape = re.sub(r'"[^"]*"|\d+|\S+\.(?=\w)', "", summary)[:120]
            self.examples[outcome, shape].append(f"{phase} {sent['kind']}, {step}: {summary[:400]}")
            if self.details:
                print(json.dumps({"outcome": outcome, "phase": phase, "step": step, "found": found, "sent": sent}), file=self.details)
        return outcome

    def install_definitions(self, corpus: Corpus) -> list[str]:
        """Installs the largest definition of some kinds that have objects. Returns their names."""
        used = {(document["apiVersion"].rpartition("/")[0], document["kind"]) for document, _ in corpus}
        chosen = {}
        for document, size in sorted(corpus, key=lambda entry: entry[1]):
            if (document["apiVersion"], document["kind"]) == ("apiextensions.k8s.io/v1", "CustomResourceDefinition"):
                spec = document.get("spec", {})
                if size < DEFINITION_BYTES_MAX and (spec.get("group"), spec.get("names", {}).get("kind")) in used:
                    chosen[document["metadata"]["name"]] = changed(document, Change("", ("spec", "conversion"), REMOVE))
        names = random.Random(self.seed).sample(sorted(chosen), min(DEFINITIONS_MAX, len(chosen)))
        created = [name for name in names if any(answer.code == 201 for answer in self.both("POST", DEFINITIONS, chosen[name]))]
        time.sleep(10)  # Until they are served.
        return created

    def collections_of(self, corpus: Corpus) -> dict[tuple[str, str], list[Json]]:
        """The objects of the corpus by the path of their collection, for kinds that both servers have."""
        served, found = {}, collections.defaultdict(list)
        for document, size in corpus:
            version, kind = document["apiVersion"], document["kind"]
            prefix = "/api/v1" if version == "v1" else "/apis/" + urllib.parse.quote(version)
            if version not in served:
                served[version] = [{row["kind"]: row for row in answer.body.get("resources", []) if "/" not in row["name"]} for answer in self.both("GET", prefix)]
            if size < OBJECT_BYTES_MAX and all(kind in kinds for kinds in served[version]):
                row = served[version][0][kind]
                found[prefix, f"{prefix}{'/namespaces/' + NAMESPACE if row['namespaced'] else ''}/{row['name']}"].append(prepared(document))
        return found

    def untried(self, phase: str, document: Json, changes: list[Change], count: int, chance: random.Random) -> list[tuple[str, Change]]:
        """Some changes that no earlier object of the kind had in this phase."""
        fresh = {(phase, document["kind"], change.name, field_of(change.path)): change for change in changes}
        keys = [key for key in fresh if key not in self.tried]
        keys = chance.sample(keys, min(count, len(keys)))
        self.tried.update(keys)
        return [(f"{key[3]} {key[2]}", fresh[key]) for key in keys]

    def test_kind(self, prefix: str, collection: str, documents: list[Json], scale: int) -> None:
        group = documents[0]["apiVersion"].rpartition("/")[0]
        is_built_in = "." not in group or re.fullmatch(r"(rbac\.)?\w+\.k8s\.io", group)
        if prefix not in self.schemas:
            self.schemas[prefix] = self.servers[1].send("GET", "/openapi/v3" + prefix).body if is_built_in else {}
        for number in range(scale * (3 + round(len(documents) ** 0.5 / 2) if is_built_in else 1)):
            chance = random.Random(f"{self.seed} {collection} {number}")
            document = chance.choice(documents)
            answers = self.both("POST", collection + "?dryRun=All", document)
            self.known = set()
            self.compare("unchanged", document, "as it is", answers)
            if any(answer.code >= 300 for answer in answers):
                continue
            if is_built_in:
                self.test_protobuf(collection, document)
            changes = [*changes_of(document), *Schemas(self.schemas[prefix], chance).additions(document)]
            for step, change in self.untried("create", document, changes, 12, chance):
                sent = changed(document, change)
                self.compare("create", sent, step, self.both("POST", collection + "?dryRun=All", sent))
            if not NEVER_STORED.search(document["kind"]):
                changes = [change for change in changes if change.path not in (("metadata",), ("metadata", "name"))]
                self.test_stored(collection, document, changes, chance)

    def test_protobuf(self, collection: str, document: Json) -> None:
        """Reads the object as protobuf, and sends upstream's bytes to both servers."""
        path = collection + "?dryRun=All"
        answers = self.both("POST", path, document, "application/json", protobuf.MEDIA_TYPE)
        self.compare("protobuf", document, "read", answers)
        self.compare("protobuf", document, "written", self.both("POST", path, answers[1].body, protobuf.MEDIA_TYPE))

    def test_sparse(self) -> None:
        for kind, request in sparse.requests(f"sparse-{self.seed}"):
            self.compare("sparse", {"kind": kind, "request": repr(request)}, " ".join(request[:2]), self.both(*request))

    def test_stored(self, collection: str, document: Json, changes: list[Change], chance: random.Random) -> None:
        path = f"{collection}/{document['metadata']['name']}"

        def apply(manager: str, sent: Json) -> list[Answer]:
            return self.both("PATCH", f"{path}?fieldManager={manager}", sent, "application/apply-patch+yaml")

        stored = apply("first", document)
        try:
            if self.compare("apply", document, "first applies", stored) not in (SAME, WARNINGS) or stored[0].code >= 300:
                return
            for step, change in self.untried("update", document, changes, 6, chance):
                answers = [server.send("PUT", path + "?dryRun=All", changed(own.body, change)) for server, own in zip(self.servers, stored)]
                self.compare("update", changed(document, change), step, answers)
            gentle = [change for change in changes if change.name in ("other", "removed", "emptied", "null", "duplicated")]
            for step, change in self.untried("apply", document, gentle, 1, chance):
                other = changed(document, change)
                bare = {"apiVersion": document["apiVersion"], "kind": document["kind"], "metadata": {"name": document["metadata"]["name"]}}
                for manager, sent in [("second", other), ("second&force=true", other), ("first", bare), ("first", document), ("second", bare)]:
                    if self.compare("apply", sent, f"{manager} applies after {step}", apply(manager, sent)) in (LAX, STRICT, OBJECT, OWNERS, INTENDED):
                        return  # The servers may hold different objects now.
        finally:
            self.both("DELETE", path + "?gracePeriodSeconds=0&propagationPolicy=Background")
            self.both("PATCH", path, {"metadata": {"finalizers": None}}, "application/merge-patch+json")

    def report(self, shown: int) -> None:
        for outcome in OUTCOMES[1:]:
            groups = sorted((lines for (of, _), lines in self.examples.items() if of == outcome), key=len, reverse=True)
            print(f"\n{outcome}: {len(groups)} groups")
            for lines in groups[:shown]:
                print(f"{len(lines):5}  {lines[0]}")
        phases = ["unchanged", "create", "update", "apply", "protobuf", "sparse"]
        print(f"\n{f'Tally, seed {self.seed}':42}", *(f"{phase:>9}" for phase in [*phases, "all"]))
        rows = [(outcome, self.tally[outcome]) for outcome in OUTCOMES]
        for name, counts in [*rows, ("requests", sum(self.tally.values(), collections.Counter()))]:
            print(f"{name:42}", *(f"{counts[phase]:9}" for phase in phases), f"{counts.total():9}")


def prepared(document: Json) -> Json:
    """The object without what ties it to other objects, or to the defaults of a distribution."""
    document = copy.deepcopy(document)
    document.pop("status", None)
    old = document["metadata"]
    name = old["name"] if document["kind"] in ("APIService", "CustomResourceDefinition") else "sample"
    document["metadata"] = {"name": name, **{key: old[key] for key in ("labels", "annotations") if key in old}}
    if document["kind"] == "Pod":
        for key in ("serviceAccountName", "serviceAccount", "priorityClassName", "runtimeClassName"):
            document.get("spec", {}).pop(key, None)
    return document


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("coracle_kubeconfig", "upstream_kubeconfig", "corpus_folder"):
        parser.add_argument(name)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--scale", type=int, default=1, help="multiplies the number of objects")
    parser.add_argument("--show", type=int, default=15, help="groups of differences to print for each outcome")
    parser.add_argument("--details", type=argparse.FileType("w"), help="file for every difference with its request, as lines of JSON")
    options = parser.parse_args()

    run = Run([Server(options.coracle_kubeconfig), Server(options.upstream_kubeconfig)], options.seed, options.details)
    for side, answer in zip(("here", "upstream"), run.both("GET", "/version")):
        if answer.code != 200:
            sys.exit(f"{side}: {answer.body.get('message')}")
        print(f"{side}: {answer.body['gitVersion']}")
    corpus = list(read_corpus(options.corpus_folder))
    run.both("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    run.both("POST", f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})
    run.test_sparse()
    definitions = run.install_definitions(corpus)
    try:
        for (prefix, collection), documents in sorted(run.collections_of(corpus).items()):
            run.test_kind(prefix, collection, documents, options.scale)
    finally:
        for name in definitions:
            run.both("DELETE", f"{DEFINITIONS}/{name}")
    run.report(options.show)
    failed = sum(run.tally[outcome].total() for outcome in (LAX, STRICT, OBJECT))
    return print_totals(sum(counts.total() for counts in run.tally.values()) - failed, failed)


if __name__ == "__main__":
    sys.exit(main())
