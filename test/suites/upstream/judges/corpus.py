"""Reads objects that people really install: `objects.jsonl.zst`, with lines of the form `{"object": …}`."""

import json
import pathlib
import subprocess
from collections.abc import Iterator

from server import Json

DEFINITION_BYTES_MAX = 150_000
Corpus = list[tuple[Json, int]]


def read_corpus(folder: str) -> Iterator[tuple[Json, int]]:
    """Objects with their sizes."""
    unpack = ["zstd", "--decompress", "--stdout", "--long=27", str(pathlib.Path(folder, "objects.jsonl.zst"))]
    for line in subprocess.run(unpack, check=True, capture_output=True).stdout.splitlines():
        document = json.loads(line)["object"] if len(line) < DEFINITION_BYTES_MAX else {}
        if isinstance(document.get("metadata"), dict) and "name" in document["metadata"]:
            yield document, len(line)
