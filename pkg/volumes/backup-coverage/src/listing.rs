//! Lists the objects of a running cluster, a page at a time.

use apimachinery::meta::ObjectExt as _;
use client::Client;
use futures::future::BoxFuture;
use kube::api::ListParams;
use kube::core::Request;
use serde_json::Value;

use crate::objects::{ClusterObjects, NAMED_ONLY, RESOURCES};

const PAGE: u32 = 500;

/// It reads only the metadata of Secrets.
pub fn read(client: &Client) -> BoxFuture<'_, kube::Result<ClusterObjects>> {
    Box::pin(async move {
        let mut objects = ClusterObjects::default();
        for (group, resource) in RESOURCES {
            let root = if group == "core" { "/api".to_owned() } else { format!("/apis/{group}") };
            let requests = Request::new(format!("{root}/v1/{resource}"));
            let list = if NAMED_ONLY.contains(&resource) { Request::list_metadata } else { Request::list };

            let mut parameters = ListParams::default().limit(PAGE);
            loop {
                let request = list(&requests, &parameters).map_err(kube::Error::BuildRequest)?;
                let page: Value = client::request(client, request).await?;
                for object in page.array_at("items") {
                    objects.add(resource, object);
                }

                match page.meta_str("continue") {
                    "" => break,
                    token => parameters = parameters.continue_token(token),
                }
            }
        }
        Ok(objects)
    })
}
