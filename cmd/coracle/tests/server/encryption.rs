//! Secrets are encrypted in the store and in snapshots.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams, PostParams};
use serde_json::json;

use crate::released::unpacked;
use crate::running::{CONFIG, Server, coracle};

/// The value, and what JSON and protobuf make of it.
const CANARY: [&str; 2] = ["the-canary-sings-here", "dGhlLWNhbmFyeS1zaW5ncy1oZXJl"];

fn run(directory: &Path, words: &[&str]) -> String {
    let output = coracle(directory, words).arg("--kubeconfig=kubeconfig").output().unwrap();
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn create_canary(client: &client::Client) {
    let secret = json!({ "metadata": { "name": "canary" }, "stringData": { "key": CANARY[0] } });
    let secrets: Api<Secret> = Api::namespaced(client.clone(), "default");
    secrets.create(&PostParams::default(), &serde_json::from_value(secret).unwrap()).await.unwrap();
}

async fn all_data(client: &client::Client) -> BTreeMap<String, String> {
    let secrets = Api::<Secret>::all(client.clone()).list(&ListParams::default()).await.unwrap();
    let entry =
        |Secret { metadata, data, .. }| (format!("{:?}/{:?}", metadata.namespace, metadata.name), format!("{data:?}"));
    secrets.into_iter().map(entry).collect()
}

/// The files below a directory that have the canary. Snapshots are unpacked.
fn files_with_canary(directory: &Path) -> Vec<String> {
    let has_canary = |bytes: &[u8]| CANARY.iter().any(|text| String::from_utf8_lossy(bytes).contains(text));
    let mut found = Vec::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files_with_canary(&path));
        }
        let Ok(bytes) = std::fs::read(&path) else { continue };
        let records = backup::archive::read(&bytes[..]).into_iter().flat_map(|archive| archive.state.range(b"", None));
        if has_canary(&bytes) || records.into_iter().any(|record| has_canary(record.body())) {
            found.push(path.display().to_string());
        }
    }
    found
}

#[tokio::test]
async fn a_new_cluster_writes_no_secret_in_plain_text() {
    let directory = tempfile::TempDir::new().unwrap();
    let directory = directory.path();
    let data = directory.join("data");
    std::fs::write(directory.join(CONFIG), "").unwrap();
    let mut server = Server::start(directory, &data);
    let client = server.client(directory).await;
    create_canary(&client).await;
    let before = all_data(&client).await;
    run(directory, &["snapshot", "save", "--data-dir=data"]);
    assert_eq!(files_with_canary(directory), [""; 0]);

    drop(server);
    let snapshot = std::fs::read_dir(data.join("snapshots")).unwrap().next().unwrap().unwrap().path();
    let restoring = coracle(directory, &["snapshot", "restore", "--data-dir=restored"]).arg(snapshot).status();
    assert!(restoring.unwrap().success());
    let mut server = Server::start(directory, &directory.join("restored"));
    assert_eq!(all_data(&server.client(directory).await).await, before);
    assert_eq!(files_with_canary(directory), [""; 0]);
}

#[tokio::test]
async fn the_secrets_of_a_release_are_encrypted_and_survive_kills_during_rotations() {
    let directory = unpacked("v1-93dd8ba.tar.zst");
    let directory = directory.path();
    let data = directory.join("data");
    let mut server = Server::start(directory, &data);
    let client = server.client(directory).await;
    create_canary(&client).await;
    let before = all_data(&client).await;
    // Thirty of a user, the join tokens, and the canary.
    assert_eq!(before.len(), 32);
    assert!(run(directory, &["secrets-encrypt", "status"]).contains("Secrets are not encrypted"));
    let strict = ["secrets-encrypt", "status", "--require-encryption", "--kubeconfig=kubeconfig"];
    assert_eq!(coracle(directory, &strict).output().unwrap().status.code(), Some(1));
    assert_ne!(files_with_canary(directory), [""; 0]);

    run(directory, &["secrets-encrypt", "enable"]);
    assert_eq!(files_with_canary(directory), [""; 0]);
    assert_eq!(all_data(&client).await, before);

    // The server dies after this many Secrets have their new key.
    for rewritten in [1, 15, 32] {
        use futures::StreamExt as _;
        let secrets = Api::<Secret>::all(server.client(directory).await);
        let version = secrets.list(&ListParams::default()).await.unwrap().metadata.resource_version.unwrap();
        let changes = secrets.watch(&kube::api::WatchParams::default(), &version).await.unwrap();
        let mut rotating =
            coracle(directory, &["secrets-encrypt", "rotate-keys", "--kubeconfig=kubeconfig"]).spawn().unwrap();
        assert_eq!(changes.take(rewritten).count().await, rewritten);
        drop(server);
        rotating.kill().and_then(|()| rotating.wait()).unwrap();
        server = Server::start(directory, &data);
        assert_eq!(all_data(&server.client(directory).await).await, before, "killed after {rewritten}");
        // Otherwise the next rotation would only finish this one, and rewrite fewer Secrets.
        run(directory, &["secrets-encrypt", "enable"]);
    }
    run(directory, &["secrets-encrypt", "rotate-keys"]);
    assert!(run(directory, &["secrets-encrypt", "status"]).contains("32 of 32"));
    assert_eq!(files_with_canary(directory), [""; 0]);
}
