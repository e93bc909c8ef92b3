//! Lists the objects of a snapshot.

use apimachinery::meta::ObjectExt as _;
use client::{Client, Detail, raw};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use kube::api::ListParams;
use serde_json::Value;

use crate::snapshot::{ClusterSnapshot, NodeFocus};

/// The number of objects in one response.
const PAGE: u32 = 500;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot list {resource}: {}", explain(.cause))]
    List { resource: &'static str, cause: kube::Error },
    #[error("cannot read a list of {resource}: {cause}")]
    Decode { resource: &'static str, cause: serde_json::Error },
}

fn explain(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => raw::root_cause(other),
    }
}

pub fn read(client: &Client, focus: NodeFocus) -> BoxFuture<'_, Result<ClusterSnapshot, Error>> {
    Box::pin(async move {
        let mut snapshot = ClusterSnapshot::new(focus);
        for (group, resource) in ClusterSnapshot::RESOURCES {
            list(client, group, resource, "", &mut |object| snapshot.add(resource, object)).await?;
        }
        Ok(snapshot)
    })
}

/// Passes on each object that matches the field selector.
pub async fn list(
    client: &Client,
    group: &str,
    resource: &'static str,
    fields: &str,
    take: &mut (dyn FnMut(&Value) -> serde_json::Result<()> + Send),
) -> Result<(), Error> {
    let parameters = ListParams::default().limit(PAGE).fields(fields);
    let mut pages = client::pages(client, &format!("{group}/{resource}"), parameters, Detail::Whole);
    while let Some(page) = pages.try_next().await.map_err(|cause| Error::List { resource, cause })? {
        for object in page.array_at("items") {
            take(object).map_err(|cause| Error::Decode { resource, cause })?;
        }
    }
    Ok(())
}
