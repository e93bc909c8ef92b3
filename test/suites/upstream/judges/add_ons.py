"""Add-ons that the caller brings, each at its main job. They run with their makers' manifests, in which only the images change."""

import base64
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from cluster import AGENT, PATIENCE_SECONDS, field, kubeconfig_of, kubectl, until
from images import LAB, REGISTRY, build, publish, with_libraries
from server import Json

JOBS = Path(__file__).parent / "add-ons"
MANIFESTS = "manifests.yaml"
SWITCH = REGISTRY.partition(":")[0]


def offer(name: str, binaries: dict[str, Path], config: Json = None) -> None:
    """Publishes `programs.test/NAME:1` with binaries at these places. Without a config, the first is the entry point."""
    links = {place: binary.resolve() for place, binary in binaries.items()}
    # Some binaries need the dynamic loader but no library, so ldd names the loader only for another one.
    paths = with_libraries(*links.values(), Path("/usr/bin/true"))
    config = {"User": "1000", "Env": ["PATH=/bin"], **(config or {"Entrypoint": [f"/{next(iter(links))}"]})}
    publish(build(f"programs.test/{name}:1", paths, {"etc/passwd": "app:x:1000:0::/tmp:/bin/sh\n"}, config, links))


def offer_each(directory: Path, *names: str) -> None:
    for name in names:
        offer(name, {f"bin/{name}": directory / name})


def offer_workload() -> None:
    """The image of the pods that the add-ons start."""
    offer("workload", {}, {"Cmd": ["sh", "-c", "echo started; trap exit TERM; sleep 3600 & wait"]})


def install(directory: Path, namespace: str, scoped: bool = False) -> None:
    """Applies the makers' manifests. `scoped` ones expect the namespace from kubectl."""
    kubectl("apply", "--server-side", "-f-", stdin=json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}))
    text = re.sub(r"""(image: ["']?|-reloader=)(?:\S+/)?([\w-]+):[\w.@:-]+""", r"\1programs.test/\2:1", (directory / MANIFESTS).read_text())
    kubectl("apply", "--server-side", "-f-", *(["--namespace", namespace] if scoped else []), stdin=text)


def give_job(name: str, /, **values: str) -> None:
    """Applies our own objects, as soon as the add-on's kinds and webhooks take them."""
    text = re.sub(r"\$(\w+)", lambda found: values[found[1]], (JOBS / f"{name}.yaml").read_text())
    until("the cluster accepts its job", lambda: kubectl("apply", "--server-side", "-f-", stdin=text))


def through_proxy(namespace: str, service: str, path: str) -> str:
    return kubectl("get", "--raw", f"/api/v1/namespaces/{namespace}/services/{service}/proxy/{path}")


def prometheus_operator(directory: Path) -> None:
    offer_each(directory, "prometheus-operator", "prometheus-config-reloader", "prometheus")
    install(directory, "default")
    # The operator chooses flags by the version, which some builds do not print.
    give_job("prometheus", version=(directory / "prometheus.version").read_text().strip())
    until("the operator starts a Prometheus", lambda: field("monitoring", "prometheus/main", ".status.availableReplicas") == "1")

    def instances(metric: str, job: str) -> int:
        answer = through_proxy("monitoring", "prometheus-operated:web", f"api/v1/query?query=count({metric})by(instance,job)")
        return sum(series["metric"]["job"] == job for series in json.loads(answer)["data"]["result"])

    until("it scrapes three API servers", lambda: instances("apiserver_request_total", "kubernetes") == 3)
    until("it scrapes the containers of two nodes", lambda: instances("container_memory_working_set_bytes", "kubelet") == 2)
    kubectl("delete", "--namespace=monitoring", "prometheus/main")
    until("its pod goes with it", lambda: not field("monitoring", "pods", ".items[*].metadata.name"))


def kube_state_metrics(directory: Path) -> None:
    offer_each(directory, "kube-state-metrics")
    install(directory, "kube-system")

    def count(port: str, pattern: str) -> int:
        return len(re.findall(pattern, through_proxy("kube-system", f"kube-state-metrics:{port}", "metrics")))

    until("it reports two ready nodes", lambda: count("http-metrics", r'kube_node_status_condition.*"Ready",status="true"} 1') == 2)
    kubectl("create", "deployment", "counted", "--image=programs.test/workload:1", "--replicas=0")
    until("it reports a new Deployment", lambda: count("http-metrics", r'kube_deployment_status_observed_generation.*"counted"} 1'))
    until("no list or watch has failed", lambda: count("telemetry", 'result="success"') and not count("telemetry", 'result="error"'))


def cert_manager(directory: Path) -> None:
    offer_each(directory, "cert-manager-controller", "cert-manager-webhook", "cert-manager-cainjector")
    install(directory, "cert-manager")
    give_job("certificates")

    def is_issued(host: str) -> bool:
        for name, key in (("ca", r"ca\.crt"), ("leaf", r"tls\.crt")):
            (LAB / f"{name}.pem").write_bytes(base64.b64decode(field("default", "secret/site", f".data.{key}")))
        verify = ["openssl", "verify", "-CAfile", LAB / "ca.pem", "-verify_hostname", host, LAB / "leaf.pem"]
        return subprocess.run(verify, capture_output=True, check=False).returncode == 0

    until("its CA issues a certificate for an Ingress", lambda: is_issued("site.test"))
    kubectl("patch", "ingress/site", "--type=json", '--patch=[{"op": "add", "path": "/spec/tls/0/hosts/-", "value": "new.test"}]')
    until("it issues another for a new host", lambda: is_issued("new.test"))
    invalid = ["kubectl", "patch", "certificate/root", "--type=merge", '--patch={"spec": {"duration": "1s"}}']
    until("its webhook refuses an invalid Certificate", lambda: b"denied the request" in subprocess.run(invalid, capture_output=True, check=False).stderr)


def argo_cd(directory: Path) -> None:
    parts = ("", "-application-controller", "-applicationset-controller", "-repo-server")
    binaries = {f"usr/local/bin/argocd{part}": directory / "argocd" for part in parts}
    # The makers' image also turns off gRPC's DNS queries, for which the liveness probe would wait in a lab without resolvers.
    environment = ["PATH=/usr/local/bin:/bin", "ARGOCD_GPG_ENABLED=false", "GRPC_ENABLE_TXT_SERVICE_CONFIG=false"]
    offer("argocd", binaries | {"bin/git": Path("/usr/bin/git")}, {"Env": environment})
    offer("redis", {"bin/redis-server": directory / "redis-server"})
    offer_workload()
    repository = LAB / "git/app"
    subprocess.run(["git", "init", "--quiet", repository], check=True)

    def commit(deployment: str) -> None:
        text = kubectl("create", "deployment", deployment, "--image=programs.test/workload:1", "--dry-run=client", "-o", "yaml")
        (repository / "app.yaml").write_text(text)
        for words in (["add", "."], ["commit", "--quiet", "--message", deployment]):
            subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@programs.test", *words], cwd=repository, check=True)

    def runs_only(deployment: str) -> bool:
        is_healthy = field("argocd", "application/app", ".status['sync','health'].status") == "Synced Healthy"
        return is_healthy and field("synced", "deployments", ".items[*].metadata.name") == deployment

    commit("first")
    # It ends with the lab.
    subprocess.Popen(["git", "daemon", "--export-all", f"--listen={SWITCH}", f"--base-path={repository.parent}"], stderr=subprocess.DEVNULL)
    install(directory, "argocd", scoped=True)
    until("its pods are ready", lambda: kubectl("wait", "--namespace=argocd", "pods", "--all", "--for=condition=Ready"))
    give_job("application", repository=f"git://{SWITCH}/app")
    until("it deploys from Git", lambda: runs_only("first"))
    kubectl("delete", "--namespace=synced", "deployment/first")
    until("it restores a deleted Deployment", lambda: runs_only("first"))
    commit("second")
    kubectl("annotate", "--namespace=argocd", "application/app", "argocd.argoproj.io/refresh=normal")
    until("it follows a commit, and prunes", lambda: runs_only("second"))


def kubespawner(directory: Path) -> None:
    offer_workload()
    give_job("account", name="hub")
    environment = os.environ | {"KUBECONFIG": str(kubeconfig_of("hub", "hub"))}
    subprocess.run([directory / "bin/python", JOBS / "spawn.py"], env=environment, check=True, timeout=PATIENCE_SECONDS)


def opentofu(directory: Path) -> None:
    offer_workload()
    give_job("account", name="tofu")
    environment = os.environ | {"KUBE_CONFIG_PATH": str(kubeconfig_of("tofu", "tofu"))}
    (LAB / "tofu").mkdir()
    shutil.copy(JOBS / "main.tf", LAB / "tofu")

    def tofu(*words: str) -> None:
        command = [directory / "tofu", f"-chdir={LAB / 'tofu'}", *words, "-no-color"]
        subprocess.run(command, env=environment, capture_output=True, text=True, check=True, timeout=PATIENCE_SECONDS)

    tofu("init", f"-plugin-dir={directory / 'plugins'}")
    for replicas in "12":
        tofu("apply", "-auto-approve", f"-var=replicas={replicas}")
        tofu("plan", "-detailed-exitcode", f"-var=replicas={replicas}")
        until(f"it applies replicas={replicas}, and then plans no change", lambda: field("tofu", "deployment/app", ".status.readyReplicas") == replicas)
    tofu("destroy", "-auto-approve", "-var=replicas=2")
    until("it destroys its objects", lambda: not kubectl("get", "--namespace=tofu", "deployments,services,secrets", "-o", "name"))


def dashboard(directory: Path) -> None:
    """Sends the requests of Kubernetes Dashboard's pages to its server, with a user's token."""
    binary = (directory / "dashboard").resolve()
    # It reads its pages from beside the binary. The probe needs one.
    pages = {f"{str(binary.parent)[1:]}/public/en/index.html": "Dashboard"}
    publish(build("programs.test/dashboard:1", with_libraries(binary), pages, {"Entrypoint": [str(binary)]}))
    offer_workload()
    install(directory, "kubernetes-dashboard")
    kubectl("delete", "--namespace=kubernetes-dashboard", "deployment/dashboard-metrics-scraper", "--ignore-not-found")
    kubectl("patch", "--namespace=kubernetes-dashboard", "service/kubernetes-dashboard", '--patch={"spec": {"type": "NodePort"}}')
    port = field("kubernetes-dashboard", "service/kubernetes-dashboard", ".spec.ports[0].nodePort")
    give_job("account", name="team")
    login = "Authorization: Bearer " + kubectl("create", "token", "--namespace=team", "team")

    def page(path: str, method: str = "GET") -> Json:
        curl = ["curl", "--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*", "--max-time", "30", "--header", "@-"]
        request = ["--header", "Content-Type: application/json", "--request", method, f"https://{AGENT}:{port}/api/v1/{path}"]
        return json.loads(subprocess.run(curl + request, input=login, capture_output=True, text=True, check=True).stdout or "null")

    kubectl("create", "--namespace=team", "deployment", "shown", "--image=programs.test/workload:1")
    until("it shows a Deployment", lambda: page("deployment/team/shown")["pods"]["running"] == 1)
    pod = page("pod/team")["pods"][0]["objectMeta"]["name"]
    until("it shows a pod's log", lambda: any(line["content"] == "started" for line in page(f"log/team/{pod}")["logs"]))
    until("it shows the pod's Events", lambda: {"Scheduled", "Started"} <= {event["reason"] for event in page(f"pod/team/{pod}/event")["events"]})
    kinds = "configmap cronjob daemonset ingress job persistentvolumeclaim replicaset secret service statefulset".split()
    until("it lists the other kinds", lambda: not any(page(f"{kind}/team")["errors"] for kind in kinds))
    until("it shows no Secrets of others", lambda: "forbidden" in json.dumps(page("secret/kube-system")["errors"]))
    page("scale/deployment/team/shown?scaleBy=2", "PUT")
    until("it scales the Deployment", lambda: field("team", "deployment/shown", ".status.readyReplicas") == "2")
    page("_raw/deployment/namespace/team/name/shown", "DELETE")
    until("it deletes the Deployment", lambda: not page("pod/team")["pods"])


# For each subdirectory: the scenario, and the files that it needs.
ADD_ONS = {
    "kube-state-metrics": (kube_state_metrics, [MANIFESTS, "kube-state-metrics"]),
    "prometheus-operator": (prometheus_operator, [MANIFESTS, "prometheus-operator", "prometheus-config-reloader", "prometheus", "prometheus.version"]),
    "cert-manager": (cert_manager, [MANIFESTS, "cert-manager-controller", "cert-manager-webhook", "cert-manager-cainjector"]),
    "kubespawner": (kubespawner, ["bin/python"]),
    "opentofu": (opentofu, ["tofu", "plugins"]),
    "dashboard": (dashboard, [MANIFESTS, "dashboard"]),
    "argo-cd": (argo_cd, [MANIFESTS, "argocd", "redis-server"]),
}
