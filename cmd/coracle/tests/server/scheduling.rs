//! The scheduler with a configuration file: within the server, and as a process of its own.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use kube::runtime::wait::await_condition;
use serde_json::{Value, json};

use crate::running::{CONFIG, NO_AGENT, NO_CONTROLLERS, NO_SCHEDULER, Server, coracle};

/// The default profile spreads pods; the other one fills nodes.
const PROFILES: &str = "
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles:
- schedulerName: default-scheduler
- schedulerName: fill-nodes
  plugins: { score: { disabled: [{ name: '*' }], enabled: [{ name: NodeResourcesFit }] } }
  pluginConfig:
  - { name: NodeResourcesFit, args: { scoringStrategy: { type: MostAllocated, resources: [{ name: cpu }] } } }
";

async fn create(client: &client::Client, path: &str, object: Value) {
    client::raw::send(client, "POST", path, &object).await.unwrap();
}

/// Creates a pod that tolerates nodes without a kubelet.
async fn create_pod(client: &client::Client, name: &str, scheduler: &str, requests: Value) {
    let container = json!({ "name": "c", "image": "i", "resources": { "requests": requests, "limits": requests } });
    let spec =
        json!({ "schedulerName": scheduler, "containers": [container], "tolerations": [{ "operator": "Exists" }] });
    create(client, "/api/v1/namespaces/default/pods", json!({ "metadata": { "name": name }, "spec": spec })).await;
}

/// An extender that refuses every node except `large`, and counts the questions.
fn extender() -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            let mut line = String::new();
            let mut length = 0;
            while line != "\r\n" {
                line.clear();
                stream.read_line(&mut line).unwrap();
                if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().unwrap();
                }
            }
            stream.read_exact(&mut vec![0; length]).unwrap();
            count.fetch_add(1, Ordering::Relaxed);
            let body = r#"{ "NodeNames": ["large"], "FailedNodes": { "small": "taken" } }"#;
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            stream.get_mut().write_all((head + body).as_bytes()).unwrap();
        }
    });
    (port, asked)
}

/// Waits until the pod is bound, and returns its node.
async fn node_of(client: &client::Client, name: &str) -> String {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let node = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    let bound = await_condition(pods, name, |pod: Option<&Pod>| pod.and_then(node).is_some());
    let pod = tokio::time::timeout(std::time::Duration::from_secs(30), bound).await;
    pod.expect("the pod is bound in time").unwrap().as_ref().and_then(node).unwrap()
}

/// Gives nodes, and lets both profiles decide.
async fn check(client: &client::Client) {
    create(client, "/api/v1/namespaces/default/serviceaccounts", json!({ "metadata": { "name": "default" } })).await;
    for name in ["large", "small"] {
        let allocatable = json!({ "cpu": if name == "large" { "10" } else { "2" }, "memory": "4Gi", "pods": "9" });
        let status = json!({ "allocatable": allocatable, "capacity": allocatable });
        create(client, "/api/v1/nodes", json!({ "metadata": { "name": name }, "status": status })).await;
    }
    create_pod(client, "spread", "default-scheduler", json!({ "cpu": "1" })).await;
    assert_eq!(node_of(client, "spread").await, "large");
    create_pod(client, "unknown", "somebody-else", json!({ "cpu": "1" })).await;
    create_pod(client, "fill", "fill-nodes", json!({ "cpu": "1" })).await;
    assert_eq!(node_of(client, "fill").await, "small");
    let unknown = client::raw::get(client, "/api/v1/namespaces/default/pods/unknown").await.unwrap();
    let unknown: Value = serde_json::from_str(&unknown).unwrap();
    assert_eq!((&unknown["spec"]["nodeName"], &unknown["status"]["conditions"]), (&Value::Null, &Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn profiles_within_the_server() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(CONFIG), "scheduler-config: scheduler.yaml\n").unwrap();
    let (port, asked) = extender();
    let extender = format!(
        "extenders: [{{ urlPrefix: 'http://127.0.0.1:{port}', filterVerb: filter, nodeCacheCapable: true, \
         managedResources: [{{ name: example.com/gpu, ignoredByScheduler: true }}] }}]"
    );
    std::fs::write(directory.path().join("scheduler.yaml"), format!("{PROFILES}{extender}")).unwrap();
    let mut server = Server::start_with(directory.path(), &directory.path().join("data"), &[NO_AGENT, NO_CONTROLLERS]);
    let client = server.client(directory.path()).await;
    check(&client).await;
    assert_eq!(asked.load(Ordering::Relaxed), 0, "these pods do not concern the extender");
    create_pod(&client, "gpu", "fill-nodes", json!({ "cpu": "1", "example.com/gpu": "1" })).await;
    assert_eq!(node_of(&client, "gpu").await, "large");
    assert_eq!(asked.load(Ordering::Relaxed), 1);
}

/// A process that ends with the test.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // It may have stopped already, which the test reports.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn profiles_of_a_scheduler_alone() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(CONFIG), "").unwrap();
    let data = directory.path().join("data");
    let mut server = Server::start_with(directory.path(), &data, &[NO_AGENT, NO_CONTROLLERS, NO_SCHEDULER]);
    let client = server.client(directory.path()).await;
    let connection = "clientConnection: { kubeconfig: kubeconfig, qps: 100 }\nleaderElection: { leaderElect: false }\n";
    std::fs::write(directory.path().join(CONFIG), format!("{PROFILES}{connection}")).unwrap();
    let process =
        coracle(directory.path(), &["scheduler"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let _scheduler = Ended(process);
    check(&client).await;
}

#[test]
fn faults_of_the_file_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let refusal = |words: &[&str], text: &str| {
        std::fs::write(directory.path().join("scheduler.yaml"), text).unwrap();
        let output = coracle(directory.path(), words).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let file = directory.path().join(CONFIG);
    std::fs::write(&file, "scheduler-config: scheduler.yaml\n").unwrap();
    let kubeconfig = format!("{PROFILES}clientConnection: {{ kubeconfig: a }}");
    for (text, expected) in [
        (
            PROFILES.replace("name: cpu", "nam: cpu").as_str(),
            "scoringStrategy.resources[0].nam: Forbidden: unknown field",
        ),
        (&kubeconfig, "clientConnection.kubeconfig: Forbidden"),
    ] {
        let error = refusal(&["server"], text);
        assert!(error.contains("--scheduler-config") && error.contains(expected), "{error}");
    }
    std::fs::write(&file, "apiVersion: kubescheduler.config.k8s.io/v1beta3\nkind: KubeSchedulerConfiguration").unwrap();
    let error = refusal(&["scheduler"], "");
    assert!(error.contains("apiVersion: Unsupported value"), "{error}");
}
