//! Restores from buckets that released versions wrote. `test/released/README.md` tells the stories of their clusters.

use std::net::Ipv4Addr;

use serde_json::Value;
use tempfile::TempDir;

use crate::released::unpacked;
use crate::running::{CONFIG, Server, coracle, get};

pub struct ReleasedBucket {
    archive: &'static str,
    folder: &'static str,
    /// It has the objects of the story.
    namespace: &'static str,
}

const SHOP: ReleasedBucket =
    ReleasedBucket { archive: "bucket-b1f8eaa6.tar.zst", folder: "production", namespace: "shop" };
pub const NOTES: ReleasedBucket =
    ReleasedBucket { archive: "bucket-5c0cf736.tar.zst", folder: "fixture", namespace: "notes" };

impl ReleasedBucket {
    /// Serves the bucket, and restores from `source` into `data`, without Nodes. The directory has a configuration for the bucket.
    pub fn restore(&self, source: &str) -> (TempDir, bucket::Server) {
        let directory = unpacked(self.archive);
        let bucket = bucket::Server::start(Ipv4Addr::LOCALHOST.into()).unwrap();
        bucket.load(&directory.path().join("bucket"), "").unwrap();
        let key = std::fs::read_to_string(directory.path().join("recovery.key")).unwrap();
        let recipient = key.lines().find_map(|line| line.strip_prefix("# public key: ")).unwrap();
        let settings = format!("{}snapshot-recipient: {recipient}\n", bucket.settings(self.folder));
        std::fs::write(directory.path().join(CONFIG), settings).unwrap();

        // Otherwise the restore would look for the servers of the story, at addresses that are somebody else's here.
        let data = directory.path().join("data");
        backup::rehearsal::mark(&data).unwrap();
        let words = ["snapshot", "restore", source, "--recovery-key=recovery.key", "--data-dir=data"];
        let output = coracle(directory.path(), &words).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        std::fs::remove_file(backup::rehearsal::mark_path(&data)).unwrap();
        (directory, bucket)
    }
}

/// Restores from `source`, and returns the ConfigMaps and Secrets of the story.
async fn restored(released: &ReleasedBucket, source: &str) -> Vec<String> {
    let (directory, _bucket) = released.restore(source);
    let directory = directory.path();
    std::fs::write(directory.join(CONFIG), "").unwrap();
    let mut server = Server::start(directory, &directory.join("data"));
    let client = server.client(directory).await;
    let mut found = Vec::new();
    for plural in ["configmaps", "secrets"] {
        let list = get(&client, &format!("/api/v1/namespaces/{}/{plural}", released.namespace)).await.unwrap();
        let list: Value = serde_json::from_str(&list).unwrap();
        let items = list["items"].as_array().unwrap().iter();
        for item in items.filter(|item| item["metadata"]["name"] != "kube-root-ca.crt") {
            let values = item["data"].as_object().into_iter().flatten().map(|(_, value)| value.as_str().unwrap());
            found.push(format!(
                "{plural}/{}={}",
                item["metadata"]["name"].as_str().unwrap(),
                String::from_iter(values)
            ));
        }
    }
    found
}

#[tokio::test]
async fn the_latest_state_is_that_of_the_restored_cluster() {
    let configmaps = ["configmaps/second=2", "configmaps/third=3"];
    let secrets = ["secrets/first=b25l", "secrets/second=dHdv", "secrets/third=dGhyZWU="];
    assert_eq!(restored(&SHOP, "--to=latest").await, [&configmaps[..], &secrets].concat());
}

#[tokio::test]
async fn a_moment_before_the_restore_has_the_rotated_key() {
    let expected = ["configmaps/first=1", "secrets/first=b25l", "secrets/second=dHdv"];
    assert_eq!(restored(&SHOP, "--to=2026-12-28T06:59:51Z").await, expected);
}

#[tokio::test]
async fn a_snapshot_is_found_by_its_name() {
    let expected = ["configmaps/first=1", "secrets/first=b25l"];
    assert_eq!(restored(&SHOP, "s3://backups/production/on-demand-a-1798441184").await, expected);
}

#[tokio::test]
async fn the_log_has_what_came_after_the_last_snapshot() {
    let [earlier, later, secret] =
        ["configmaps/in-snapshot=1", "configmaps/only-in-log=2", "secrets/secret=Zml4dHVyZQ=="];
    assert_eq!(restored(&NOTES, "s3://backups/fixture/fixture-server-1-1798759476").await, [earlier, secret]);
    assert_eq!(restored(&NOTES, "--to=latest").await, [earlier, later, secret]);
}
