//! Garbage collection, namespace deletion and quotas include custom objects.

use serde_json::json;

use crate::Cluster;
use crate::custom::{anything, define, definition, name, named};
use crate::kinds::{CONFIG_MAP, DEFINITION, Kind, NAMESPACE};
use crate::must::must_refuse;
use crate::tests::quota::{make, until_used};
use crate::wait::eventually;

tests!(looked_after: garbage, namespaces, quotas);

const OWNING: Kind = Kind::namespaced("owning.example.com/v1", "Thing", "things");
const HOUSED: Kind = Kind::namespaced("housed.example.com/v1", "Thing", "things");
const COUNTED: Kind = Kind::namespaced("counted.example.com/v1", "Thing", "things");

async fn garbage(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, OWNING, &definition(cluster, OWNING, &anything())).await?;
    let things = cluster.of(OWNING);
    let maps = cluster.of(CONFIG_MAP);
    let owned_by = |owner: &serde_json::Value| {
        json!({"metadata": {"ownerReferences": [{
            "apiVersion": OWNING.api_version, "kind": OWNING.kind, "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
        }]}})
    };
    let parent = things.create(&named("parent", json!({}))).await?;
    let child = things.create(&named("child", owned_by(&parent))).await?;
    maps.create(&named("grandchild", owned_by(&child))).await?;
    things.delete("parent").await?;
    things.until_gone("child").await?;
    maps.until_gone("grandchild").await?;

    // Dependents of custom objects are deleted with the kind.
    let last = things.create(&named("last", json!({}))).await?;
    maps.create(&named("left", owned_by(&last))).await?;
    cluster.of(DEFINITION).delete(&name(OWNING)).await?;
    maps.until_gone("left").await
}

async fn namespaces(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, HOUSED, &definition(cluster, HOUSED, &anything())).await?;
    let house = format!("{}-house", cluster.unique);
    cluster.namespace(&house).await?;
    let things = cluster.within(HOUSED, &house);
    things.create(&named("one", json!({"metadata": {"finalizers": ["example.com/hold"]}}))).await?;
    let namespaces = cluster.of(NAMESPACE);
    namespaces.delete(&house).await?;
    let says_so = |namespace: &serde_json::Value| {
        let conditions = namespace["status"]["conditions"].as_array();
        let text = "things.housed.example.com has 1 resource instances";
        conditions.into_iter().flatten().any(|c| c["message"].as_str().is_some_and(|message| message.contains(text)))
    };
    namespaces.until(&house, "the namespace MUST say what is left", says_so).await?;
    things.patch("one", &json!({"metadata": {"finalizers": null}})).await?;
    namespaces.until_gone(&house).await
}

async fn quotas(cluster: &Cluster) -> anyhow::Result<()> {
    // The quota exists before the kind.
    let counted = format!("count/{}", name(COUNTED));
    let used = |count: &str| json!({(counted.as_str()): count});
    make(cluster, "quota", json!({"hard": used("1")})).await?;
    define(cluster, COUNTED, &definition(cluster, COUNTED, &anything())).await?;
    let things = cluster.of(COUNTED);
    things.create(&named("one", json!({}))).await?;
    until_used(cluster, "quota", &used("1")).await?;
    must_refuse(things.create(&named("two", json!({}))).await, 403, "one more than the quota has")?;
    things.delete("one").await?;
    until_used(cluster, "quota", &used("0")).await?;
    eventually(async || things.create(&named("two", json!({}))).await.map(drop)).await
}
