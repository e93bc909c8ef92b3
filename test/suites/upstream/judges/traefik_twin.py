"""Traefik and the gateway read the same seeded Ingresses, and get the same requests."""

import contextlib
import http.client
import http.server
import json
import random
import re
import ssl
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from cluster import SERVER, NotSeen, kubectl, output, until
from images import LAB
from seeds import chosen_seeds
from server import Json

# The switch between the hosts has Traefik and the backends.
HERE = "172.30.8.1"
TRAEFIK = Path(__file__).parents[4] / "build/upstream/bin/traefik"
PREFIX = "traefik.ingress.kubernetes.io/"
# As k3s configures it, except that the gateway never verifies the certificates of pods.
FLAGS = """--global.checknewversion=false --global.sendanonymoususage=false --entrypoints.web.address=:80
    --entrypoints.websecure.address=:443 --entrypoints.websecure.http.tls=true --providers.kubernetesingress.allowemptyservices=true
    --serverstransport.insecureskipverify=true --providers.providersthrottleduration=0s""".split()
REDIRECT = "--entrypoints.web.http.redirections.entrypoint.to=websecure"
# The port, its name, annotations, and whether the pod speaks TLS.
SERVICES = {
    **{f"plain-{number}": (80, "http", {}, False) for number in range(6)},
    "by-number": (443, "web", {}, True),
    "by-name": (8443, "https-admin", {}, True),
    "by-annotation": (80, "web", {PREFIX + "service.serversscheme": "https"}, True),
    "not-by-number": (443, "https", {PREFIX + "service.serversscheme": "http"}, False),
    "hidden": (80, "web", {PREFIX + "service.passhostheader": "false"}, False),
    "sticky": (80, "web", {PREFIX + "service.sticky.cookie": "true", PREFIX + "service.sticky.cookie.name": "pod", PREFIX + "service.sticky.cookie.httponly": "true"}, False),
    "empty": (80, "web", {}, False),
}
HOSTS = ["a.test", "b.test", "long.name.test", "x.wild.test", "*.wild.test", ""]
WORDS = ["foo", "foobar", "api", "v1", "a", "Foo", "app.js", "administration"]
ROUNDS, INGRESSES, REQUESTS = 8, 25, 400


def start_backends() -> list[Json]:
    """Returns their Services and EndpointSlices."""
    output("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=pod", "-keyout", f"{LAB}/pod.pem", "-out", f"{LAB}/pod.crt")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(LAB / "pod.crt", LAB / "pod.pem")
    objects = []
    for name, (port, port_name, annotations, has_tls) in SERVICES.items():

        class Backend(http.server.BaseHTTPRequestHandler):
            service = name

            def do_GET(self) -> None:
                self.send_response(200)
                self.send_header("Seen", f"{self.service} {self.headers['Host']} {self.requestline} {self.headers['X-Forwarded-Proto']}")
                self.send_header("Content-Length", "0")
                self.end_headers()

            do_POST = do_GET

            def log_message(self, *_: object) -> None:
                pass

        server = http.server.ThreadingHTTPServer((HERE, 0), Backend)
        if has_tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        objects.append({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "annotations": annotations}, "spec": {"ports": [{"name": port_name, "port": port}]}})
        objects.append({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "endpoints": [] if name == "empty" else [{"addresses": [HERE]}], "ports": [{"name": port_name, "port": server.server_port}],
        })  # fmt: skip
    return objects


def ingress(name: str, annotations: dict[str, str], spec: Json) -> Json:
    # Traefik serves this annotation without an IngressClass, which would make the gateway step back.
    metadata = {"name": name, "annotations": {"kubernetes.io/ingress.class": "traefik", **annotations}}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}


def backend(service: str) -> Json:
    return {"service": {"name": service, "port": {"number": SERVICES.get(service, (80,))[0]}}}


def rule(host: str, path: str, path_type: str, service: str) -> Json:
    return {"host": host, "http": {"paths": [{"path": path, "pathType": path_type, "backend": backend(service)}]}}


def random_path(rng: random.Random) -> str:
    return "/" + "/".join(rng.choices(WORDS, k=rng.choice([0, 1, 1, 2]))) if rng.random() < 0.85 else f"/{rng.choice(WORDS)}/"


def random_ingresses(rng: random.Random) -> list[Json]:
    found, priorities = [], []
    while len(found) < INGRESSES:
        host, path, path_type = rng.choice(HOSTS), random_path(rng), rng.choice(["Prefix", "Prefix", "Exact", "ImplementationSpecific"])
        choices = {
            PREFIX + "router.entrypoints": ["web", "websecure", "web,websecure"],
            PREFIX + "router.tls": ["true"],
            PREFIX + "router.priority": [str(rng.randrange(1, 80))],
            PREFIX + "router.pathmatcher": ["Path", "PathRegexp"],
            "nginx.ingress.kubernetes.io/rewrite-target": ["/"],
            "nginx.ingress.kubernetes.io/app-root": ["/start"],
        }
        annotations = {key: rng.choice(values) for key, values in choices.items() if rng.random() < 0.15}
        matcher = {"Prefix": "PathPrefix", "Exact": "Path"}.get(path_type, annotations.get(PREFIX + "router.pathmatcher", "PathPrefix"))
        priority = int(annotations.get(PREFIX + "router.priority", len(f'Host("{host}") && ' if host else "") + len(f'{matcher}("{path}")')))
        # Traefik leaves the order of equal priorities to chance.
        if not any(priority == same and (host == other or not host or not other or "wild" in host and "wild" in other) for other, same in priorities):
            priorities.append((host, priority))
            spec = {"rules": [rule(host, path, path_type, rng.choice([*SERVICES, "missing"]))]}
            spec |= {"tls": [{"hosts": [host]}]} if host and rng.random() < 0.3 else {}
            spec |= {"defaultBackend": backend("plain-0")} if rng.random() < 0.1 else {}
            found.append(ingress(f"i{len(found)}", annotations, spec))
    return found + [ingress("default", {}, {"defaultBackend": backend("plain-1")})] * rng.randrange(2)


def random_request(rng: random.Random) -> tuple[bool, str, str, str]:
    host = rng.choice(["a.test", "A.test:80", "b.test", "long.name.test", "x.wild.test", "y.wild.test", "y.z.wild.test", "other.test"])
    path = random_path(rng) + rng.choice(["", "", "", "x", "/", "/more", "?q=/a//b", "/../foo", "/./a", "//a", "%20b"])
    return rng.random() < 0.5, rng.choice(["GET", "GET", "POST"]), host, path.replace("a", "%61", rng.random() < 0.1)


def answer(address: str, is_tls: bool, method: str, host: str, path: str) -> tuple[int, str, str, str]:
    """The status, the redirect, what the backend saw, and the cookie without its value."""
    tls = {"context": ssl._create_unverified_context()} if is_tls else {}  # pylint: disable=protected-access
    with contextlib.closing((http.client.HTTPSConnection if is_tls else http.client.HTTPConnection)(address, timeout=20, **tls)) as connection:
        try:
            connection.request(method, path, headers={"Host": host})
            response = connection.getresponse()
        # Traefik ends handshakes until it has read its configuration.
        except (ConnectionError, ssl.SSLEOFError):
            return 0, "", "", ""
        location, seen, cookie = (response.getheader(name, "") for name in ("Location", "Seen", "Set-Cookie"))
        return response.status, re.sub("//[^/]*", lambda found: found[0].lower(), location, count=1), seen, re.sub("=[^;]*", "", cookie, count=1)


@contextlib.contextmanager
def traefik(*flags: str) -> Iterator[None]:
    with open(LAB / "traefik.log", "a", encoding="utf-8") as log, subprocess.Popen([TRAEFIK, *FLAGS, *flags], stdout=log, stderr=log) as running:
        try:
            yield
        finally:
            running.kill()


def apply(*objects: Json) -> None:
    kubectl("-n", "twin", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def compare(seed: int, statuses: Counter[int]) -> list[str]:
    rng = random.Random(seed)
    kubectl("-n", "twin", "delete", "ingresses", "--all")
    # Both have read all others when they serve the last one.
    last = ingress("last", {PREFIX + "router.priority": "1000"}, {"rules": [rule(f"{seed}.test", "/", "Prefix", "plain-5")]})
    apply(*random_ingresses(rng), ingress("before", {PREFIX + "router.priority": "1000"}, {"rules": [rule("ready.test", "/", "Prefix", "empty")]}), last)
    is_ready = lambda address: answer(address, True, "GET", f"{seed}.test", "/")[2].startswith("plain-5") and answer(address, True, "GET", "ready.test", "/")[0] == 503
    until(f"both have the Ingresses of seed {seed}", lambda: is_ready(HERE) and is_ready(SERVER))
    differences = []
    for request in (random_request(rng) for _ in range(REQUESTS)):
        theirs, ours = answer(HERE, *request), answer(SERVER, *request)
        statuses[theirs[0]] += 1
        if theirs != ours:
            differences.append(f"seed {seed}, {request}: Traefik {theirs}, gateway {ours}")
    return differences


def run() -> None:
    first = random.randrange(10**6)
    seeds = chosen_seeds(f"{first}-{first + ROUNDS - 1}")
    print(f"  SEED={seeds[0]}-{seeds[-1]}")
    kubectl("create", "namespace", "twin")
    apply(*start_backends())
    statuses: Counter[int] = Counter()
    with traefik():
        differences = [line for seed in seeds for line in compare(seed, statuses)]
    config = {"apiVersion": "helm.cattle.io/v1", "kind": "HelmChartConfig", "metadata": {"name": "traefik"}, "spec": {"values": {"additionalArguments": [REDIRECT]}}}
    kubectl("-n", "kube-system", "create", "-f", "-", stdin=json.dumps(config))
    with traefik(REDIRECT):
        differences += compare(seeds.stop, statuses)
    kubectl("-n", "kube-system", "delete", "helmchartconfig", "traefik")
    kubectl("delete", "namespace", "twin")
    print(f"  {statuses.total()} requests, {len(differences)} differences; Traefik's statuses: {dict(statuses)}", *differences[:40], sep="\n  ")
    if differences:
        raise NotSeen("the gateway answers unlike Traefik")
