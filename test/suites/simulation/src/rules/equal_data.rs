//! At one revision, all servers that are ready have the same objects, and their own comparison of the whole store agrees.

use anyhow::{Result, bail, ensure};
use apimachinery::meta::ObjectExt as _;

use crate::api::Answer;
use crate::cluster::{Cluster, CommandEnd};
use crate::host::Host;

const COLLECTIONS: [&str; 5] =
    ["/api/v1/configmaps", "/api/v1/secrets", "/api/v1/pods", "/api/v1/nodes", "/apis/coordination.k8s.io/v1/leases"];

pub async fn check(cluster: &Cluster) -> Result<()> {
    if let Some(difference) = difference(cluster, &Vec::from_iter(cluster.servers())).await? {
        bail!(difference);
    }

    let (end, output) = cluster.coracle(&cluster.servers()[0], "store status").await?;
    ensure!(end == CommandEnd::Succeeded, "coracle store status: {}", output.replace('\n', " "));
    Ok(())
}

pub async fn difference(cluster: &Cluster, servers: &[&Host]) -> Answer<Option<String>> {
    let [first, others @ ..] = servers else { return Ok(None) };
    for collection in COLLECTIONS.iter().filter(|_| !others.is_empty()) {
        let list = cluster.api_of(first).get(collection).await?;
        let path = format!("{collection}?resourceVersionMatch=Exact&resourceVersion={}", list.resource_version());
        for other in others {
            if cluster.api_of(other).list(&path).await? != list.array_at("items") {
                return Ok(Some(format!("{} differs from {} in {path}", other.name, first.name)));
            }
        }
    }
    Ok(None)
}
