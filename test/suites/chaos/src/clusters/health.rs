//! Decides whether a cluster is whole. It compares the API with containerd, the kernel's processes and real requests.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cri::RuntimeService as _;
use cri::v1::ContainerState;
use e2e::hosts::application::{CLUSTER_IP, LOAD_BALANCER_IP, SERVERS, VIP, pod_processes};
use e2e::hosts::{Host, traffic};
use hyper::Method;
use serde_json::Value;

const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// A running pod.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Instance {
    name: String,
    node: String,
    ip: String,
    uid: String,
    container: String,
}

/// Returns everything that is wrong.
pub async fn problems(hosts: &[Host]) -> Vec<String> {
    let checks = match list(hosts, "/api/v1/namespaces/default/pods").await {
        Ok(mut pods) => {
            // Evicted pods stay until the garbage collector takes them.
            pods.retain(|pod| !matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded")));
            let instances = pods.iter().map(reported).collect();
            let mut checks = vec![
                machines_are_ready(hosts).await,
                workloads_are_complete(hosts, &pods).await,
                runtimes_agree(hosts, &instances).await,
                each_pod_runs_once(hosts, &instances),
                endpoints_agree(hosts, &instances).await,
            ];
            if checks.iter().all(Result::is_ok) {
                checks.push(everything_answers(hosts, &instances));
            }
            checks
        }
        Err(error) => vec![Err(error)],
    };
    checks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect()
}

async fn get(server: &Host, path: &str) -> anyhow::Result<bytes::Bytes> {
    let call = async { server.target()?.connect().await?.call(Method::GET, path, "").await };
    let answer = tokio::time::timeout(ANSWER_LIMIT, call).await.context("no answer").flatten();
    answer.with_context(|| format!("{path} at {}", server.name))
}

async fn list(hosts: &[Host], path: &str) -> anyhow::Result<Vec<Value>> {
    let list: Value = serde_json::from_slice(&get(&hosts[0], path).await?)?;
    Ok(items(&list["items"]).cloned().collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(object: &Value, pointer: &str) -> String {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn all_ready(kind: &str, objects: &[Value]) -> anyhow::Result<()> {
    let is_ready = |object: &Value| {
        object["metadata"]["deletionTimestamp"].is_null()
            && items(&object["status"]["conditions"]).any(|is| is["type"] == "Ready" && is["status"] == "True")
    };
    let others: Vec<_> = objects.iter().filter(|o| !is_ready(o)).map(|o| text(o, "/metadata/name")).collect();
    ensure!(others.is_empty(), "these {kind} are not Ready, or terminating: {others:?}");
    Ok(())
}

fn reported(pod: &Value) -> Instance {
    Instance {
        name: text(pod, "/metadata/name"),
        node: text(pod, "/spec/nodeName"),
        ip: text(pod, "/status/podIP"),
        uid: text(pod, "/metadata/uid"),
        container: text(pod, "/status/containerStatuses/0/containerID"),
    }
}

async fn machines_are_ready(hosts: &[Host]) -> anyhow::Result<()> {
    for server in &hosts[..SERVERS] {
        get(server, "/readyz").await?;
    }
    let nodes = list(hosts, "/api/v1/nodes").await?;
    ensure!(nodes.len() == hosts.len(), "there are {} nodes", nodes.len());
    all_ready("nodes", &nodes)
}

async fn workloads_are_complete(hosts: &[Host], pods: &[Value]) -> anyhow::Result<()> {
    all_ready("pods", pods)?;
    for resource in ["deployments", "statefulsets"] {
        for workload in list(hosts, &format!("/apis/apps/v1/namespaces/default/{resource}")).await? {
            let name = text(&workload, "/metadata/name");
            let wanted = &workload["spec"]["replicas"];
            let status = &workload["status"];
            let count = pods.iter().filter(|pod| text(pod, "/metadata/labels/app") == name).count();
            let is_reported = status["readyReplicas"] == count && status["updatedReplicas"] == count;
            ensure!(*wanted == count && is_reported, "{name} has {count} of {wanted} pods, and the status {status}");
        }
    }
    Ok(())
}

async fn running(host: &Host) -> anyhow::Result<Vec<Instance>> {
    let socket = host.proc_dir().join("root/run/coracle/containerd/containerd.sock");
    let runtime = cri::RemoteRuntime::new(&format!("unix://{}", socket.display()))?;
    let mut instances = Vec::new();
    for container in runtime.list_containers(None).await? {
        if container.state() == ContainerState::ContainerRunning {
            let sandbox = runtime.pod_sandbox_status(&container.pod_sandbox_id).await?;
            let pod = sandbox.metadata.unwrap_or_default();
            let ip = sandbox.network.unwrap_or_default().ip;
            let container = format!("containerd://{}", container.id);
            instances.push(Instance { name: pod.name, node: host.name.clone(), ip, uid: pod.uid, container });
        }
    }
    Ok(instances)
}

async fn runtimes_agree(hosts: &[Host], reported: &BTreeSet<Instance>) -> anyhow::Result<()> {
    let mut real = BTreeSet::new();
    for host in hosts {
        real.extend(running(host).await.with_context(|| format!("containerd on {}", host.name))?);
    }
    let api: Vec<_> = reported.difference(&real).collect();
    let runtimes: Vec<_> = real.difference(reported).collect();
    ensure!(real == *reported, "only the API has {api:?}; only containerd has {runtimes:?}");
    Ok(())
}

/// Also finds containers that containerd has forgotten.
fn each_pod_runs_once(hosts: &[Host], pods: &BTreeSet<Instance>) -> anyhow::Result<()> {
    let mut running: Vec<String> = hosts.iter().flat_map(pod_processes).map(|process| process.pod).collect();
    running.sort();
    let names: Vec<&str> = pods.iter().map(|pod| pod.name.as_str()).collect();
    ensure!(running == names, "processes run for {running:?}, but the pods are {names:?}");
    Ok(())
}

async fn endpoints_agree(hosts: &[Host], pods: &BTreeSet<Instance>) -> anyhow::Result<()> {
    let slices = list(hosts, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices").await?;
    let slices = slices.iter().filter(|slice| slice["metadata"]["name"] != "kubernetes");
    let ready = slices.flat_map(|slice| items(&slice["endpoints"])).filter(|end| end["conditions"]["ready"] == true);
    let ready: BTreeSet<_> = ready.map(|end| (text(end, "/targetRef/name"), text(end, "/addresses/0"))).collect();
    let wanted: BTreeSet<_> = pods.iter().map(|pod| (pod.name.clone(), pod.ip.clone())).collect();
    ensure!(ready == wanted, "the ready endpoints are {ready:?} instead of {wanted:?}");
    Ok(())
}

fn everything_answers(hosts: &[Host], pods: &BTreeSet<Instance>) -> anyhow::Result<()> {
    for host in hosts {
        // A machine without pods asks by itself.
        let client = pod_processes(host).pop().map_or_else(|| host.proc_dir(), |process| process.proc_dir);
        traffic::from(&client, || answers_inside(pods)).with_context(|| format!("a client on {}", host.name))?;
    }
    let servers = hosts[..SERVERS].iter().map(|server| server.address.as_str());
    servers.chain([VIP, LOAD_BALANCER_IP]).try_for_each(|ip| leads_to_all_web_pods(ip, pods))
}

fn answers_inside(pods: &BTreeSet<Instance>) -> anyhow::Result<()> {
    for Instance { name, ip, .. } in pods {
        let answer = traffic::ask(ip, 8080)?;
        ensure!(answer == *name, "{answer} answers at the address of {name}");
        if name.starts_with("db-") {
            traffic::resolves(&format!("{name}.db"), ip)?;
        }
    }
    traffic::resolves("web", CLUSTER_IP)?;
    leads_to_all_web_pods(CLUSTER_IP, pods)
}

/// Asks until every pod has answered. No request may fail.
fn leads_to_all_web_pods(ip: &str, pods: &BTreeSet<Instance>) -> anyhow::Result<()> {
    let wanted: BTreeSet<String> = pods.iter().map(|pod| pod.name.clone()).filter(|n| n.starts_with("web-")).collect();
    let mut seen = BTreeSet::new();
    for _ in 0..100 {
        seen.insert(traffic::ask(ip, 80)?);
        if seen == wanted {
            return Ok(());
        }
    }
    anyhow::bail!("{ip} leads to {seen:?} instead of {wanted:?}")
}
