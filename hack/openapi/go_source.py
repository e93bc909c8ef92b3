"""Reads the type declarations of Kubernetes' API packages from their Go source."""

import functools
import pathlib
import re
from collections.abc import Iterator
from typing import NamedTuple

import tree_sitter_go
from tree_sitter import Language, Node, Parser

# The values of each comment such as `// +listMapKey=name`, by the name before the equals sign.
Markers = dict[str, list[str]]
SCALARS = {"bool": "bool", "int32": "int32", "int64": "int64", "float64": "double", "string": "string", "any": "any", "byte": "byte"}


class SourceError(Exception):
    pass


class GoField(NamedTuple):
    # The name in JSON, or empty if JSON inlines the field.
    name: str
    type: str
    tags: dict[str, str]
    markers: Markers


class GoType(NamedTuple):
    package: str
    name: str
    type: Node
    markers: Markers
    # The packages that its file imports, by their local names.
    imports: dict[str, str]

    def definition(self) -> str:
        """Its name in OpenAPI, such as io.k8s.api.core.v1.Pod."""
        return f"io.k8s.{self.package.removeprefix('k8s.io/').replace('/', '.')}.{self.name}"


class GoPackage(NamedTuple):
    types: dict[str, GoType]
    constants: dict[str, str]


def text(node: Node | None) -> str:
    return node.text.decode() if node and node.text else ""


def child(node: Node, name: str) -> Node:
    if found := node.child_by_field_name(name):
        return found
    raise SourceError(f"{text(node)!r} has no {name}")


def descendants(node: Node, kind: str) -> Iterator[Node]:
    for inner in node.named_children:
        if inner.type == kind:
            yield inner
        elif inner.type != "block":
            yield from descendants(inner, kind)


def markers_above(node: Node) -> Markers:
    """Only the comment directly above a declaration counts, as for upstream's generator of OpenAPI."""
    markers: Markers = {}
    while (above := node.prev_named_sibling) and above.type == "comment" and above.end_point[0] + 1 == node.start_point[0]:
        if found := re.fullmatch(r"//\s*\+([\w.:-]+)=(.*)", text(above).strip()):
            markers.setdefault(found[1], []).insert(0, found[2])
        node = above
    return markers


class GoSource(NamedTuple):
    """A directory with the modules of k8s.io."""

    root: pathlib.Path

    @functools.cache
    def package(self, path: str) -> GoPackage:
        directory = self.root / path.removeprefix("k8s.io/")
        if not directory.is_dir():
            raise SourceError(f"{directory} is missing")

        package = GoPackage({}, {})
        for file in sorted(directory.glob("*.go")):
            if "generated" in file.name or file.name.endswith("_test.go"):
                continue
            top = Parser(Language(tree_sitter_go.language())).parse(file.read_bytes()).root_node

            imports = {}
            for spec in descendants(top, "import_spec"):
                imported = text(child(spec, "path")).strip('"')
                imports[text(spec.child_by_field_name("name")) or imported.rpartition("/")[2]] = imported
            for declaration in descendants(top, "type_declaration"):
                for spec in [*descendants(declaration, "type_spec"), *descendants(declaration, "type_alias")]:
                    name = text(child(spec, "name"))
                    package.types[name] = GoType(path, name, child(spec, "type"), markers_above(declaration), imports)
            for spec in descendants(top, "const_spec"):
                package.constants[text(child(spec, "name"))] = text(spec.child_by_field_name("value"))
        return package

    def resolve(self, node: Node, scope: GoType) -> GoType:
        """The declaration of a type that `scope` mentions by name."""
        qualifier, _, name = text(node).rpartition(".")
        if named := self.package(scope.imports[qualifier] if qualifier else scope.package).types.get(name):
            return named
        raise SourceError(f"{scope.definition()} mentions the unknown type {text(node)}")

    def struct_of(self, declared: GoType) -> GoType | None:
        """The struct with the fields of this type, also for `type A v1.B`. An alias is no type of its own."""
        is_alias = declared.type.parent is not None and declared.type.parent.type == "type_alias"
        if declared.type.type == "qualified_type" and not is_alias and declared.package.startswith("k8s.io/api/"):
            return self.struct_of(self.resolve(declared.type, declared))
        return declared if declared.type.type == "struct_type" else None

    def fields(self, declared: GoType) -> Iterator[GoField]:
        """The fields that JSON has."""
        if not (struct := self.struct_of(declared)):
            return
        for field in descendants(struct.type, "field_declaration"):
            tags = dict(re.findall(r'(\w+):"([^"]*)"', text(field.child_by_field_name("tag"))))
            name = tags.get("json", "-").partition(",")[0]
            if name != "-":
                yield GoField(name, self.notation(child(field, "type"), struct), tags, markers_above(field))

    def notation(self, node: Node, scope: GoType) -> str:
        """A type in the notation of go-types.tsv, with full names. `scope` is the declaration that mentions it."""
        match node.type:
            case "pointer_type":
                return "*" + self.notation(node.named_children[0], scope)
            case "slice_type":
                item = self.notation(child(node, "element"), scope)
                return "bytes" if item == "byte" else "[]" + item
            case "map_type":
                return "{}" + self.notation(child(node, "value"), scope)
            case "interface_type":
                return "any"
        if text(node) in SCALARS:
            return SCALARS[text(node)]

        named = self.resolve(node, scope)
        if self.struct_of(named):
            return "@" + named.definition()
        inner = self.notation(named.type, named)
        return inner.replace("[]", "()", 1) if "protobuf.nullable" in named.markers else inner
