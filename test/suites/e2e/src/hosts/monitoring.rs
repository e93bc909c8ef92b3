//! A real Prometheus with our rules, and with the ServiceMonitors and rules of kube-prometheus.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::s3::{self, Outside};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{GATEWAY, Host, traffic};
use crate::host::{repository, shell, work_dir};
use crate::kubectl::{Kubectl, eventually};
use crate::resolver::{FORWARDED_NAME, OutsideResolver};

/// Variable with the directory `manifests` of kube-prometheus.
const MANIFESTS: &str = "KUBE_PROMETHEUS";
const LOOKUP: Duration = Duration::from_secs(2);
/// The permissions that Prometheus has there.
const ACCESS: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [''], resources: [nodes/metrics], verbs: [get]}
- {apiGroups: [''], resources: [nodes, services, endpoints, pods], verbs: [get, list, watch]}
- {nonResourceURLs: [/metrics, /metrics/slis], verbs: [get]}
";
/// Neither its pod nor its standby copy is on the server that stops.
const APPLICATION: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {coracle.io/standby-node: server-1}}
spec: {storageClassName: standby, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeSelector: {kubernetes.io/hostname: agent-1}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers: [{name: web, image: 'coracle.invalid/web:v1', volumeMounts: [{name: data, mountPath: /data}]}]
";
/// Each has a value on a cluster that has started a pod.
const SERVED: [&str; 19] = [
    "apiserver_request:availability30d{verb='all'} > 0.99",
    "apiserver_client_certificate_expiration_seconds_count{job='apiserver'} > 0",
    "rest_client_requests_total{job='kube-controller-manager'}",
    "workqueue_depth{job='kube-controller-manager'}",
    "process_cpu_seconds_total{job='kube-scheduler'}",
    "scheduler_scheduling_attempt_duration_seconds_count{job='kube-scheduler'} > 0",
    "scheduler_pod_scheduling_sli_duration_seconds_count{job='kube-scheduler'} > 0",
    "kubelet_node_name{node='agent-1'}",
    "sum(kubelet_running_pods) == 1",
    "sum(kubelet_running_containers{container_state='running'}) == 1",
    "kubelet_pod_start_duration_seconds_count > 0",
    "kubelet_pod_worker_duration_seconds_count > 0",
    "kubelet_cgroup_manager_duration_seconds_count > 0",
    "kubelet_runtime_operations_total{operation_type='run_podsandbox'}",
    "count(kubelet_certificate_manager_client_ttl_seconds > 86400) == 4",
    "count(kubelet_certificate_manager_server_ttl_seconds > 86400) == 4",
    "storage_operation_duration_seconds_count",
    "volume_manager_total_volumes{plugin_name='kubernetes.io/projected'} == 1",
    "count(count by (job) (up)) == 4",
];

pub fn alerts() -> anyhow::Result<()> {
    let manifests = PathBuf::from(std::env::var_os(MANIFESTS).with_context(|| format!("{MANIFESTS} is not set"))?);
    let (bucket, settings) = s3::start()?;
    let config = settings
        + &s3::recovery_key("recovery.key")?.1
        + "snapshot-schedule-cron: '@every 5s'\nlog-archive: true\nlog-archive-interval: 1s\nvolume-backups: true\n";
    explained(hosts(3, 1)?, |hosts| {
        hosts[..3].iter().try_for_each(|server| server.write("etc/config.yaml", &config))?;
        start(hosts, 3, "")?;
        let k = hosts[0].kubectl()?;
        step("an application has traffic and copies", || application(&hosts[0], &k))?;
        let _prometheus = prometheus(&hosts[0], &k, &manifests)?;
        let (of_problems, others): (Vec<_>, Vec<_>) =
            dashboard()?.into_iter().partition(|query| query.starts_with("max by (area, reason, subject)"));
        step("all metrics have values", || {
            SERVED.into_iter().map(str::to_owned).chain(others).try_for_each(has_value)
        })?;
        // Its backups would fail too, in the steps with a fault.
        k.run("annotate persistentvolumeclaim data coracle.io/backup=none")?;
        step("a healthy cluster raises no alert", || {
            has_value("count(count_over_time(up[5m]) >= 15) == count(up)".to_owned())?;
            let down = query("up == 0")?;
            let raised = query("max_over_time(ALERTS[20s])")?;
            ensure!(down.is_empty() && raised.is_empty(), "down: {down:?}; alerts: {raised:?}");
            Ok(())
        })?;
        hosts[2].terminate()?;
        step("a stopped server raises its alert", || {
            raised(&["CoracleProblem", "CoracleServerUnreachable", "KubeletInstanceUnreachable"])?;
            of_problems.into_iter().try_for_each(has_value)
        })?;
        hosts[2].relaunch()?;
        drop(bucket);
        step("a failed backup raises its alert", || raised(&["CoracleBackupFailing", "CoracleProblem"]))?;
        k.until("get events --field-selector reason=SnapshotUploadFailed -o name", |names| !names.is_empty()).map(drop)
    })
}

/// Gives the dashboard's panels of the gateway, DNS and volumes something to show.
fn application(server: &Host, k: &Kubectl) -> anyhow::Result<()> {
    k.apply(APPLICATION)?;
    k.run("expose pod web --port=80 --target-port=8080")?;
    k.run("create ingress web --rule='web.example/*=web:80'")?;
    eventually(|| shell(&format!("curl -sSf -m 2 -H Host:web.example http://{}/hostname", server.address)))?;

    let resolver = OutsideResolver::start((GATEWAY, 0))?;
    k.apply(&resolver.manifest()?)?;
    eventually(|| traffic::from(&server.proc_dir(), || traffic::resolves_within(FORWARDED_NAME, GATEWAY, LOOKUP)))?;

    server.coracle("backup now")?;
    k.run("wait --for=condition=StandbyCopy persistentvolumeclaim/data").map(drop)
}

fn read(file: &Path) -> anyhow::Result<Value> {
    Ok(serde_saphyr::from_str(&fs::read_to_string(file).with_context(|| file.display().to_string())?)?)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The queries of our dashboard.
fn dashboard() -> anyhow::Result<Vec<String>> {
    let dashboard = read(&repository().join("docs/monitoring-dashboard.json"))?;
    let targets = items(&dashboard["panels"]).flat_map(|panel| items(&panel["targets"]));
    Ok(targets.filter_map(|target| target["expr"].as_str()).map(str::to_owned).collect())
}

/// The jobs that the Prometheus operator makes of a ServiceMonitor. It finds kubelets by their Nodes.
fn jobs(monitor: &Value, access: &Value) -> Vec<Value> {
    let spec = &monitor["spec"];
    let name = monitor["metadata"]["name"].as_str().unwrap_or_default();
    let of_service = |label: &str| format!("__meta_kubernetes_service_label_{}", label.replace(['.', '/', '-'], "_"));
    let keep = |label: String, value: &Value| json!({"action": "keep", "source_labels": [label], "regex": value});
    let job = |(at, endpoint): (usize, &Value)| {
        let mut discovery = access.clone();
        let mut steps = Vec::new();
        if name == "kubelet" {
            discovery["role"] = json!("node");
            steps.push(json!({"target_label": "job", "replacement": name}));
            steps.push(json!({"target_label": "metrics_path", "source_labels": ["__metrics_path__"]}));
        } else {
            (discovery["role"], discovery["namespaces"]) =
                (json!("endpoints"), json!({"names": spec["namespaceSelector"]["matchNames"]}));
            let selector = spec["selector"]["matchLabels"].as_object().into_iter().flatten();
            steps.extend(selector.map(|(label, value)| keep(of_service(label), value)));
            steps.push(keep("__meta_kubernetes_endpoint_port_name".to_owned(), &endpoint["port"]));
            steps.push(json!({"target_label": "job", "source_labels": [of_service(spec["jobLabel"].as_str().unwrap_or_default())]}));
        }
        let drop = |rule: &Value| json!({"action": rule["action"], "regex": rule["regex"], "source_labels": rule["sourceLabels"]});
        let tls = match endpoint["tlsConfig"]["serverName"].as_str() {
            Some(server) => json!({"ca_file": access["tls_config"]["ca_file"], "server_name": server}),
            None => json!({"insecure_skip_verify": true}),
        };
        json!({
            "job_name": format!("{name}/{at}"), "scheme": endpoint["scheme"].as_str().unwrap_or("http"),
            "metrics_path": endpoint["path"].as_str().unwrap_or("/metrics"), "honor_labels": endpoint["honorLabels"] == true,
            "authorization": access["authorization"], "tls_config": tls, "kubernetes_sd_configs": [discovery],
            "relabel_configs": steps, "metric_relabel_configs": Vec::from_iter(items(&endpoint["metricRelabelings"]).map(drop)),
        })
    };
    items(&spec["endpoints"]).enumerate().map(job).collect()
}

fn prometheus(server: &Host, k: &Kubectl, manifests: &Path) -> anyhow::Result<Outside> {
    k.apply(ACCESS)?;
    k.run("create clusterrolebinding prometheus --clusterrole=prometheus --serviceaccount=default:default")?;
    let access = json!({
        "api_server": format!("https://{}:6443", server.address),
        "authorization": {"credentials": k.run("create token default")?.trim()},
        "tls_config": {"ca_file": server.dir.join("data/server/tls/server-ca.crt")},
    });
    let mut scrapes = Vec::new();
    for name in ["Apiserver", "CoreDNS", "KubeControllerManager", "KubeScheduler", "Kubelet"] {
        scrapes.extend(jobs(
            &read(&manifests.join(format!("kubernetesControlPlane-serviceMonitor{name}.yaml")))?,
            &access,
        ));
    }
    let mut groups = Vec::new();
    for file in
        [manifests.join("kubernetesControlPlane-prometheusRule.yaml"), repository().join("docs/monitoring-rules.yaml")]
    {
        // Without their own intervals, groups are evaluated as often as the targets are read.
        groups.extend(
            items(&read(&file)?["spec"]["groups"]).map(|group| json!({"name": group["name"], "rules": group["rules"]})),
        );
    }
    let rules = work_dir().join("rules.yaml");
    let config = work_dir().join("prometheus.yaml");
    fs::write(&rules, json!({"groups": groups}).to_string())?;
    let global = json!({"scrape_interval": "3s", "evaluation_interval": "3s"});
    fs::write(&config, json!({"global": global, "rule_files": [rules], "scrape_configs": scrapes}).to_string())?;
    let mut command = Command::new("prometheus");
    command.current_dir(work_dir()).arg("--web.listen-address=127.0.0.1:9090").arg("--config.file").arg(config);
    Outside::start("prometheus", &mut command)
}

/// The labels of the series that a query finds.
fn query(text: &str) -> anyhow::Result<Vec<Value>> {
    let mut curl = Command::new("curl");
    let output = curl
        .args(["-sS", "--data-urlencode", &format!("query={text}"), "http://127.0.0.1:9090/api/v1/query"])
        .output()?;
    let answer: Value = serde_json::from_slice(&output.stdout).context("Prometheus does not answer")?;
    ensure!(answer["status"] == "success", "{answer}");
    Ok(items(&answer["data"]["result"]).map(|series| series["metric"].clone()).collect())
}

fn has_value(text: String) -> anyhow::Result<()> {
    eventually(|| query(&text)?.pop().with_context(|| format!("{text} has no value"))).map(drop)
}

/// Waits until exactly these alerts are pending or firing.
fn raised(expected: &[&str]) -> anyhow::Result<()> {
    eventually(|| {
        let alerts = query("ALERTS")?;
        let names: BTreeSet<&str> = alerts.iter().filter_map(|alert| alert["alertname"].as_str()).collect();
        ensure!(names.iter().eq(expected), "the alerts are {names:?}");
        Ok(())
    })
}
