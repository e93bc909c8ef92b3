//! The driver's devices in the API.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::Api;
use kube::api::PostParams;
use kube::runtime::watcher::watch_object;
use serde_json::json;

use crate::NAME;

/// Delay after a failure. Servers restart during tests.
const RETRY: Duration = Duration::from_millis(200);

pub fn device(number: usize) -> String {
    format!("device-{number}")
}

/// Publishes the devices, and again whenever somebody deletes them. The kubelet does that to drivers that stay away.
pub async fn publish(client: kube::Client, node: &str, count: usize) -> anyhow::Result<()> {
    let devices: Vec<_> = (0..count).map(|number| json!({"name": device(number)})).collect();
    let name = format!("{node}-{NAME}");
    let slice: ResourceSlice = serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {
            "driver": NAME,
            "nodeName": node,
            "pool": {"name": node, "generation": 1, "resourceSliceCount": 1},
            "devices": devices,
        },
    }))?;
    let slices: Api<ResourceSlice> = Api::all(client);
    let mut changes = pin!(watch_object(slices.clone(), &name));
    while let Some(change) = changes.next().await {
        let outcome = match change {
            Ok(Some(_)) => Ok(()),
            Ok(None) => slices.create(&PostParams::default(), &slice).await.map(drop).map_err(anyhow::Error::from),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = outcome {
            println!("publishing: {error:#}");
            tokio::time::sleep(RETRY).await;
        }
    }
    Ok(())
}
