//! Complete objects for extenders. The scheduler itself keeps only a few of their fields.

use std::sync::Arc;

use apimachinery::json;
use client::{Client, Informers, Store, WatchScope, raw};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Node;
use serde_json::Value;
use serde_json::value::RawValue;

use super::error::ExtenderError;
use super::wire::NodeList;
use crate::configuration::ExtenderConfig;
use crate::types::Pod;

/// The number of victims that are read at a time.
const READS: usize = 16;

#[derive(Clone)]
pub struct ExtenderObjects {
    client: Client,
    /// `None` if all extenders know the nodes.
    nodes: Option<Store<Node>>,
}

impl ExtenderObjects {
    /// Waits for the list of nodes, if an extender needs it.
    pub async fn new(client: Client, informers: &Informers, extenders: &[ExtenderConfig]) -> Self {
        let mut nodes = None;
        if extenders.iter().any(|extender| !extender.is_node_cache_capable) {
            let informer = informers.get::<Node>(WatchScope::all());
            informer.synced().await;
            nodes = Some(informer.store());
        }
        Self { client, nodes }
    }

    pub fn nodes(&self, names: &[&str]) -> NodeList {
        let find = |name: &&str| json::to_value(&*self.nodes.as_ref()?.get("", name)?).ok();
        NodeList { items: names.iter().filter_map(find).collect() }
    }

    pub async fn pod(&self, pod: &Pod) -> Result<Box<RawValue>, ExtenderError> {
        let text = raw::get(&self.client, &pod.path()).await?;
        Ok(RawValue::from_string(text)?)
    }

    pub async fn pods(&self, pods: &[Arc<Pod>]) -> Result<Vec<Value>, ExtenderError> {
        let reads = pods.iter().cloned().map(|pod| async move {
            let text = self.pod(&pod).await?;
            Ok(json::from_str(text.get())?)
        });
        stream::iter(reads).buffered(READS).try_collect().await
    }
}
