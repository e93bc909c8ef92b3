//! Maintains the node's CSINode, which tells the scheduler and the drivers' controllers what the node can mount.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::json;
use client::Api;
use component_base::backoff::Backoff;
use csi::v1::NodeGetInfoResponse;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use super::CsiHost;

/// The node's id for every driver, as JSON.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
/// Upstream's controller attaches volumes only to nodes with this annotation.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
const RETRY_MAX: Duration = Duration::from_secs(10);
/// The number of retries after write conflicts; few others write to a CSINode.
const CONFLICTS_MAX: usize = 10;

/// Creates the CSINode, which nodes without drivers have too.
pub async fn announce(host: CsiHost) {
    let mut backoff = Backoff::new(Duration::from_millis(100), RETRY_MAX);
    // The Node must exist first, which may take a while.
    while change(&host, |_| {}).await.is_err() {
        backoff.wait().await;
    }
}

/// Adds a driver: to the Node's annotation for the driver's controller, and to the CSINode for the scheduler.
pub async fn install(host: &CsiHost, name: &str, place: &NodeGetInfoResponse) -> Result<(), kube::Error> {
    let topology = place.accessible_topology.clone().unwrap_or_default().segments;
    label(host, |ids| drop(ids.insert(name.to_owned(), place.node_id.clone())), &topology).await?;
    let entry = entry(name, place, topology.into_keys().collect());
    change(host, |drivers| put(drivers, entry.clone())).await
}

pub async fn uninstall(host: &CsiHost, name: &str) -> Result<(), kube::Error> {
    change(host, |drivers| drivers.retain(|driver| driver.name != name)).await?;
    label(host, |ids| drop(ids.remove(name)), &BTreeMap::new()).await
}

fn entry(name: &str, place: &NodeGetInfoResponse, topology_keys: Vec<String>) -> CSINodeDriver {
    let count = i32::try_from(place.max_volumes_per_node).unwrap_or(i32::MAX);
    CSINodeDriver {
        name: name.to_owned(),
        node_id: place.node_id.clone(),
        allocatable: (count > 0).then_some(VolumeNodeResources { count: Some(count) }),
        topology_keys: Some(topology_keys).filter(|keys| !keys.is_empty()),
    }
}

fn put(drivers: &mut Vec<CSINodeDriver>, entry: CSINodeDriver) {
    match drivers.iter_mut().find(|driver| driver.name == entry.name) {
        Some(driver) => *driver = entry,
        None => drivers.push(entry),
    }
}

async fn label(
    host: &CsiHost,
    edit: impl FnOnce(&mut BTreeMap<String, String>),
    labels: &BTreeMap<String, String>,
) -> Result<(), kube::Error> {
    let Some(client) = &host.client else { return Ok(()) };
    let nodes: Api<Node> = Api::all(client.clone());
    let metadata = nodes.get(&host.node_name).await?.metadata;
    let written = metadata.annotations.as_ref().and_then(|annotations| annotations.get(NODE_IDS));
    let before: BTreeMap<String, String> = written.and_then(|text| json::from_str(text).ok()).unwrap_or_default();
    let mut ids = before.clone();
    edit(&mut ids);
    let is_managed = metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MANAGED));
    let present = metadata.labels.unwrap_or_default();
    if is_managed && ids == before && labels.iter().all(|(key, value)| present.get(key) == Some(value)) {
        return Ok(());
    }
    let text = if ids.is_empty() { None } else { Some(json!(ids).to_string()) };
    let patch = json!({"metadata": {"annotations": {NODE_IDS: text, MANAGED: "true"}, "labels": labels}});
    nodes.patch(&host.node_name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await
}

/// Edits the list of drivers in the CSINode, creating it if needed.
async fn change(host: &CsiHost, edit: impl Fn(&mut Vec<CSINodeDriver>)) -> Result<(), kube::Error> {
    let Some(client) = &host.client else { return Ok(()) };
    let all: Api<CSINode> = Api::all(client.clone());
    let name = &host.node_name;
    let mut tries = 0;
    loop {
        let found = all.get_opt(name).await?;
        let mut drivers = found.as_ref().map(|node| node.spec.drivers.clone()).unwrap_or_default();
        edit(&mut drivers);
        let written = match found {
            Some(node) if node.spec.drivers == drivers => return Ok(()),
            Some(node) => {
                let node = CSINode { spec: CSINodeSpec { drivers }, ..node };
                all.replace(name, &PostParams::default(), &node).await
            }
            None => {
                let metadata = metadata(client, name).await?;
                all.create(&PostParams::default(), &CSINode { metadata, spec: CSINodeSpec { drivers }, status: None })
                    .await
            }
        };
        tries += 1;
        match written {
            Err(kube::Error::Api(status)) if status.code == 409 && tries < CONFLICTS_MAX => {}
            outcome => return outcome.map(drop),
        }
    }
}

/// The CSINode is owned by the Node, and deleted with it.
async fn metadata(client: &client::Client, name: &str) -> Result<ObjectMeta, kube::Error> {
    let node = Api::<Node>::all(client.clone()).get(name).await?;
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: name.to_owned(),
        uid: node.metadata.uid.unwrap_or_default(),
        ..OwnerReference::default()
    };
    Ok(ObjectMeta { name: Some(name.to_owned()), owner_references: Some(vec![owner]), ..ObjectMeta::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_has_one_entry_with_its_limit() {
        let place = |id: &str, max| NodeGetInfoResponse {
            node_id: id.into(),
            max_volumes_per_node: max,
            accessible_topology: None,
        };
        let mut drivers = Vec::new();
        put(&mut drivers, entry("a", &place("one", 0), vec![]));
        put(&mut drivers, entry("b", &place("one", 3), vec!["zone".into()]));
        put(&mut drivers, entry("a", &place("two", 7), vec![]));
        let count = |at: usize| drivers[at].allocatable.as_ref().and_then(|all| all.count);
        assert_eq!((drivers.len(), drivers[0].node_id.as_str(), count(0), count(1)), (2, "two", Some(7), Some(3)));
        assert_eq!(
            (drivers[0].topology_keys.clone(), drivers[1].topology_keys.clone()),
            (None, Some(vec!["zone".into()]))
        );
        assert_eq!(entry("c", &place("x", 0), vec![]).allocatable, None);
    }
}
