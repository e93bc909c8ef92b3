//! The binary as etcd and kube-apiserver, started the way controller-runtime's envtest does it.

use std::path::Path;
use std::process::{Child, Command};

use client::raw::{get, send};
use pki::{CertificateAuthority, KeyPair, Kubeconfig, Sans, UserAuth};
use serde_json::json;

use crate::running::{reserve_port, until};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn start(directory: &Path, line: &str, collects_garbage: bool) -> Process {
    let mut words = line.split(' ');
    let mut command = Command::new(directory.join(words.next().unwrap()));
    command.args(words).current_dir(directory).env("CORACLE_ENVTEST_GC", collects_garbage.to_string());
    Process(command.spawn().unwrap())
}

/// Writes the server's files, and returns a client. No key of a CA reaches the disk.
async fn credentials(directory: &Path, port: u16) -> client::Client {
    let authority = CertificateAuthority::generate("envtest").unwrap();
    let names = Sans { hostnames: Vec::new(), ips: vec![[127, 0, 0, 1].into()] };
    let serving = authority.issue_server("localhost", &[], &names).unwrap();
    let admin = authority.issue_client("admin", &["system:masters"]).unwrap();
    let kubeconfig = Kubeconfig {
        server: &format!("https://127.0.0.1:{port}"),
        ca_pem: &authority.cert_pem(),
        cluster: "envtest",
        user: "admin",
        auth: UserAuth::Certificate(&admin),
    };
    for (name, text) in [
        ("apiserver.crt", serving.cert_pem()),
        ("apiserver.key", serving.key_pem()),
        ("ca.crt", authority.cert_pem()),
        ("sa.key", KeyPair::generate().unwrap().to_pem()),
        ("kubeconfig", kubeconfig.to_string()),
    ] {
        std::fs::write(directory.join(name), text).unwrap();
    }
    client::from_kubeconfig(&directory.join("kubeconfig")).await.unwrap()
}

async fn is_missing(client: &client::Client, path: &str) -> bool {
    matches!(get(client, path).await, Err(kube::Error::Api(status)) if status.code == 404)
}

#[tokio::test]
async fn nothing_but_the_api_runs_until_a_variable_asks_for_garbage_collection() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    assert!(Command::new(env!("CARGO_BIN_EXE_coracle")).arg("envtest").arg(directory).status().unwrap().success());
    let reserved = [reserve_port(), reserve_port()];
    let [store, port] = reserved.each_ref().map(|socket| socket.local_addr().unwrap().port());
    let client = credentials(directory, port).await;
    let _etcd = start(directory, &format!("etcd --data-dir=data --listen-client-urls=http://127.0.0.1:{store}"), false);
    until("the store listens", async || std::net::TcpStream::connect(("127.0.0.1", store)).is_ok()).await;
    let line = format!(
        "kube-apiserver --authorization-mode=RBAC --bind-address=127.0.0.1 --secure-port={port} --cert-dir=. \
         --etcd-servers=http://127.0.0.1:{store} --client-ca-file=ca.crt --service-account-signing-key-file=sa.key"
    );
    let server = start(directory, &line, false);
    until("the server is healthy", async || get(&client, "/healthz").await.is_ok()).await;

    // A quota without a status limits nothing.
    let quota = json!({"metadata": {"name": "none"}, "spec": {"hard": {"configmaps": "0"}}});
    send(&client, "POST", "/api/v1/namespaces/default/resourcequotas", &quota).await.unwrap();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "1"});
    let orphan = json!({"metadata": {"name": "orphan", "ownerReferences": [owner]}});
    send(&client, "POST", CONFIG_MAPS, &orphan).await.unwrap();
    send(&client, "POST", "/api/v1/namespaces", &json!({"metadata": {"name": "ends"}})).await.unwrap();
    send(&client, "DELETE", "/api/v1/namespaces/ends", &json!({})).await.unwrap();
    assert!(get(&client, "/api/v1/namespaces/ends").await.unwrap().contains("Terminating"));
    assert!(is_missing(&client, "/api/v1/namespaces/default/serviceaccounts/default").await);

    drop(server);
    let _server = start(directory, &line, true);
    until("the server is back", async || get(&client, "/api/v1/namespaces/default/resourcequotas/none").await.is_ok())
        .await;
    for path in [&format!("{CONFIG_MAPS}/orphan"), "/api/v1/namespaces/ends"] {
        until(&format!("{path} is gone"), async || is_missing(&client, path).await).await;
    }
}
