//! Lists the objects of a running cluster.

use client::{Client, Detail};
use futures::future::BoxFuture;
use workload_needs::listing::visit_all;

use crate::objects::{ClusterObjects, NAMED_ONLY, RESOURCES};

/// It reads only the metadata of Secrets.
pub fn read(client: &Client) -> BoxFuture<'_, kube::Result<ClusterObjects>> {
    Box::pin(async move {
        let mut objects = ClusterObjects::default();
        for (group, resource) in RESOURCES {
            let detail = if NAMED_ONLY.contains(&resource) { Detail::Metadata } else { Detail::Whole };
            visit_all(client, (group, resource), detail, &mut |object| objects.add(resource, object)).await?;
        }
        Ok(objects)
    })
}
