"""Builds images from this machine's programs, and offers images to the nodes of `e2e lab`."""

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import time
import urllib.request
from pathlib import Path

from server import Json

LAB = Path(os.environ["LAB"])
BUSYBOX = Path(__file__).parents[4] / "build/images/busybox.tar"
# The switch between the hosts.
REGISTRY = "172.30.8.1:5000"


def with_libraries(*programs: Path) -> list[Path]:
    """The programs and the shared libraries that they need."""
    listed = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=False).stdout
    return sorted({*programs, *(Path(os.path.normpath(path)) for path in re.findall(r"(/\S+) \(0x", listed))})


def add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


def build(name: str, paths: list[Path], texts: dict[str, str], config: Json, links: dict[str, Path] | None = None) -> Path:
    """Writes an OCI archive with busybox, these files and folders in their places, files with these texts, and links."""
    with tarfile.open(BUSYBOX) as base:
        shell = base.extractfile(max(base, key=lambda entry: entry.size))
        layers = [shell.read() if shell else b""]
    own = io.BytesIO()
    with tarfile.open(fileobj=own, mode="w", dereference=True) as layer:
        for path in paths:
            layer.add(path)
        for place, text in texts.items():
            add(layer, place, text.encode())
        for place, path in (links or {}).items():
            link = tarfile.TarInfo(place)
            link.type, link.linkname = tarfile.SYMTYPE, str(path)
            layer.addfile(link)
    target = LAB / (re.sub(r"\W", "-", name) + ".tar")
    with tarfile.open(target, "w") as archive:

        def blob(kind: str, content: bytes) -> Json:
            digest = hashlib.sha256(content).hexdigest()
            add(archive, f"blobs/sha256/{digest}", content)
            return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

        parts = [blob("layer.v1.tar", layer) for layer in [*layers, own.getvalue()]]
        architecture = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
        rootfs = {"type": "layers", "diff_ids": [part["digest"] for part in parts]}
        whole = {"architecture": architecture, "os": "linux", "config": config, "rootfs": rootfs}
        manifest = {"schemaVersion": 2, "config": blob("config.v1+json", json.dumps(whole).encode()), "layers": parts}
        named = {**blob("manifest.v1+json", json.dumps(manifest).encode()), "annotations": {"io.containerd.image.name": name}}
        add(archive, "index.json", json.dumps({"schemaVersion": 2, "manifests": [named]}).encode())
        add(archive, "oci-layout", b'{"imageLayoutVersion":"1.0.0"}')
    return target


def postgresql_image() -> Path:
    home = max(Path("/usr/lib/postgresql").iterdir())
    programs = [home / "bin" / name for name in ("initdb", "pg_isready", "postgres", "psql")]
    modules = [home / "lib" / name for name in ("dict_snowball.so", "plpgsql.so")]
    paths = [*with_libraries(*programs, *modules), Path("/usr/share/postgresql") / home.name]
    config = {"Env": [f"PATH={home}/bin:/bin"]}
    return build("programs.test/postgresql:1", paths, {"etc/passwd": "db:x:1001:0::/tmp:/bin/sh\n"}, config)


def start_registry() -> None:
    """Starts a registry that ends with the lab. Its storage stays, so that the next run need not fill it again."""
    config = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(LAB.parent / "upstream-images")}},
        "http": {"addr": REGISTRY},
    }
    (LAB / "registry.json").write_text(json.dumps(config))
    subprocess.Popen(["docker-registry", "serve", LAB / "registry.json"], stderr=subprocess.DEVNULL)
    for _ in range(300):
        try:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{REGISTRY}/v2/").close()
            return
        except OSError:
            time.sleep(0.1)
    sys.exit("error: the registry does not start")


def publish(archive: Path) -> None:
    """Pushes an image, and makes the registry the nodes' mirror for the image's own."""
    with tarfile.open(archive) as files:
        index = files.extractfile(next(file for file in files if Path(file.name) == Path("index.json")))
        name = json.load(index)["manifests"][0]["annotations"]["io.containerd.image.name"] if index else ""
    host, _, path = name.partition("/")
    copy = ["skopeo", "copy", "--quiet", "--dest-tls-verify=false", "--preserve-digests"]
    subprocess.run([*copy, f"oci-archive:{archive}", f"docker://{REGISTRY}/{path}"], check=True)
    for node in ("server", "agent"):
        folder = LAB / node / "data/agent/containerd/certs.d" / host
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "hosts.toml").write_text(f'server = "http://{REGISTRY}"\n[host."http://{REGISTRY}"]\n')
