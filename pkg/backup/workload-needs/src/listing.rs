//! Lists the objects of a running cluster a page at a time, so that a large cluster needs little memory.

use apimachinery::meta::ObjectExt as _;
use client::{Client, Detail};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use kube::api::ListParams;
use serde_json::Value;

use crate::users::{KINDS, StorageUsers};

const PAGE: u32 = 500;

pub fn storage_users(client: &Client) -> BoxFuture<'_, kube::Result<StorageUsers>> {
    Box::pin(async move {
        let mut users = StorageUsers::default();
        for (group, resource, kind) in KINDS {
            visit_all(client, (group, resource), Detail::Whole, &mut |object| users.add(kind, object)).await?;
        }
        Ok(users)
    })
}

/// Visits the objects of a resource in all namespaces. The group of pods is `core`.
pub fn visit_all<'a>(
    client: &'a Client,
    (group, resource): (&str, &str),
    detail: Detail,
    visit: &'a mut (dyn FnMut(&Value) + Send),
) -> BoxFuture<'a, kube::Result<()>> {
    let root = if group == "core" { "/api".to_owned() } else { format!("/apis/{group}") };
    let mut pages = client::pages(client, &format!("{root}/v1/{resource}"), ListParams::default().limit(PAGE), detail);
    Box::pin(async move {
        while let Some(page) = pages.try_next().await? {
            page.array_at("items").iter().for_each(&mut *visit);
        }
        Ok(())
    })
}
