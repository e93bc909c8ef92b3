//! At one revision, all servers have the same objects, and their own comparison of the whole store agrees.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;

use crate::api::Api;
use crate::cluster::Cluster;

const COLLECTIONS: [&str; 5] =
    ["/api/v1/configmaps", "/api/v1/secrets", "/api/v1/pods", "/api/v1/nodes", "/apis/coordination.k8s.io/v1/leases"];

pub async fn check(cluster: &Cluster, servers: &[Api]) -> Result<()> {
    for collection in COLLECTIONS {
        let first = servers[0].get(collection).await?;
        let path = format!("{collection}?resourceVersionMatch=Exact&resourceVersion={}", first.resource_version());
        for (server, host) in servers.iter().zip(cluster.servers()).skip(1) {
            ensure!(server.list(&path).await? == first.array_at("items"), "{} differs in {path}", host.name);
        }
    }

    let (agrees, output) = cluster.coracle(&cluster.servers()[0], "store status").await?;
    ensure!(agrees, "coracle store status: {output}");
    Ok(())
}
