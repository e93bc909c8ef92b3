//! Parts of volumes, and many volumes in one pod.

use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::Cluster;
use crate::case::{Case, READABLE};
use crate::kinds::{CONFIG_MAP, REPLICATION_CONTROLLER, SECRET};
use crate::samples::controller;

/// Number of pods, and number of ConfigMaps that each of them mounts.
const MANY: usize = 50;
const PODS: u32 = 5;

cases! { mounts(cluster):
    part_of_a_config_map: part("key", json!({"configMap": {"name": "object"}}), "value");
    part_of_a_secret: part("key", json!({"secret": {"secretName": "object"}}), "value");
    part_of_fields: part("downward/podname", json!({"downwardAPI": {"items": [
        {"path": "downward/podname", "fieldRef": {"fieldPath": "metadata.name"}},
    ]}}), "one");
    part_of_a_projection: part("projected/key", json!({"projected": {"sources": [
        {"configMap": {"name": "object", "items": [{"key": "key", "path": "projected/key"}]}},
    ]}}), "value");
    part_over_a_file: over_files();
    of_several_types: of_several_types();
    many: many(cluster).await?;
}

fn case() -> Case {
    let object = |field: &str| json!({"metadata": {"name": "object"}, field: {"key": "value"}});
    Case::new("one").with(CONFIG_MAP, object("data")).with(SECRET, object("stringData"))
}

/// A single file of a volume next to the whole volume.
fn part(path: &str, volume: Value, content: &str) -> Case {
    case().mounts_part("/part", path, volume).shares("/volume", "").reads("/part", READABLE, content).reads(
        &format!("/volume/{path}"),
        READABLE,
        content,
    )
}

/// One file is from the image, the other is created by the runtime for each pod.
fn over_files() -> Case {
    case()
        .mounts_part("/etc/passwd", "key", json!({"configMap": {"name": "object"}}))
        .shares("/etc/resolv.conf", "key")
        .reads("/etc/passwd", READABLE, "value")
        .reads("/etc/resolv.conf", READABLE, "value")
}

fn of_several_types() -> Case {
    case()
        .mounts("/secret", json!({"secret": {"secretName": "object"}}))
        .mounts("/map", json!({"configMap": {"name": "object"}}))
        .reads("/secret/key", READABLE, "value")
        .reads("/map/key", READABLE, "value")
}

/// Several pods mount the same ConfigMaps at the same time. The case describes one of them.
async fn many(cluster: &Cluster) -> anyhow::Result<Case> {
    let name = |i: usize| format!("map-{i}");
    let map = |i: usize| json!({"metadata": {"name": name(i)}, "data": {"key": format!("value-{i}")}});
    try_join_all((0..MANY).map(async |i| cluster.of(CONFIG_MAP).create(&map(i)).await)).await?;
    let volume = |case: Case, i| case.mounts(&format!("/volume-{i}"), json!({"configMap": {"name": name(i)}}));
    let case = (0..MANY).fold(Case::new("one"), volume);
    let controllers = cluster.of(REPLICATION_CONTROLLER);
    let mut replicated = controller("many", &cluster.labels(), PODS);
    let pod = case.object();
    let template = &mut replicated["spec"]["template"]["spec"];
    template["volumes"] = pod["spec"]["volumes"].clone();
    template["containers"][0]["volumeMounts"] = pod["spec"]["containers"][0]["volumeMounts"].clone();
    let created = controllers.create(&replicated).await?;
    let version = created["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let ready = |c: &Value| c["status"]["readyReplicas"] == PODS;
    controllers.watch("", version).await?.expect("MODIFIED", "no pod fails to mount its volumes", ready).await?;
    Ok((0..MANY).fold(case, |case, i| case.reads(&format!("/volume-{i}/key"), READABLE, &format!("value-{i}"))))
}
