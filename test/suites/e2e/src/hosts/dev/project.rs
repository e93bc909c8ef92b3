//! A project describes its development cluster in a file, and changes that file while its pods run.

use anyhow::ensure;
use serde_json::json;

use super::Laptop;
use crate::host::repository;

const OWN_SETTINGS: &str = "max-pods: 77\n";
const FIRST_FILE: &str = "mounts: ['own:/etc/coracle', 'state:/project']\nmanifests: [pods.json]\n";
const MORE: &str = "agents: 1\nports: ['3000:9099', '3000:9099/udp']\nhost-services: [3000]\n\
    nodes: {agent-1: {labels: {node-role.kubernetes.io/worker: ''}}}\n";
const CONTAINERS: &str = "kubectl get pod web db -o 'jsonpath={..containerID}'";

pub fn in_namespaces() -> anyhow::Result<()> {
    run(&Laptop::start("namespaces")?)
}

pub fn in_podman() -> anyhow::Result<()> {
    run(&Laptop::start("podman")?)
}

fn run(laptop: &Laptop) -> anyhow::Result<()> {
    let steps = [create, grow, latest_image_wins, shut_down, remount_and_shrink];
    steps.iter().try_for_each(|step| step(laptop)).inspect_err(|_| laptop.explain())?;

    laptop.sh("coracle dev down --all")?;
    let own = laptop.sh("grep -r . /etc/coracle/own")?;
    ensure!(own == "/etc/coracle/own/config.yaml:max-pods: 77", "a node has written among the user's files: {own}");
    if laptop.driver == "podman" {
        let left = laptop.sh("podman volume ls --quiet; podman images --all --quiet")?;
        ensure!(left.is_empty(), "Podman keeps {left}");
    }
    Ok(())
}

fn apply(laptop: &Laptop, more: &str, flags: &str) -> anyhow::Result<String> {
    laptop.host.write("etc/dev.yaml", &format!("{FIRST_FILE}{more}"))?;
    laptop.up(&format!("--config /etc/coracle/dev.yaml {flags}"))
}

fn image_archive(name: &str) -> String {
    repository().join(format!("build/images/{name}.tar")).display().to_string()
}

fn create(laptop: &Laptop) -> anyhow::Result<()> {
    let pod = |name, spec| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    let ports = ["TCP", "UDP"].map(|protocol| json!({"containerPort": 8080, "hostPort": 9099, "protocol": protocol}));
    let web = json!({"containers": [{"name": "web", "image": "coracle.invalid/web:v1", "ports": ports}]});
    let volumes = [
        ("project", "/project", "Directory"),
        ("id", "/etc/machine-id", "File"),
        ("usr", "/usr/new", "DirectoryOrCreate"),
    ];
    let db = json!({
        "volumes": volumes.map(|(name, path, kind)| json!({"name": name, "hostPath": {"path": path, "type": kind}})),
        "containers": [{"name": "db", "image": "coracle.invalid/busybox:test",
            "command": ["sh", "-c", "trap 'echo saved >/project/db; exit' TERM; sleep 3600 & wait"],
            "volumeMounts": volumes.map(|(name, path, _)| json!({"name": name, "mountPath": path}))}],
    });
    laptop
        .host
        .write("etc/pods.json", &json!({"kind": "List", "items": [pod("web", web), pod("db", db)]}).to_string())?;
    laptop.host.write("etc/own/config.yaml", OWN_SETTINGS)?;
    laptop.host.write("etc/state/db", "")?;

    apply(laptop, "", "")?;
    laptop.sh(&format!("coracle dev load {} {}", image_archive("web-v1"), image_archive("busybox")))?;
    laptop.sh("kubectl wait pod web db --for=condition=Ready --timeout=120s")?;
    laptop.until("kubectl get node server-1 -o 'jsonpath={.status.capacity.pods}'", "77")?;
    laptop.until("curl -fsS -m 3 localhost:9099/version", "v1")
}

/// Neither a port, an agent, a setting nor a setting that fails restarts a pod.
fn grow(laptop: &Laptop) -> anyhow::Result<()> {
    let before = laptop.sh(CONTAINERS)?;
    apply(laptop, MORE, "")?;
    laptop.until("kubectl get node agent-1", "worker")?;
    laptop.until("coracle dev images | grep web:v1", "server-1, agent-1")?;
    laptop.until("kubectl exec db -- timeout 5 wget -qO- http://host.coracle.internal:3000/version", "v1")?;
    laptop.until("bash -c 'exec 3<>/dev/udp/127.0.0.1/3000; echo hello >&3; timeout 3 head -c 3 <&3'", "web")?;

    apply(laptop, MORE, "--set max-pods=88")?;
    let refusal = laptop.up("--set scheduler-config=/nowhere").err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("/nowhere") && refusal.contains("runs with its earlier settings"), "{refusal}");
    laptop.until("kubectl get nodes -o 'jsonpath={..capacity.pods}'", "88 88")?;
    laptop.until("curl -fsS -m 3 localhost:3000/version", "v1")?;
    ensure!(laptop.sh(CONTAINERS)? == before, "a pod has restarted");
    Ok(())
}

fn latest_image_wins(laptop: &Laptop) -> anyhow::Result<()> {
    const IMAGE: &str = "localhost:5001/app:dev";
    let copy = |name, target: &str| {
        format!("skopeo copy -q --dest-tls-verify=false oci-archive:{} {target}", image_archive(name))
    };
    laptop.sh(&copy("web-v1", &format!("docker-archive:/run/app.tar:{IMAGE}")))?;
    let load = "coracle dev load /run/app.tar";
    let push = copy("web-v2", &format!("docker://{IMAGE}"));

    for (pod, change, version) in [("first", load, "v1"), ("pushed", &push, "v2"), ("loaded", load, "v1")] {
        laptop.sh(&format!("{change} && kubectl run {pod} --image={IMAGE}"))?;
        laptop
            .until(&format!("kubectl get --raw /api/v1/namespaces/default/pods/{pod}:8080/proxy/version"), version)?;
    }
    Ok(())
}

fn shut_down(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.sh("coracle dev stop && grep saved /etc/coracle/state/db")?;
    if laptop.driver == "podman" {
        laptop.sh("podman system prune --all --force")?;
    }
    laptop.sh("coracle dev start")?;
    laptop.until("curl -fsS -m 3 localhost:3000/version", "v1")
}

fn remount_and_shrink(laptop: &Laptop) -> anyhow::Result<()> {
    let refusal = apply(laptop, "", "").err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("give --yes"), "{refusal}");

    laptop.sh("coracle dev shell -- touch /kept")?;
    apply(laptop, "", "--yes --mount /etc/coracle/state/db:/usr/share/dev-test/db:ro")?;
    laptop.sh("coracle dev shell -- cat /kept /usr/share/dev-test/db")?;
    let nodes = laptop.sh("kubectl get nodes -o name")?;
    ensure!(nodes == "node/server-1", "{nodes}");
    laptop.until("curl -fsS -m 3 localhost:9099/version", "v1")
}
