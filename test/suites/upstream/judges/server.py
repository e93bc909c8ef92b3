"""A client for an API server that shows exactly what the server answers."""

import base64
import http.client
import json
import pathlib
import ssl
import tempfile
import time
import urllib.parse
from typing import Any, NamedTuple

import yaml

Json = Any


class Answer(NamedTuple):
    code: int
    body: Json
    warnings: list[str]


class Server:
    """One connection to the current context of a kubeconfig."""

    def __init__(self, kubeconfig: str) -> None:
        file = pathlib.Path(kubeconfig)
        config = yaml.safe_load(file.read_text())

        def named(section: str, name: str) -> Json:
            return next(entry[section] for entry in config[section + "s"] if entry["name"] == name)

        def pem(owner: Json, key: str) -> str | None:
            if key + "-data" in owner:
                return base64.b64decode(owner[key + "-data"]).decode()
            return (file.parent / owner[key]).read_text() if key in owner else None

        context = named("context", config["current-context"])
        cluster, user = named("cluster", context["cluster"]), named("user", context["user"])
        tls = ssl.create_default_context(cadata=pem(cluster, "certificate-authority"))
        if certificate := pem(user, "client-certificate"):
            with tempfile.NamedTemporaryFile("w") as pair:
                print(certificate, pem(user, "client-key"), sep="\n", file=pair, flush=True)
                tls.load_cert_chain(pair.name)
        self.headers = {"User-Agent": "differential"}
        if "token" in user:
            self.headers["Authorization"] = "Bearer " + user["token"]
        address = urllib.parse.urlsplit(cluster["server"]).netloc
        self.connection = http.client.HTTPSConnection(address, context=tls, timeout=90)
        self.used = time.monotonic()

    def send(self, method: str, path: str, body: Json = None, content_type: str = "application/json", accept: str = "application/json") -> Answer:
        """The body of the answer is a tree, or bytes if it is protobuf. A watch gives its events as `items`."""
        if time.monotonic() - self.used > 10:
            self.connection.close()  # The server may have closed it.
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body, separators=(",", ":")).encode()
        try:
            self.connection.request(method, path, body, {**self.headers, "Content-Type": content_type, "Accept": accept})
            response = self.connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return Answer(599, {"message": f"no answer: {error!r}"}, [])
        self.used = time.monotonic()
        try:
            if text.startswith(b"k8s\0"):
                parsed = text
            elif "watch=1" in path:
                parsed = {"items": [json.loads(line) for line in text.splitlines()]}
            else:
                parsed = json.loads(text)
        except (ValueError, RecursionError):
            parsed = {"message": text.decode(errors="replace")}
        return Answer(response.status, parsed, sorted(response.headers.get_all("Warning") or []))
