//! After the loss of all machines, the backups of a volume that a released version wrote return on a new node.
//! `test/released/README.md` describes them.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use client::raw::send;
use pki::{Pki, PkiOptions};
use serde_json::{Value, json};
use testkit::HANG_LIMIT;

use crate::released::unpacked;
use crate::released_bucket::NOTES;
use crate::running::{NO_AGENT, NO_SCHEDULER, Server, coracle, get};
use crate::volume_node::VolumeNode;

const NAMESPACE: &str = "/api/v1/namespaces/notes";

/// Removes the pods of the old node, before any controller can try to reach it. A restore would wait for their Deployment.
async fn forget_the_old_machine(directory: &Path) {
    let mut server = Server::start(directory, &directory.join("data"));
    let client = server.client(directory).await;
    send(&client, "DELETE", "/apis/apps/v1/namespaces/notes/deployments", &json!({})).await.unwrap();
    send(&client, "DELETE", &format!("{NAMESPACE}/pods"), &json!({ "gracePeriodSeconds": 0 })).await.unwrap();
}

/// Runs `coracle volume restore` with these arguments.
async fn restore(directory: &Path, server: &Server, arguments: &[&str]) {
    let words = [&["volume", "restore", "--kubeconfig=kubeconfig", "--data-dir=data"], arguments].concat();
    let output = tokio::process::Command::from(coracle(directory, &words)).kill_on_drop(true).output();
    let output = tokio::time::timeout(HANG_LIMIT, output).await;
    let output = output.unwrap_or_else(|_| panic!("the restore hangs\n{}", server.log())).unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), server.log());
}

/// The directory of a claim's volume.
async fn directory_of(claim: &str, client: &client::Client, node: &VolumeNode) -> PathBuf {
    let read = async |path: String| serde_json::from_str::<Value>(&get(client, &path).await.unwrap()).unwrap();
    let claim = read(format!("{NAMESPACE}/persistentvolumeclaims/{claim}")).await;
    let volume = read(format!("/api/v1/persistentvolumes/{}", claim["spec"]["volumeName"].as_str().unwrap())).await;
    node.path(volume["spec"]["local"]["path"].as_str().unwrap())
}

/// What both backups have besides the contents of files.
fn assert_attributes(volume: &Path) {
    let metadata = |name: &str| fs::metadata(volume.join(name)).unwrap();
    let db = metadata("db");
    assert_eq!((db.uid(), db.gid(), db.mode() & 0o7777), (999, 998, 0o640));

    let mut note = [0; 16];
    let length = rustix::fs::getxattr(volume.join("db"), "user.note", &mut note[..]).unwrap();
    assert_eq!(&note[..length], b"kept");

    assert_eq!(metadata("hard-link").ino(), metadata("sub/deep/random").ino());
    assert_eq!(fs::read_link(volume.join("link")).unwrap(), Path::new("sub/numbers"));
    assert_eq!(fs::read_dir(volume.join("empty")).unwrap().count(), 0);

    let sparse = metadata("sparse");
    assert!(sparse.len() >= 2 << 20 && sparse.blocks() * 512 < 1 << 20, "the hole is kept: {sparse:?}");
}

/// A node takes a stamp that it cannot read for none, so a running cluster would hide that.
#[test]
fn a_released_stamp_is_read() {
    let directory = unpacked("bucket-5c331791.tar.zst");
    let found = volume_copy::holdings::list(&directory.path().join("data/storage"), &[], true).unwrap();
    assert_eq!(found.len(), 1, "{found:?}");

    let stamp = found[0].held.stamp.as_ref().unwrap();
    assert_eq!(stamp.volume, "pvc-ae59662a-4a74-4b35-967b-d3fd4dfc9589");
    assert_eq!((stamp.claim.namespace.as_str(), stamp.claim.name.as_str()), ("notes", "data"));
    assert_eq!((stamp.version.cluster.as_str(), stamp.version.epoch), ("f7a35fd8774b69d5", 0));
}

#[tokio::test]
async fn both_backups_of_a_volume_are_restored() {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("SKIPPED: needs root, to restore the owners of files");
    }
    let (directory, _bucket) = NOTES.restore("--to=latest");
    let directory = directory.path();
    forget_the_old_machine(directory).await;

    let names = PkiOptions { hostnames: vec!["localhost".to_owned()], ips: vec![Ipv4Addr::LOCALHOST.into()] };
    let keys = Pki::load_or_create(&directory.join("data/server/tls"), &names).unwrap();
    let node = VolumeNode::start(&keys.server_ca(), directory.join("node"));
    let mut server = Server::start_with(directory, &directory.join("data"), &[NO_AGENT, NO_SCHEDULER]);
    let client = server.client(directory).await;
    send(&client, "POST", "/api/v1/nodes", &node.object("new")).await.unwrap();

    restore(directory, &server, &["--namespace=notes", "data"]).await;
    let second = directory_of("data", &client, &node).await;
    let sums = Command::new("sha256sum").arg("-c").arg(directory.join("volume.sha256")).current_dir(&second).output();
    let sums = String::from_utf8(sums.unwrap().stdout).unwrap();
    assert_eq!(sums.matches(": OK\n").count(), 8, "{sums}");
    assert!(!second.join("removed").exists());
    assert_attributes(&second);

    restore(directory, &server, &["--namespace=notes", "data", "--as=earlier", "--time=2026-12-31T23:24:35Z"]).await;
    let first = directory_of("earlier", &client, &node).await;
    let numbers: String = (1..=200_000).map(|number| format!("{number}\n")).collect();
    assert_eq!(fs::read_to_string(first.join("db")).unwrap(), "first\n");
    assert!(fs::read_to_string(first.join("sub/numbers")).unwrap() == numbers);
    assert!(first.join("removed").exists() && !first.join("added").exists());
    assert_attributes(&first);
}
