"""Reads Kubernetes' protobuf as a Go client does, by upstream's types and without any code of Coracle.

A pointer that is on the wire differs from one that is not, even if it holds a zero. Other fields have no such difference in Go,
so their zeros are left out.
"""

import json
import pathlib
from collections.abc import Iterator
from datetime import UTC, datetime

from server import Json

MEDIA_TYPE = "application/vnd.kubernetes.protobuf"
SCHEMA = pathlib.Path(__file__).parents[4] / "api/schema"


def rows(name: str) -> list[list[str]]:
    return [line.split("\t") for line in (SCHEMA / name).read_text().splitlines()]


def read_types() -> dict[str, dict[str, tuple[str, str]]]:
    """For each struct: the name and the Go type of each field number."""
    types, fields = {}, {}
    for row in rows("go-types.tsv"):
        if row[0] == "T":
            fields = types[row[1]] = {}
        elif row[0] == "F":
            fields[row[2]] = row[1], row[3]
    # These fields have no names in JSON, so the table lacks them.
    union = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOr"
    schema = "schema", "*@JSONSchemaProps"
    types[union + "Array"] = {"1": schema, "2": ("schemas", "[]@JSONSchemaProps")}
    types[union + "Bool"] = {"1": ("allows", "bool"), "2": schema}
    types[union + "StringArray"] = {"1": schema, "2": ("properties", "[]string")}
    return types


TYPES = read_types()
ROOTS = {(f"{row[1]}/{row[2]}".removeprefix("-/"), row[3]): row[4] for row in rows("types.tsv") if row[0] == "R"}


def parts(data: bytes) -> Iterator[tuple[int, Json]]:
    """The field numbers of a message, each with a number or with bytes."""
    at = 0

    def varint() -> int:
        nonlocal at
        start = at
        while data[at] & 128:
            at += 1
        at += 1
        return sum((byte & 127) << 7 * index for index, byte in enumerate(data[start:at]))

    while at < len(data):
        number, wire_type = divmod(varint(), 8)
        if wire_type == 0:
            yield number, (varint() + 2**63) % 2**64 - 2**63
        else:
            length = varint() if wire_type == 2 else 8
            at += length
            yield number, data[at - length : at]


def value_of(go_type: str, package: str, raw: Json) -> Json:
    if not go_type.startswith("@"):
        return raw.decode(errors="backslashreplace") if isinstance(raw, bytes) else raw
    name = go_type[1:] if "." in go_type else f"{package}.{go_type[1:]}"
    match name.rpartition(".")[2]:
        case "Time" | "MicroTime":
            return f"{datetime.fromtimestamp(dict(parts(raw))[1], UTC):%FT%TZ}" if raw else None
        case "FieldsV1" | "RawExtension" | "JSON":
            return json.loads(dict(parts(raw)).get(1) or "null")
    return message(name, raw)


def message(name: str, data: bytes) -> Json:
    tree, package = {}, name.rpartition(".")[0]
    for number, raw in parts(data):
        field, go_type = TYPES.get(name, {}).get(str(number), (str(number), "bytes"))
        if go_type.startswith("[]"):
            tree.setdefault(field, []).append(value_of(go_type[2:], package, raw))
        elif go_type.startswith("{}"):
            entry = dict(parts(raw))
            tree.setdefault(field, {})[entry[1].decode()] = value_of(go_type[2:], package, entry.get(2, b""))
        elif (value := value_of(go_type.lstrip("*"), package, raw)) or go_type.startswith("*"):
            tree |= value if field == "-" else {field: value}
    return tree


def decode(body: bytes) -> Json:
    envelope = dict(parts(body[4:]))
    kind = dict(parts(envelope[1]))
    return message(ROOTS[kind[1].decode(), kind[2].decode()], envelope[2])


def varint_of(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint_of(number >> 7)


def part_of(number: int, value: int | str | bytes) -> bytes:
    if isinstance(value, int):
        return varint_of(number * 8) + varint_of(value)
    data = value.encode() if isinstance(value, str) else value
    return varint_of(number * 8 + 2) + varint_of(len(data)) + data


def message_of(name: str, tree: Json) -> bytes:
    """Encodes structs, lists, maps of strings or quantities, strings and positive numbers."""
    data = b""
    for number, (field, go_type) in TYPES[name].items():
        if field not in tree or number == "-":
            continue
        values = tree[field] if go_type.startswith("[]") else [tree[field]]
        if go_type.startswith("{}"):
            is_quantity = go_type.endswith("Quantity")
            values = [part_of(1, key) + part_of(2, part_of(1, text) if is_quantity else text) for key, text in tree[field].items()]
        elif inner := go_type.partition("@")[2]:
            values = [message_of(inner if "." in inner else f"{name.rpartition('.')[0]}.{inner}", value) for value in values]
        data += b"".join(part_of(int(number), value) for value in values)
    return data


def encode(tree: Json) -> bytes:
    """A custom kind has no message, so only its metadata is encoded."""
    name = ROOTS.get((tree["apiVersion"], tree["kind"]))
    meta = "io.k8s.apimachinery.pkg.apis.meta.v1." + ("DeleteOptions" if tree["kind"] == "DeleteOptions" else "PartialObjectMetadata")
    return b"k8s\0" + part_of(1, part_of(1, tree["apiVersion"]) + part_of(2, tree["kind"])) + part_of(2, message_of(name or meta, tree))
