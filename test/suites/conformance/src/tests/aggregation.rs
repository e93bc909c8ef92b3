//! An aggregated API server.

use anyhow::{Context as _, ensure};
use serde_json::json;

use crate::Cluster;
use crate::extension::Extension;
use crate::kinds::{API_SERVICE, CONFIG_MAP, Kind};
use crate::must::{must, must_refuse};
use crate::wait::eventually;

tests!(aggregation: a_server_of_its_own);

const FLUNDER: Kind = Kind::namespaced("wardle.example.com/v1", "Flunder", "flunders");

async fn a_server_of_its_own(cluster: &Cluster) -> anyhow::Result<()> {
    // These headers authenticate the main server and name the original user.
    let authentication = cluster.within(CONFIG_MAP, "kube-system").get("extension-apiserver-authentication").await?;
    let copy = json!({"metadata": {"name": "front-proxy"}, "data": authentication["data"]});
    cluster.of(CONFIG_MAP).create(&copy).await?;
    let extension = Extension::start_with(
        cluster,
        json!([{"name": "FRONT_PROXY", "value": "/front-proxy"}]),
        json!([{"name": "front-proxy", "configMap": {"name": "front-proxy"}}]),
        json!([{"name": "front-proxy", "mountPath": "/front-proxy"}]),
    )
    .await?;
    let (group, version) = FLUNDER.group_version();
    let name = format!("{version}.{group}");
    let service = &extension.client_config("/")["service"];
    let spec = json!({
        "group": group, "version": version, "groupPriorityMinimum": 2000, "versionPriority": 200,
        "caBundle": extension.ca_bundle,
        "service": {"namespace": service["namespace"], "name": service["name"], "port": service["port"]},
    });
    let services = cluster.of(API_SERVICE);
    services.create(&json!({"metadata": {"name": name, "labels": cluster.labels()}, "spec": spec})).await?;
    let is_available = |service: &serde_json::Value| {
        let conditions = service["status"]["conditions"].as_array();
        conditions.into_iter().flatten().any(|c| c["type"] == "Available" && c["status"] == "True")
    };
    services.until(&name, "the APIService MUST become available", is_available).await?;

    let flunders = cluster.of(FLUNDER);
    eventually(async || flunders.list("").await.map(drop)).await?;
    let mut watch = flunders.watch_from_now("").await?;
    let created = flunders.create(&json!({"metadata": {"name": "one"}, "spec": {"reference": "other"}})).await?;
    let user = created["metadata"]["annotations"]["wardle.example.com/user"].as_str().unwrap_or_default();
    ensure!(!user.is_empty() && user != "system:anonymous", "the server MUST be told who asks, not {user:?}");
    watch.expect("ADDED", "one", |seen| seen["metadata"]["name"] == "one").await?;
    let shown = eventually(async || cluster.kubectl("get flunders -o name").await).await?;
    ensure!(shown.trim() == format!("flunder.{group}/one"), "kubectl MUST find it: {shown}");
    let groups = cluster.client.list_api_groups().await?;
    groups.groups.iter().find(|g| g.name == group).context("the group MUST be discovered")?;

    flunders.delete("one").await?;
    watch.expect_deleted("one").await?;
    must_refuse(flunders.get("one").await, 404, "a deleted Flunder")?;
    services.delete(&name).await?;
    eventually(async || {
        let groups = cluster.raw("/apis").await?;
        must(!groups.to_string().contains(group), "the group MUST go with its APIService", &json!({}))
    })
    .await
}
