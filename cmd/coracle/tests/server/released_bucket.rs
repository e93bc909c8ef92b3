//! Restores from a bucket that a released version wrote. `test/released/README.md` tells the story of its cluster.

use std::net::Ipv4Addr;
use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;

use crate::released::unpacked;
use crate::running::{CONFIG, Server, coracle, get};

/// The unpacked files, with a configuration for the bucket that serves them.
fn served() -> (TempDir, bucket::Server) {
    let directory = unpacked("bucket-b1f8eaa6.tar.zst");
    let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    load(&directory.path().join("bucket"), "", &bucket);
    std::fs::write(directory.path().join(CONFIG), bucket.settings("production")).unwrap();
    (directory, bucket)
}

fn load(directory: &Path, prefix: &str, bucket: &bucket::Server) {
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let key = format!("{prefix}{}", entry.file_name().display());
        let metadata = entry.metadata().unwrap();
        if metadata.is_dir() {
            load(&entry.path(), &format!("{key}/"), bucket);
        } else {
            let bytes = std::fs::read(entry.path()).unwrap().into();
            let modified = metadata.modified().unwrap().try_into().unwrap();
            bucket.state().objects.insert(key, bucket::Object { bytes, modified });
        }
    }
}

/// Restores from `source`, and returns the ConfigMaps and Secrets of the namespace `shop`.
async fn restored(source: &str) -> Vec<String> {
    let (directory, _bucket) = served();
    let directory = directory.path();
    let words = ["snapshot", "restore", source, "--recovery-key=recovery.key", "--data-dir=data"];
    let output = coracle(directory, &words).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    std::fs::write(directory.join(CONFIG), "").unwrap();
    let mut server = Server::start(directory, &directory.join("data"));
    let client = server.client(directory).await;
    let mut found = Vec::new();
    for plural in ["configmaps", "secrets"] {
        let list = get(&client, &format!("/api/v1/namespaces/shop/{plural}")).await.unwrap();
        let list: Value = serde_json::from_str(&list).unwrap();
        let line = |item: &Value| format!("{plural}/{}={}", item["metadata"]["name"], item["data"]["value"]);
        found.extend(list["items"].as_array().unwrap().iter().map(|item| line(item).replace('"', "")));
    }
    found
}

#[tokio::test]
async fn the_latest_state_is_that_of_the_restored_cluster() {
    let configmaps = ["configmaps/second=2", "configmaps/third=3"];
    let secrets = ["secrets/first=b25l", "secrets/second=dHdv", "secrets/third=dGhyZWU="];
    assert_eq!(restored("--to=latest").await, [&configmaps[..], &secrets].concat());
}

#[tokio::test]
async fn a_moment_before_the_restore_has_the_rotated_key() {
    let expected = ["configmaps/first=1", "secrets/first=b25l", "secrets/second=dHdv"];
    assert_eq!(restored("--to=2026-12-28T06:59:51Z").await, expected);
}

#[tokio::test]
async fn a_snapshot_is_found_by_its_name() {
    let expected = ["configmaps/first=1", "secrets/first=b25l"];
    assert_eq!(restored("s3://backups/production/on-demand-a-1798441184").await, expected);
}
