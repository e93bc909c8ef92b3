"""Changes of one field of an object."""

import copy
import random
import re
from collections.abc import Iterator
from typing import NamedTuple

from server import Json

# Maps whose keys are the user's: all keys count as one field.
FREE_MAPS = {"labels", "annotations", "matchLabels", "data", "stringData", "nodeSelector", "parameters", "properties"}
REMOVE = object()
Place = tuple[Json, ...]


class Change(NamedTuple):
    name: str
    path: Place
    value: Json


def walk(value: Json, path: Place = ()) -> Iterator[tuple[Place, Json]]:
    """Every place in a tree, with its value."""
    yield path, value
    if isinstance(value, (dict, list)):
        for key, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from walk(child, (*path, key))


def field_of(path: Place) -> str:
    """A path without its indices and the user's own keys."""
    steps = ("[]" if isinstance(step, int) else ".*" if parent in FREE_MAPS else "." + step for parent, step in zip(("", *path), path))
    return re.sub(r"(\.properties\.\*|\.items(?=\.))+", ".properties.*", "".join(steps))[1:]


def replacements(value: Json) -> Iterator[tuple[str, Json]]:
    yield "removed", REMOVE
    yield "null", None
    if isinstance(value, bool):
        yield "other", not value
    elif isinstance(value, (int, float)):
        yield from [("emptied", 0), ("negative", -1), ("over-long", 2**31 - 1), ("other", value + 1)]
    elif isinstance(value, str):
        yield from [("emptied", ""), ("negative", "-1"), ("over-long", "a" * 300), ("other", value + "1"), ("odd", "../A b")]
    elif value:
        yield "emptied", type(value)()
        if isinstance(value, list):
            yield "duplicated", [*value, value[0]]


def changes_of(document: Json) -> Iterator[Change]:
    for path, value in walk(document):
        if path and path[0] not in ("apiVersion", "kind") and path != ("metadata", "namespace"):
            yield from (Change(name, path, new) for name, new in replacements(value))


def changed(document: Json, change: Change) -> Json:
    """A copy with the change, or without it if the place does not exist."""
    owner = document = copy.deepcopy(document)
    try:
        for step in change.path[:-1]:
            owner = owner[step]
        if change.value is REMOVE:
            del owner[change.path[-1]]
        else:
            owner[change.path[-1]] = change.value
    except (LookupError, TypeError):
        pass
    return document


class Schemas:
    """Upstream's OpenAPI document of a group, for fields that no object of the corpus uses."""

    def __init__(self, document: Json, chance: random.Random) -> None:
        self.all, self.chance = document.get("components", {}).get("schemas", {}), chance

    def resolve(self, schema: Json) -> Json:
        name = schema.get("allOf", [schema])[0].get("$ref", "").rpartition("/")[2]
        return self.all.get(name, schema)

    def invent(self, schema: Json, depth: int = 0) -> Json:
        schema, pick = self.resolve(schema), self.chance.choice
        if "enum" in schema:
            return pick(schema["enum"])
        if schema.get("format") == "date-time":
            return "2030-01-01T00:00:00.000000Z"
        match schema.get("type"):
            case "array":
                return [self.invent(schema["items"], depth)] * pick([1, 1, 2])
            case "object" if isinstance(schema.get("additionalProperties"), dict):
                return {pick(["cpu", "key"]): self.invent(schema["additionalProperties"], depth + 1)}
            case "object":
                properties, required = sorted(schema.get("properties", {}).items()), schema.get("required", [])
                wanted = [(key, of) for key, of in properties if key in required or (depth < 3 and self.chance.random() < 1.5 / len(properties))]
                return {key: self.invent(of, depth + 1) for key, of in wanted}
            case "string":
                return pick(["text", "text", "text", "", "/A b"])
            case "boolean":
                return pick([True, False])
        return pick([1, 1, 0, -1, 70_000])

    def additions(self, document: Json) -> Iterator[Change]:
        for _, schema in sorted(self.all.items()):
            if any(of["kind"] == document["kind"] for of in schema.get("x-kubernetes-group-version-kind", [])):
                yield from self.missing(document, schema, ())

    def missing(self, value: Json, schema: Json, path: Place) -> Iterator[Change]:
        schema = self.resolve(schema)
        if isinstance(value, list) and value:
            yield from self.missing(value[0], schema.get("items", {}), (*path, 0))
        elif isinstance(value, dict):
            for key, of in sorted(schema.get("properties", {}).items()):
                if key in ("metadata", "status"):
                    continue
                if key in value:
                    yield from self.missing(value[key], of, (*path, key))
                else:
                    yield Change("added", (*path, key), self.invent(of))
