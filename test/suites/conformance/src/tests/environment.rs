//! Environment variables of containers.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{check_process, output, printing, with};
use crate::kinds::{CONFIG_MAP, Kind, NODE, SECRET, SERVICE};
use crate::logs::staying;
use crate::samples::{BUSYBOX, idle};

tests!(environment:
    config_map_key, config_map, config_map_with_prefixes, secret_key, secret, secret_with_prefixes, name_and_address,
    uid, host_ip, host_ips, resources, resources_of_the_node, services, composed, in_a_command, in_arguments,
);

/// Starts a pod whose environment MUST contain these variables.
async fn has(
    cluster: &Cluster,
    container: Value,
    expected: impl Fn(&Value) -> Vec<(String, Value)>,
) -> anyhow::Result<()> {
    // Without a shell, which would drop unusual names.
    check_process(cluster, with(idle(), container), "environ", |pod, variables| {
        for (name, value) in expected(pod) {
            let variable = format!("{name}={}", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            ensure!(variables.contains(&variable.as_str()), "the environment MUST have {variable}: {variables:#?}");
        }
        Ok(())
    })
    .await
}

fn pairs(all: &[(&str, &str)]) -> Vec<(String, Value)> {
    all.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect()
}

/// The object `settings`, as data of a ConfigMap or of a Secret.
async fn settings(cluster: &Cluster, kind: Kind) -> anyhow::Result<()> {
    let field = if kind.plural == "secrets" { "stringData" } else { "data" };
    let data = json!({"data-1": "value-1", "data_2": "value-2"});
    cluster.of(kind).create(&json!({"metadata": {"name": "settings"}, field: data})).await.map(drop)
}

async fn key(cluster: &Cluster, kind: Kind, reference: &str) -> anyhow::Result<()> {
    settings(cluster, kind).await?;
    let source = json!({reference: {"name": "settings", "key": "data-1"}});
    let variables = json!({"env": [{"name": "DATA", "valueFrom": source}]});
    has(cluster, variables, |_| pairs(&[("DATA", "value-1")])).await
}

async fn all(cluster: &Cluster, kind: Kind, reference: &str) -> anyhow::Result<()> {
    settings(cluster, kind).await?;
    let sources = json!({"envFrom": [{reference: {"name": "settings"}}]});
    has(cluster, sources, |_| pairs(&[("data-1", "value-1"), ("data_2", "value-2")])).await
}

async fn with_prefixes(cluster: &Cluster, kind: Kind, reference: &str) -> anyhow::Result<()> {
    const PREFIXES: [&str; 4] = ["p_", "1-", "!#$%&'()*+,", "~{|}"];
    settings(cluster, kind).await?;
    let sources = PREFIXES.map(|prefix| json!({"prefix": prefix, reference: {"name": "settings"}}));
    has(cluster, json!({"envFrom": sources}), |_| {
        PREFIXES.iter().map(|prefix| (format!("{prefix}data-1"), json!("value-1"))).collect()
    })
    .await
}

async fn config_map_key(cluster: &Cluster) -> anyhow::Result<()> {
    key(cluster, CONFIG_MAP, "configMapKeyRef").await
}

async fn config_map(cluster: &Cluster) -> anyhow::Result<()> {
    all(cluster, CONFIG_MAP, "configMapRef").await
}

async fn config_map_with_prefixes(cluster: &Cluster) -> anyhow::Result<()> {
    with_prefixes(cluster, CONFIG_MAP, "configMapRef").await
}

async fn secret_key(cluster: &Cluster) -> anyhow::Result<()> {
    key(cluster, SECRET, "secretKeyRef").await
}

async fn secret(cluster: &Cluster) -> anyhow::Result<()> {
    all(cluster, SECRET, "secretRef").await
}

async fn secret_with_prefixes(cluster: &Cluster) -> anyhow::Result<()> {
    with_prefixes(cluster, SECRET, "secretRef").await
}

/// A variable with a field of the pod.
fn field(name: &str, path: &str) -> Value {
    json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
}

async fn name_and_address(cluster: &Cluster) -> anyhow::Result<()> {
    let variables = [
        field("POD_NAME", "metadata.name"),
        field("POD_NAMESPACE", "metadata.namespace"),
        field("POD_IP", "status.podIP"),
    ];
    has(cluster, json!({"env": variables}), |pod| {
        vec![
            ("POD_NAME".to_owned(), json!("one")),
            ("POD_NAMESPACE".to_owned(), json!(cluster.unique)),
            ("POD_IP".to_owned(), pod["status"]["podIP"].clone()),
        ]
    })
    .await
}

async fn uid(cluster: &Cluster) -> anyhow::Result<()> {
    let variables = json!({"env": [field("POD_UID", "metadata.uid")]});
    has(cluster, variables, |pod| vec![("POD_UID".to_owned(), pod["metadata"]["uid"].clone())]).await
}

async fn host_ip(cluster: &Cluster) -> anyhow::Result<()> {
    let variables = json!({"env": [field("HOST_IP", "status.hostIP")]});
    has(cluster, variables, |pod| vec![("HOST_IP".to_owned(), pod["status"]["hostIP"].clone())]).await
}

async fn host_ips(cluster: &Cluster) -> anyhow::Result<()> {
    let variables = json!({"env": [field("HOST_IPS", "status.hostIPs")]});
    has(cluster, variables, |pod| {
        let ips = pod["status"]["hostIPs"].as_array().into_iter().flatten().filter_map(|ip| ip["ip"].as_str());
        vec![("HOST_IPS".to_owned(), json!(ips.collect::<Vec<_>>().join(",")))]
    })
    .await
}

/// Variables with the container's requests and limits.
fn resource_variables() -> Value {
    let variable =
        |name: &str, resource: &str| json!({"name": name, "valueFrom": {"resourceFieldRef": {"resource": resource}}});
    json!([
        variable("CPU_REQUEST", "requests.cpu"),
        variable("CPU_LIMIT", "limits.cpu"),
        variable("MEMORY_REQUEST", "requests.memory"),
        variable("MEMORY_LIMIT", "limits.memory"),
    ])
}

async fn resources(cluster: &Cluster) -> anyhow::Result<()> {
    let resources =
        json!({"requests": {"cpu": "250m", "memory": "32Mi"}, "limits": {"cpu": "1250m", "memory": "64Mi"}});
    let container = json!({"env": resource_variables(), "resources": resources});
    // Rounded up to whole cores.
    let expected =
        [("CPU_REQUEST", "1"), ("CPU_LIMIT", "2"), ("MEMORY_REQUEST", "33554432"), ("MEMORY_LIMIT", "67108864")];
    has(cluster, container, |_| pairs(&expected)).await
}

/// A container without limits can use the whole node.
async fn resources_of_the_node(cluster: &Cluster) -> anyhow::Result<()> {
    let nodes = cluster.of(NODE).items("").await?;
    let cpu = nodes[0]["status"]["allocatable"]["cpu"].as_str().context("a node MUST have CPUs")?.to_owned();
    let print = printing("echo $CPU_LIMIT; [ $MEMORY_LIMIT -gt 1000000 ] && echo much");
    let output = output(cluster, with(print, json!({"env": resource_variables()})), json!({})).await?;
    ensure!(output.trim() == format!("{cpu}\nmuch"), "the limits MUST be those of the node: {output}");
    Ok(())
}

async fn services(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({"ports": [{"port": 8765, "targetPort": 8080}]});
    let service = cluster.of(SERVICE).create(&json!({"metadata": {"name": "fooservice"}, "spec": spec})).await?;
    let ip = service["spec"]["clusterIP"].as_str().context("a ClusterIP")?.to_owned();
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
    let url = format!("tcp://{host}:8765");
    let expected = [
        ("FOOSERVICE_SERVICE_HOST", &*ip),
        ("FOOSERVICE_SERVICE_PORT", "8765"),
        ("FOOSERVICE_PORT", &url),
        ("FOOSERVICE_PORT_8765_TCP_PORT", "8765"),
        ("FOOSERVICE_PORT_8765_TCP_PROTO", "tcp"),
        ("FOOSERVICE_PORT_8765_TCP", &url),
        ("FOOSERVICE_PORT_8765_TCP_ADDR", &ip),
    ];
    has(cluster, json!({}), |_| pairs(&expected)).await
}

async fn composed(cluster: &Cluster) -> anyhow::Result<()> {
    let variables = json!({"env": [
        {"name": "FOO", "value": "foo-value"}, {"name": "BAR", "value": "bar-value"},
        {"name": "FOOBAR", "value": "$(FOO);;$(BAR)"},
    ]});
    has(cluster, variables, |_| pairs(&[("FOOBAR", "foo-value;;bar-value")])).await
}

/// Runs a container whose command or arguments contain a variable.
async fn expands(cluster: &Cluster, words: Value) -> anyhow::Result<()> {
    let variables = json!({"name": "main", "image": BUSYBOX, "env": [{"name": "TEST_VAR", "value": "test-value"}]});
    let output = output(cluster, with(variables, words), json!({})).await?;
    ensure!(output.trim() == "test-value", "the variable MUST be replaced by its value: {output}");
    Ok(())
}

async fn in_a_command(cluster: &Cluster) -> anyhow::Result<()> {
    expands(cluster, json!({"command": ["sh", "-c", staying("echo '$(TEST_VAR)'")]})).await
}

async fn in_arguments(cluster: &Cluster) -> anyhow::Result<()> {
    expands(cluster, json!({"command": ["sh", "-c"], "args": [staying("echo '$(TEST_VAR)'")]})).await
}
