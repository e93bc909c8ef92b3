//! Creates the RuntimeClass of a runtime while a node has that runtime. A class that exists stays as it is.

use std::time::Duration;

use client::{Informers, ListWatchSource, WatchScope, raw};
use component_helpers::meta::PartialObjectMetadata;
use component_helpers::nodes::Node;
use futures::future::BoxFuture;
use k8s_openapi::api::node::v1::RuntimeClass;
use serde_json::json;

const CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";
const RETRY: Duration = Duration::from_secs(5);

/// Runs until it is dropped. Nodes with the runtime `name` have the `label`, and the class sends its pods there.
pub fn run<'a>(informers: Informers, name: &'a str, label: &'a str) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let nodes =
            informers.get_at::<PartialObjectMetadata>(ListWatchSource::of::<Node>(&WatchScope::all().labels(label)));
        let mut arrivals = nodes.subscribe();
        // Most clusters have no such node, and need no second watch.
        if arrivals.next().await.is_none() {
            return;
        }
        let classes = informers.get::<RuntimeClass>(WatchScope::object("", name));
        let mut removals = classes.subscribe();
        classes.synced().await;
        let class = json!({
            "apiVersion": "node.k8s.io/v1",
            "kind": "RuntimeClass",
            "metadata": {"name": name, "labels": {"app.kubernetes.io/managed-by": "coracle"}},
            "handler": name,
            "scheduling": {"nodeSelector": {label: "true"}},
        });
        loop {
            let mut has_failed = false;
            if classes.store().is_empty() && !nodes.store().is_empty() {
                match raw::send(informers.client(), "POST", CLASSES, &class).await {
                    Ok(_) => tracing::info!(name, "created the RuntimeClass of a runtime that a node has"),
                    // Another server was faster.
                    Err(kube::Error::Api(status)) if status.code == 409 => {}
                    Err(error) => {
                        has_failed = true;
                        if client::should_log(name) {
                            tracing::warn!(
                                name,
                                cause = raw::root_cause(&error),
                                "cannot create a RuntimeClass; retrying"
                            );
                        }
                    }
                }
            }
            tokio::select! {
                Some(_) = arrivals.next() => {}
                Some(_) = removals.next() => {}
                () = tokio::time::sleep(RETRY), if has_failed => {}
                else => return,
            }
        }
    })
}
