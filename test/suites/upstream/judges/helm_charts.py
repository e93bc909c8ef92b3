"""HelmCharts with the real Helm, in a stand-in for the image klipper-helm."""

import base64
import functools
import http.server
import json
import os
import re
import shutil
import threading
from pathlib import Path

import yaml
from cluster import check, field, gateway_get, kubectl, output, until
from images import LAB, build, publish, with_libraries
from server import Json

HERE = Path(__file__).parent
ROOT = HERE.parents[3]
REPOSITORY = "http://172.30.8.1:8879"


@functools.cache
def prepare() -> None:
    """Publishes the stand-in under the name of the pinned image, and serves a repository of charts."""
    image = re.search(r"rancher/klipper-helm:[\w.-]+", output(os.environ["CORACLE_BINARY"], "flags"))[0]
    helm = Path(shutil.which("helm") or "").resolve()
    programs, script, command = [helm], HERE / "helm-entry.sh", ["sh", "/entry"]
    if real := os.environ.get("HELM_ENTRY"):
        programs, script, command = [helm, Path("/usr/bin/bash"), Path("/usr/bin/jq")], Path(real), ["/usr/bin/bash", "/entry"]
    # Helm's plugin mapkubeapis is missing here.
    texts = {"entry": script.read_text().replace("${HELM} mapkubeapis", ":")}
    config = {"Entrypoint": command, "User": "1000", "Env": [f"PATH={helm.parent}:/usr/bin:/bin", "HOME=/home/klipper-helm"]}
    publish(build(f"docker.io/{image}", with_libraries(*programs), texts, config))
    (LAB / "charts").mkdir()
    quiet = type("QuietHandler", (http.server.SimpleHTTPRequestHandler,), {"log_message": lambda *_: None})
    handler = functools.partial(quiet, directory=LAB / "charts")
    threading.Thread(target=http.server.ThreadingHTTPServer(("172.30.8.1", 8879), handler).serve_forever, daemon=True).start()


def offer(chart: Path) -> Path:
    """Puts a chart into the repository, and returns its archive."""
    prepare()
    archive = output("helm", "package", str(chart), "--destination", str(LAB / "charts")).split()[-1]
    output("helm", "repo", "index", str(LAB / "charts"))
    return Path(archive)


def of_helm(kind: str, spec: Json, name: str = "shop") -> str:
    return json.dumps({"apiVersion": "helm.cattle.io/v1", "kind": kind, "metadata": {"name": name, "namespace": "kube-system"}, "spec": spec})


def revision() -> int:
    return json.loads(output("helm", "status", "--namespace=apps", "shop", "-o", "json"))["version"]


def values() -> Json:
    return json.loads(field("apps", "configmap/values", ".data.values"))


def is_complete(job: str) -> bool:
    return field("kube-system", f"job/{job}", ".status.succeeded") == "1" and "helm:" not in kubectl("get", "clusterrolebindings")


def set_secret(text: str) -> None:
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "shop", "namespace": "kube-system"}, "stringData": {"values": text}}
    kubectl("apply", "-f", "-", stdin=json.dumps(secret))


def retry() -> None:
    """A chart whose object needs a namespace that comes later."""
    chart = LAB / "late"
    (chart / "templates").mkdir(parents=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: late, version: 1.0.0}")
    (chart / "templates/map.yaml").write_text("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: marker, namespace: late}")
    spec = {"chartContent": base64.b64encode(offer(chart).read_bytes()).decode()}
    kubectl("create", "-f", "-", stdin=of_helm("HelmChart", spec, "late"))
    ready = functools.partial(field, "kube-system", "helmchart/late", '.status.conditions[?(@.type=="Ready")].status')
    until("another Job follows one that hid Helm's failure", lambda: "late.v3" in kubectl("-n", "kube-system", "get", "secrets"))
    check("the chart is not ready meanwhile", ready() == "False")
    kubectl("create", "namespace", "late")
    until("it is ready when the cause is gone", lambda: ready() == "True")
    check("its object exists", "marker" in kubectl("-n", "late", "get", "configmaps"))
    kubectl("-n", "kube-system", "delete", "helmchart/late", "--timeout=200s")


def life() -> None:
    retry()
    archive = offer(HERE / "shop")
    # Each later source overrides one more key.
    spec = {
        "chart": "shop", "repo": REPOSITORY, "version": "1.0.0", "targetNamespace": "apps", "createNamespace": True,
        "valuesContent": "{a: 1, b: 1, c: 1, d: 1, e: 1}", "values": {"b": 2, "c": 2, "d": 2, "e": 2},
        "valuesSecrets": [{"name": "shop", "keys": ["values"]}], "set": {"e": "5,5"}, "failurePolicy": "abort", "backOffLimit": 0,
    }  # fmt: skip
    (LAB / "server/data/server/manifests/shop.json").write_text(of_helm("HelmChart", spec))
    ready = '.status.conditions[?(@.type=="Ready")].status'
    message = ".status.conditions[?(@.type=='Failed')].message"
    until("a missing Secret is named", lambda: "the Secret shop" in field("kube-system", "helmchart/shop", message))
    set_secret("{c: 3, d: 3, e: 3}")
    until("a chart from the manifests directory and a repository is installed", lambda: gateway_get("apps.test", "/version") == "v1")
    until("the finished Job has lost its permissions", lambda: is_complete("helm-install-shop"))
    kubectl("apply", "-f", "-", stdin=of_helm("HelmChartConfig", {"valuesContent": "{d: 4, e: 4}"}))
    until("a HelmChartConfig upgrades it, and the values have k3s' order", lambda: [values()[key] for key in "abcde"] == [1, 2, 3, 4, "5,5"])
    until("that Job ends", lambda: is_complete("helm-install-shop"))
    kubectl("-n", "kube-system", "label", "helmchart/shop", "secret/shop", "changes=nothing")
    set_secret("{version: v2}")
    until("a changed Secret upgrades it", lambda: gateway_get("apps.test", "/version") == "v2" and is_complete("helm-install-shop"))
    check("only changed inputs have started Helm", revision() == 3, revision())
    until("the chart is ready", lambda: field("kube-system", "helmchart/shop", ready) == "True")
    set_secret("{replicas: many}")
    until("a failure shows in the status", lambda: "failed too often" in field("kube-system", "helmchart/shop", message))
    check("it is no longer ready", field("kube-system", "helmchart/shop", ready) == "False")
    check("the failure has left the application alone", gateway_get("apps.test", "/version") == "v2")
    kubectl("-n", "kube-system", "delete", "secret/shop", "helmchart/shop", "--timeout=200s")
    check("deleting the object uninstalls the release", not kubectl("-n", "apps", "get", "deployments,secrets,ingresses"))
    inline = {"chartContent": base64.b64encode(archive.read_bytes()).decode(), "bootstrap": True, "targetNamespace": "apps"}
    kubectl("apply", "-f", "-", stdin=of_helm("HelmChart", inline, "early"))
    until("a chart for the bootstrap is installed from its content", lambda: is_complete("helm-install-early") and values()["version"] == "v1")
    imported = json.loads(of_helm("HelmChart", {"chart": "missing"}, "imported"))
    imported["metadata"]["annotations"] = {"coracle.io/installed": "true"}
    kubectl("create", "-f", "-", stdin=json.dumps(imported))
    until("an imported chart is taken as it is", lambda: "SHA256=" in field("kube-system", "helmchart/imported", ".metadata.annotations"))
    until("its missing release is named", lambda: "release is missing" in field("kube-system", "helmchart/imported", message))
    check("it gets no Job", "imported" not in kubectl("-n", "kube-system", "get", "jobs"))
    kubectl("-n", "kube-system", "patch", "helmchart/imported", "--type=merge", "-p", '{"spec": {"version": "2"}}')
    until("it gets one after a change", lambda: "imported" in kubectl("-n", "kube-system", "get", "jobs"))
    kubectl("-n", "kube-system", "delete", "helmchart/imported", "helmchart/early", "helmchartconfig/shop", "--timeout=200s")
    until("nothing is left", lambda: not re.search("helm-|helm:|chart-", kubectl("-n", "kube-system", "get", "jobs,secrets,configmaps,serviceaccounts,clusterrolebindings", "-o", "name")))


ROUTE = """
{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: strip}, spec: {stripPrefix: {prefixes: [/shop]}}}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: web}
spec: {routes: [{match: Host(`route.test`) && PathPrefix(`/shop`), middlewares: [{name: strip}], services: [{name: web, port: 8080}]}]}
"""


def real_traefik() -> str | None:
    if not (chart := os.environ.get("TRAEFIK_CHART")):
        return "skipped for lack of TRAEFIK_CHART"
    offer(Path(chart))
    program = ROOT / "build/upstream/bin/traefik"
    tag = yaml.safe_load(Path(chart, "Chart.yaml").read_text())["appVersion"]
    publish(build(f"docker.io/library/traefik:{tag}", with_libraries(program, Path("/usr/bin/true")), {}, {"Entrypoint": [str(program)]}))
    output("helm", "install", "--namespace=real", "--create-namespace", "shop", str(HERE / "shop"))
    until("the gateway serves the class traefik", lambda: gateway_get("real.test", "/version") == "v1")
    step = re.search(r"## The real Traefik\n.*?```yaml\n(.*?)```", (ROOT / "docs/from-k3s.md").read_text(), re.DOTALL)[1]
    kubectl("apply", "-f", "-", stdin=re.sub(r"repo: \S+", f"repo: {REPOSITORY}", step))
    until("the manual's HelmChart is installed", lambda: is_complete("helm-install-traefik"))
    kubectl("-n", "real", "apply", "-f", "-", stdin=ROUTE)
    until("an IngressRoute with a Middleware answers on port 80", lambda: gateway_get("route.test", "/shop/version") == "v1")
    check("Traefik has taken over the Ingress", gateway_get("real.test", "/version") == "v1" and gateway_get("other.test", "/") == "404 page not found")
    kubectl("-n", "kube-system", "delete", "helmchart/traefik", "--timeout=200s")
    until("without Traefik, the gateway stands in again", lambda: gateway_get("real.test", "/version") == "v1" and "no route" in gateway_get("other.test", "/"))
    return None
