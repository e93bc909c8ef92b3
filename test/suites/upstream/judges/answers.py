"""Compares the answers of two API servers."""

import json
import re
from collections.abc import Iterator

import protobuf
from changes import Place, field_of
from server import Answer, Json

MISSING = object()
SAME = "same"
VERSION = "explained by a change since 1.34"
INTENDED = "different on purpose"
LAX = "accepted here, refused upstream"
STRICT = "refused here, accepted upstream"
OBJECT = "different stored object"
OWNERS = "different managedFields only"
CODE = "both refuse, different status code"
FIELDS = "both refuse, different fields or reasons"
MESSAGE = "both refuse, different message"
WARNINGS = "different warnings"
OUTCOMES = [SAME, VERSION, INTENDED, LAX, STRICT, OBJECT, OWNERS, CODE, FIELDS, MESSAGE, WARNINGS]

# What Kubernetes changed between 1.34 and 1.37, as patterns for the description of a difference.
VERSION_CHANGES = {
    "autoscalers have a generation": r'^HorizontalPodAutoscaler \S*metadata.generation: .*missing',
    "CSINodes have a status": r"^CSINode \S*status: here {}, upstream missing",
    "the action RestartAllContainers": r'supported values: "Restart"',
    "lengths are counted in bytes": r"must be no more than \d+ (bytes|characters)",
    "sidecars may have restart rules": r"restartPolicyRules are not allowed for init containers",
    "init containers' restart rules are checked without a policy": r"here 422: \S*initContainers\[\d+\]\.restartPolicy(: Required|Rules)",
}
# Where Coracle does not follow upstream. docs/reference/conformance.md gives the reasons.
INTENDED_DIFFERENCES = {
    "apply prunes nulls from custom resources": r'upstream 422: .*(in body must be of type \w+: "null"|some validation rules were not checked)',
    "an update that stores the same spec keeps the generation": r"^(EndpointSlice|NetworkPolicy) metadata.generation: here 1, upstream 2",
    "CSIDrivers start at generation 1": r"^CSIDriver \S*metadata.generation: here \d+, upstream (missing|\d+)",
    "claim templates name their source in both fields": r"[cC]laimTemplate\S*\.spec\.dataSource(Ref)?: here {.*}, upstream missing",
    "metadata has the annotations of the whole object": r'^DaemonSet metadata.annotations.\*: here "1", upstream missing',
    "a dry run checks the range of node ports": r"here 422: \S+nodePort: .* not in the valid range",
    "a number is no schema": r"here 400: .*cannot unmarshal \w+ into Go value of type \S*JSONSchemaPropsOr",
    "large limits in schemas stay exact": r"^CustomResourceDefinition \S+(max|min)imum: here -?\d{17,},",
}


def without_chance(text: str) -> str:
    text = re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UID", text)
    text = re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", "TIME", text)
    text = re.sub(r"eyJ[\w-]+\.[\w-]+\.[\w-]+", "TOKEN", text)
    text = re.sub(r"kube-api-access-\w{5}", "kube-api-access", text)
    text = re.sub(r'([nN]odePort": ?)3\d{4}', r"\g<1>30000", text)
    return re.sub(r"\b10\.43\.\d+\.\d+", "SERVICE-IP", text)


def comparable(document: Json) -> Json:
    def settled(fields: dict[str, Json]) -> Json:
        if isinstance(fields.get("managedFields"), list):
            # Their order depends on the clock.
            fields["managedFields"] = {f"{one.get('manager')}/{one['operation']}/{one.get('subresource', '')}": one for one in fields["managedFields"]}
        return fields | {key: "CHOSEN" for key in ("resourceVersion", "serverAddress") if fields.get(key)}

    return json.loads(without_chance(json.dumps(document)), object_hook=settled)


def shown(value: Json) -> str:
    return "missing" if value is MISSING else json.dumps(value)


def differences(here: Json, there: Json, path: Place = ()) -> Iterator[str]:
    if isinstance(here, dict) and isinstance(there, dict):
        for key in sorted({*here, *there}, key=lambda key: (key == "metadata", key)):
            yield from differences(here.get(key, MISSING), there.get(key, MISSING), (*path, key))
    elif isinstance(here, list) and isinstance(there, list) and len(here) == len(there):
        for index, pair in enumerate(zip(here, there)):
            yield from differences(*pair, (*path, index))
    elif shown(here) != shown(there):
        yield f"{field_of(path)}: here {shown(here)}, upstream {shown(there)}"


def place_of(difference: str) -> str:
    return difference.partition(": here ")[0]


def causes(answer: Answer) -> set[tuple[str, str, str]]:
    listed = (answer.body.get("details") or {}).get("causes") or [answer.body]
    return {(cause.get("field", ""), cause.get("reason", ""), without_chance(cause.get("message", ""))) for cause in listed}


def judge(here: Answer, there: Answer, known: set[str]) -> tuple[str, list[str]]:
    """The outcome for two answers, and a description of each difference. Fields in `known` may differ."""
    here, there = (one._replace(body=protobuf.decode(one.body)) if isinstance(one.body, bytes) else one for one in (here, there))
    if here.code < 300 and there.code < 300:
        if here.code != there.code:
            return OBJECT, [f"status code: here {here.code}, upstream {there.code}"]
        if found := [line for line in differences(comparable(here.body), comparable(there.body)) if place_of(line) not in known]:
            return (OWNERS if all("metadata.managedFields" in place_of(line) for line in found) else OBJECT), found
        found = [f"{'here' if text in here.warnings else 'upstream'}: {text}" for text in sorted({*here.warnings} ^ {*there.warnings})]
        return (WARNINGS if found else SAME), found
    ours, theirs = (causes(answer) if answer.code >= 300 else set() for answer in (here, there))
    sides = [(f"here {here.code}", ours - theirs), (f"upstream {there.code}", theirs - ours)]
    found = [f"{side}: {field}: {message}" for side, only in sides for field, _, message in sorted(only)]
    if here.code != there.code:
        return (LAX if here.code < 300 else STRICT if there.code < 300 else CODE), found
    if {cause[:2] for cause in ours} != {cause[:2] for cause in theirs}:
        return FIELDS, found
    return (MESSAGE if found else SAME), found


def explanation(patterns: dict[str, str], kind: str, found: list[str]) -> str | None:
    """The name of a pattern, if the patterns explain every difference. Owners of fields follow the fields."""
    lines = [line for line in found if "metadata.managedFields" not in place_of(line)]
    names = [next((name for name, pattern in patterns.items() if re.search(pattern, f"{kind} {line}")), None) for line in lines]
    return names[0] if names and all(names) else None
