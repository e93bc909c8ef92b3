//! Two development clusters side by side, from `up` to `down`. Each driver passes the same steps.

use anyhow::ensure;

use super::Laptop;
use crate::host::repository;
use crate::hosts::GATEWAY;
use crate::kubectl::eventually;

const OWN_KUBECONFIG: &str = "apiVersion: v1\nkind: Config\ncurrent-context: work\n\
    clusters: [{name: work, cluster: {server: 'https://work.example'}}]\n\
    contexts: [{name: work, context: {cluster: work, user: work}}]\nusers: [{name: work, user: {token: '0123'}}]\n";
/// What `down` must leave as it was. The kernel's counters and the bridge's timers change by themselves.
const STATE: &str = "ip -br address; ip route; nft --stateless list ruleset; cut -d' ' -f2 /proc/self/mounts; \
    grep -r . /proc/sys/net/ipv4/conf/all /proc/sys/net/ipv4/conf/eth0 /proc/sys/vm/overcommit_memory /proc/sys/kernel/panic; \
    ss -Hltu; find /sys/fs/cgroup /var/lib/coracle-dev /run -name '*coracle-*' ! -path /var/lib/coracle-dev; \
    kubectl config view --raw";

pub fn in_namespaces() -> anyhow::Result<()> {
    run(&Laptop::start("namespaces")?)
}

pub fn in_podman() -> anyhow::Result<()> {
    let laptop = Laptop::start("podman")?;
    // Podman keeps its own chains, mounts and forwarding from its first container on.
    laptop.up("first")?;
    laptop.sh("coracle dev down first")?;
    run(&laptop)
}

fn run(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.host.write("etc/kubeconfig", OWN_KUBECONFIG)?;
    laptop.host.write("etc/project/hello", "from the host")?;
    // A client of an earlier step could get this port, and the second cluster would then take another one.
    laptop.sh("echo 40080 >/proc/sys/net/ipv4/ip_local_reserved_ports")?;
    let before = laptop.sh(STATE)?;
    let processes = laptop.host.processes();
    let used = || {
        laptop.up("big --servers 3")?;
        laptop.up("dev --agents 1 --mount /etc/coracle/project:/project:ro")?;
        [inner_loop, registry, roaming, restart, failover].iter().try_for_each(|step| step(laptop))
    };
    used().inspect_err(|_| laptop.explain())?;
    let refusal = laptop.up("wrong -- --no-such-flag").err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("--no-such-flag"), "{refusal}");
    laptop.sh("coracle dev logs wrong | grep -e --no-such-flag")?;
    // kubectl still uses `big`, which the script of the failed `up` does not mean.
    let refusal = laptop.sh("coracle dev down").err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("`coracle dev down big`"), "{refusal}");
    let refusal = laptop.up("--servers 1 --yes").err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("nothing was changed") && refusal.contains("`coracle dev up big`"), "{refusal}");
    let said = laptop.sh("kubectl config use-context coracle-dev && coracle dev down && coracle dev down --all")?;
    ensure!(
        said.split_once("Removed the cluster dev.").is_some_and(|(_, rest)| rest.contains("cluster big.")),
        "{said}"
    );
    let after = laptop.sh(STATE)?;
    let only_in = |text: &str, other: &str| {
        text.lines().filter(|line| !other.lines().any(|same| same == *line)).collect::<Vec<_>>().join("\n")
    };
    ensure!(
        after == before,
        "the host has lost:\n{}\nand has got:\n{}",
        only_in(&before, &after),
        only_in(&after, &before)
    );
    eventually(|| {
        ensure!(laptop.host.processes() == processes, "processes are left: {}", laptop.sh("ps ax")?);
        Ok(())
    })
}

/// An image without a tag runs, answers on localhost in three ways, and changes.
fn inner_loop(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.sh("kubectl create deployment web --image=web --replicas=2")?;
    laptop.sh("kubectl create service nodeport web --tcp=8080 --node-port=30080")?;
    laptop.sh("kubectl expose deployment web --name=balanced --type=LoadBalancer --port=9000 --target-port=8080")?;
    laptop.sh("kubectl create ingress web --rule='web.localhost/*=web:8080'")?;
    laptop.until("kubectl get pods", "Err")?;
    laptop.sh(&format!("coracle dev load {}", laptop.web_archive("v1")?.display()))?;
    for target in ["localhost:30080", "localhost:9000", "-H Host:web.localhost localhost"] {
        laptop.until(&format!("curl -fsS -m 3 {target}/version"), "v1")?;
    }
    let listening = laptop.sh("ss -Hltu | awk '{print $5}'")?;
    ensure!(listening.lines().all(|address| address.starts_with("127.0.0.1:")), "{listening}");
    let said = laptop.sh(&format!("coracle dev load --restart {}", laptop.web_archive("v2")?.display()))?;
    ensure!(said.contains("Restarted deployment default/web"), "{said}");
    laptop.sh("kubectl rollout status deployment web --timeout=240s && kubectl delete service balanced")?;
    laptop.until("curl -fsS -m 3 localhost:30080/version", "v2")?;
    laptop.until("curl -s -m 3 localhost:9000; echo status $?", "status 7")
}

/// A pod from a pushed image reads a directory of the host, and knows the host's name.
fn registry(laptop: &Laptop) -> anyhow::Result<()> {
    let announced = laptop.sh("kubectl -n kube-public get configmap local-registry-hosting -o 'jsonpath={.data.*}'")?;
    let image = format!("{}/team/tools:1", announced.split('"').nth(1).unwrap_or_default());
    let archive = repository().join("build/images/busybox.tar");
    laptop.sh(&format!(
        "skopeo copy --quiet --dest-tls-verify=false oci-archive:{} docker://{image}",
        archive.display()
    ))?;
    let upload = format!("curl -s -X POST {}/v2/tools/blobs/uploads/", image.split('/').next().unwrap_or_default());
    let refusal = laptop.sh(&format!("setpriv --reuid=4242 {upload}"))?;
    ensure!(refusal.contains("DENIED"), "another user may push: {refusal}");

    let pod = serde_json::json!({"spec": {
        "volumes": [{"name": "project", "hostPath": {"path": "/project"}}],
        "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "tools", "image": image, "command": ["sh", "-c", "cat /project/hello; echo; sleep 3600"],
            "volumeMounts": [{"name": "project", "mountPath": "/project"}]}],
    }});
    laptop.sh(&format!("kubectl run tools --image={image} --overrides='{pod}'"))?;
    works(laptop)?;
    let host = laptop.sh("kubectl exec tools -- nslookup -type=a host.coracle.internal.")?;
    let address = host.rsplit(' ').next().unwrap_or_default();
    ensure!(laptop.sh("ip -br address")?.contains(&format!(" {address}/24")), "{host}");
    laptop.sh("kubectl exec tools -- ping -c 1 -W 5 host.coracle.internal")?;
    laptop.sh(&format!("kubectl exec tools -- ping -c 1 -W 5 {GATEWAY}")).map(drop)
}

/// Logs, exec, DNS, the pods' way to the API, and a port on localhost.
fn works(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.until("kubectl logs tools", "from the host")?;
    laptop.until("kubectl exec tools -- timeout 5 wget -qO- http://web:8080/version", "v2")?;
    laptop.until("kubectl exec tools -- nc -w 3 kubernetes.default 443 -e true", "")?;
    laptop.until("curl -fsS -m 3 localhost:30080/version", "v2")
}

/// The laptop gets another address, loses its network, and returns.
fn roaming(laptop: &Laptop) -> anyhow::Result<()> {
    let connect = |address: &str| {
        format!(
            "ip -4 address flush dev eth0 && ip address add {address}/24 dev eth0 && ip route add default via {GATEWAY}"
        )
    };
    laptop.sh(&connect("172.30.8.77"))?;
    works(laptop)?;
    laptop.sh(&format!("kubectl exec tools -- ping -c 1 -W 5 {GATEWAY}"))?;
    laptop.sh("ip -4 address flush dev eth0")?;
    works(laptop)?;
    laptop.sh(&connect(&laptop.host.address)).map(drop)
}

fn restart(laptop: &Laptop) -> anyhow::Result<()> {
    // The files of a user without root stay theirs.
    let log = "/var/lib/coracle-dev/clusters/dev/server-1.log";
    let pods = "kubectl get pods -l app=web --field-selector=status.phase=Running -o name";
    laptop.until("kubectl get pods -l app=web --no-headers | wc -l", "2")?;
    let before = laptop.sh(pods)?;
    laptop.sh(
        "kubectl create job work --image=web && kubectl wait job work --for=jsonpath={.status.ready}=1 --timeout=240s",
    )?;

    laptop.sh(&format!("coracle dev stop && chown 1000 {log}"))?;
    let listed = laptop.sh("coracle dev list | awk '{print $1, $NF}'")?;
    ensure!(listed == "NAME STATE\nbig running\ndev stopped", "{listed}");
    laptop.sh("coracle dev start")?;
    ensure!(laptop.sh(&format!("stat -c %u {log}"))? == "1000", "root has taken the log");
    works(laptop)?;

    laptop.sh("kubectl wait pod -l app=web --for=condition=Ready --timeout=240s")?;
    ensure!(laptop.sh(pods)? == before, "the pods are not the same");
    laptop.until(
        "kubectl get job work -o 'jsonpath=ready={.status.ready} ended={.status.failed}{.status.succeeded}.'",
        "ready=1 ended=.",
    )?;
    laptop.sh("kubectl delete job work").map(drop)
}

/// The other cluster wants the same port. Its pod leaves a server that loses its power.
fn failover(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.sh("kubectl config use-context coracle-big")?;
    for line in ["load /var/lib/coracle/web-v1.tar", "up big"] {
        let said = laptop.sh(&format!("coracle dev {line}"))?;
        ensure!(said.contains("cluster big"), "{line}: {said}");
    }
    let server = |command: &str| laptop.sh(&format!("coracle {command} | grep -o 'https://[0-9.:]*'"));
    ensure!(server("kubeconfig --kubeconfig $KUBECONFIG")? == server("dev kubeconfig big")?, "the kubeconfigs differ");
    laptop.sh("kubectl cordon server-2 server-3 && kubectl create deployment web --image=web")?;
    laptop.sh("kubectl create service nodeport web --tcp=8080 --node-port=30080")?;
    laptop.until("coracle dev ports big", "localhost:40080")?;
    laptop.until("curl -fsS -m 3 localhost:40080/version", "v1")?;
    laptop.sh("kubectl uncordon server-2 server-3 && coracle dev power off server-1 --cluster big")?;
    laptop.until("coracle dev list", "running without server-1")?;
    laptop.until("curl -fsS -m 3 localhost:40080/version", "v1")?;
    laptop.sh("coracle dev power on server-1 --cluster big")?;
    // The node may not have been missed yet.
    laptop.until("kubectl get --raw /api/v1/nodes/server-1/proxy/healthz", "ok")?;
    laptop.until("kubectl get node server-1", " Ready")?;
    laptop.until("curl -fsS -m 3 localhost:30080/version", "v2")
}
