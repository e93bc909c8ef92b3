//! `coracle settings set` on one server. The scenarios with hosts cover several.

use serde_json::json;

use crate::lab::{LabServer, write};
use crate::running::CONFIG;

#[tokio::test]
async fn a_wrong_value_changes_nothing() {
    let mut lab = LabServer::start().await;
    write(&lab.path("policy"), "kind: Other");
    let before = lab.run("settings list").unwrap();

    let cases = [
        ("log-archive=true", "need --etcd-s3"),
        ("enable-admission-plugins=Nothing", "no admission plugin"),
        ("store-quota=1Ki", "bytes already"),
        ("cluster-domain=a/b", "must be a DNS name"),
        ("tls-san=https://a", "neither a DNS name"),
        ("vip-spread=true", "--vip"),
        ("service-cidr=10.99.0.0/16", "is in use"),
        ("cluster-dns=10.1.1.1", "is not in --service-cidr"),
        ("audit-policy-file=policy audit-log-path=-", "--audit-policy-file"),
    ];
    for (pairs, expected) in cases {
        let error = lab.run(&format!("settings set snapshot-retention=9 {pairs}")).unwrap_err();
        assert!(error.contains(expected), "{pairs}: {error}");
    }
    assert_eq!(lab.run("settings list").unwrap(), before);

    write(&lab.path(CONFIG), "store-quota: 1Ki");
    lab.restart("data").await;
    let listed = lab.run("settings list").unwrap();
    assert!(listed.starts_with(&before) && listed.contains("bytes already"), "{listed}");

    write(&lab.path(CONFIG), "service-cidr: 10.99.0.0/16");
    let error = lab.run("settings server --disable-agent --data-dir=data").unwrap_err();
    assert!(error.contains("service-cidr 10.43.0.0/16 is in use"), "{error}");
}

#[tokio::test]
async fn a_command_overrules_the_file_until_that_is_edited() {
    let mut lab = LabServer::start().await;
    let node_port = async |lab: &LabServer| {
        let client = client::from_kubeconfig(&lab.path("kubeconfig")).await.unwrap();
        let service = json!({"metadata": {"name": "a"}, "spec": {"type": "NodePort", "ports": [{"port": 1}]}});
        let path = "/api/v1/namespaces/default/services?dryRun=All";
        client::raw::send(&client, "POST", path, &service).await.unwrap()["spec"]["ports"][0]["nodePort"].clone()
    };
    write(&lab.path(CONFIG), "service-node-port-range: 30001");
    lab.restart("data").await;

    lab.run("settings set service-node-port-range=30002").unwrap();
    assert_eq!(node_port(&lab).await, 30002);
    assert!(lab.run("settings list").unwrap().contains("has 30001 as service-node-port-range in its files"));

    for (file, expected) in [("30001", 30002), ("30003", 30003), ("", 30002)] {
        write(&lab.path(CONFIG), &format!("service-node-port-range: {file}"));
        lab.restart("data").await;
        assert_eq!(node_port(&lab).await, expected, "{file}");
    }
}

#[tokio::test]
async fn a_secret_is_neither_shown_nor_stored_as_text() {
    const SECRET: &str = "the-secret-of-a-bucket";
    let mut lab = LabServer::start().await;
    let said = lab.run(&format!("settings set etcd-s3-secret-key={SECRET}")).unwrap();
    lab.run("secrets-encrypt rotate-keys").unwrap();
    lab.restart("data").await;

    let listed = lab.run("settings list -o json").unwrap();
    assert!(listed.contains("etcd-s3-secret-key") && !(said + &listed).contains(SECRET), "{listed}");
    let found = std::process::Command::new("grep").args(["-rl", SECRET]).arg(lab.path("")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    assert_eq!(lab.run("settings --get etcd-s3-secret-key server --data-dir=data").unwrap().trim(), SECRET);
}

#[tokio::test]
async fn a_restore_brings_the_snapshots_values_and_keeps_later_additions() {
    let mut lab = LabServer::start().await;
    lab.run("settings set snapshot-retention=7").unwrap();
    lab.run("snapshot save --data-dir=data").unwrap();
    lab.run("settings set snapshot-retention=8 volume-backups=true").unwrap();
    let snapshot = only_snapshot(&lab);

    for (data, has_backups) in [("blank", "false"), ("data", "true")] {
        lab.stop();
        lab.run(&format!("snapshot restore {} --data-dir={data}", snapshot.display())).unwrap();
        lab.restart(data).await;

        let get = |key: &str| lab.run(&format!("settings --get {key} server --data-dir={data}")).unwrap();
        assert_eq!([get("snapshot-retention").trim(), get("volume-backups").trim()], ["7", has_backups], "{data}");
    }
}

#[tokio::test]
async fn a_restore_does_not_end_the_encryption_of_the_pod_network() {
    let mut lab = LabServer::start().await;
    lab.run("settings set flannel-backend=host-gw").unwrap();
    lab.run("snapshot save --data-dir=data").unwrap();
    lab.run("settings set flannel-backend=wireguard-native").unwrap();
    let snapshot = only_snapshot(&lab);

    lab.stop();
    lab.run(&format!("snapshot restore {} --data-dir=data", snapshot.display())).unwrap();
    lab.restart("data").await;
    assert!(lab.run("settings list").unwrap().contains("wireguard-native"));

    lab.run("settings set flannel-backend=host-gw").unwrap();
    assert!(!lab.run("settings list").unwrap().contains("wireguard-native"));
}

fn only_snapshot(lab: &LabServer) -> std::path::PathBuf {
    let snapshots = std::fs::read_dir(lab.path("data/snapshots")).unwrap();
    snapshots.map(|entry| entry.unwrap().path()).find(|path| path.is_file()).unwrap()
}
