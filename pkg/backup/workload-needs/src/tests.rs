use std::path::Path;

use client::ObjectKey;
use serde_json::{Value, json};

use super::*;

fn volume(name: &str, mut spec: Value, phase: &str) -> Value {
    spec["claimRef"] = json!({"namespace": "photos", "name": name});
    json!({"kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec, "status": {"phase": phase}})
}

fn at(path: &str) -> Value {
    json!({"hostPath": {"path": path}})
}

/// A workload in the namespace `photos` with one volume, and further fields of its mount.
fn workload(kind: &str, mut source: Value, mut mount: Value) -> Value {
    (source["name"], mount["name"]) = ("v".into(), "v".into());
    let pod = json!({"volumes": [source], "containers": [{"volumeMounts": [mount]}]});
    let spec = match kind {
        "Pod" => pod,
        "CronJob" => json!({"jobTemplate": {"spec": {"template": {"spec": pod}}}}),
        _ => json!({"replicas": 0, "template": {"spec": pod}}),
    };
    json!({"kind": kind, "metadata": {"namespace": "photos", "name": "app"}, "spec": spec})
}

fn writer(kind: &str, path: &str) -> Value {
    workload(kind, at(path), json!({}))
}

fn reader(path: &str) -> Value {
    workload("Deployment", at(path), json!({"readOnly": true}))
}

fn with(mut object: Value, patch: &Value) -> Value {
    apimachinery::patch::merge_patch(&mut object, patch).unwrap();
    object
}

fn on_node(node: &str) -> Value {
    let requirement = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [requirement]}]}}}})
}

/// The first other user of the directory of `sorter/media`, which is `/var/lib/media/all` on the node `a`.
fn other_user(objects: &[Value], is_empty: bool) -> Option<String> {
    let traits = NodeTraits { labels: [("disk".into(), "ssd".into())].into(), addresses: vec!["192.0.2.1".into()] };
    let claim = ObjectKey::new("sorter", "media");
    let path = Path::new("/var/lib/media/all/");
    let directory = Directory { path, node: "a", traits: &traits, volume: "own", claim: &claim, is_empty };
    StorageUsers::of(objects).sharing(&directory).next().map(|user| user.name.to_string())
}

#[test]
fn every_way_to_a_directory_is_listed() {
    let own = "/var/lib/media/all";
    let selecting = |labels| json!({"spec": {"template": {"spec": {"nodeSelector": labels}}}});
    for object in [
        volume("other", at(own), "Bound"),
        volume("other", at("/var/lib//media/./all/"), "Released"),
        volume("other", at("/var/lib/media/x/../all"), "Available"),
        volume("other", json!({"local": {"path": "/var/lib/media/all/2030"}}), "Bound"),
        volume("other", at("/var/lib/media"), "Bound"),
        with(volume("other", at(own), "Bound"), &on_node("a")),
        volume("other", json!({"nfs": {"server": "192.0.2.1", "path": own}}), "Bound"),
        volume(
            "other",
            json!({"csi": {"driver": "nfs", "volumeAttributes": {"server": "a.lan", "share": own}}}),
            "Bound",
        ),
        volume("other", json!({"csi": {"driver": "directories", "volumeHandle": own}}), "Bound"),
        workload("Deployment", json!({"ofNextYear": {"where": own}}), json!({})),
        workload("Deployment", at("/var/lib/media"), json!({"subPath": "all", "readOnly": true})),
        writer("CronJob", own),
        writer("StatefulSet", "/var/lib/media"),
        writer("DaemonSet", "/var/lib/media"),
        writer("Pod", "/"),
        reader("/var/lib/media/all/2030"),
        with(writer("Deployment", own), &selecting(json!({"disk": "ssd"}))),
        with(writer("DaemonSet", own), &selecting(json!({"coracle.io/stopped-by-recovery": "true"}))),
    ] {
        assert!(other_user(std::slice::from_ref(&object), false).is_some(), "{object}");
    }
}

#[test]
fn harmless_neighbours_are_no_users() {
    let own = "/var/lib/media/all";
    let system = json!({"metadata": {"namespace": "kube-system"}});
    let controlled_by = |kind| json!({"metadata": {"ownerReferences": [{"kind": kind, "controller": true}]}});
    for object in [
        volume("own", at(own), "Bound"),
        volume("other", at("/var/lib/media/all-2"), "Bound"),
        with(volume("other", at(own), "Bound"), &on_node("b")),
        with(volume("other", at(own), "Bound"), &json!({"metadata": {"annotations": {"coracle.io/data-node": "b"}}})),
        volume("other", json!({"nfs": {"server": "192.0.2.2", "path": own}}), "Bound"),
        volume("other", json!({"iscsi": {"iqn": "iqn.2030-01.test:a"}}), "Bound"),
        reader("/"),
        reader("/var/lib"),
        writer("DaemonSet", "/"),
        with(writer("DaemonSet", "/var/lib/media"), &system),
        with(with(writer("Pod", "/var/lib/media"), &system), &controlled_by("DaemonSet")),
        workload("Deployment", at("/var/lib/media"), json!({"subPath": "other"})),
        with(writer("Deployment", own), &json!({"spec": {"template": {"spec": {"nodeSelector": {"disk": "hdd"}}}}})),
        with(writer("Pod", own), &json!({"spec": {"nodeName": "b"}})),
        with(writer("Pod", own), &json!({"status": {"phase": "Succeeded"}})),
        with(writer("ReplicaSet", own), &controlled_by("Deployment")),
    ] {
        assert_eq!(other_user(std::slice::from_ref(&object), false), None, "{object}");
    }
}

#[test]
fn a_volume_on_a_parent_directory_counts_unless_its_pods_only_read() {
    let parent = volume("all", at("/var/lib/media"), "Bound");
    let user = |kind, mount| workload(kind, json!({"persistentVolumeClaim": {"claimName": "all"}}), mount);
    let mut objects = vec![parent, user("Deployment", json!({"readOnly": true}))];
    assert_eq!(other_user(&objects, false), None);

    objects.push(user("CronJob", json!({})));
    assert_eq!(other_user(&objects, false).unwrap(), "the PVC photos/all (PersistentVolume all)");
    assert_eq!(other_user(&objects, true), None, "an empty directory has no files of theirs");
}

#[test]
fn a_workload_is_named_before_its_pod_and_shares_nothing_with_its_own_pvc() {
    let objects = [writer("Pod", "/var/lib/media"), writer("Deployment", "/var/lib/media")];
    assert_eq!(other_user(&objects, false).unwrap(), "the Deployment photos/app");

    let mut owner = writer("Pod", "/var/lib/media");
    owner["spec"]["volumes"].as_array_mut().unwrap().push(json!({"persistentVolumeClaim": {"claimName": "media"}}));
    assert!(other_user(std::slice::from_ref(&owner), false).is_some(), "its PVC is a namesake");
    owner["metadata"]["namespace"] = "sorter".into();
    assert_eq!(other_user(&[owner], false), None);
}
