//! Moves, and the way of a request to the controller. The plan has all checks.

use std::collections::BTreeMap;

use anyhow::ensure;
use client::{Api, ObjectKey};
use k8s_openapi::api::core::v1::{Namespace, Node};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec, VolumeOperation};
use volume_plan::{ClusterFacts, Refusal, observe};

use super::cluster::{VolumeCluster, explain};
use super::operations;
use super::progress::Tally;

/// One operation for each group of these claims that can succeed or fail alone.
fn split(facts: &ClusterFacts, claims: &[ObjectKey], spec: &OperationSpec) -> Vec<VolumeOperation> {
    let mut by_namespace: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for claim in claims {
        by_namespace.entry(&claim.namespace).or_default().push(claim.name.to_string());
    }

    let mut operations = Vec::new();
    for (namespace, claims) in by_namespace {
        for claims in volume_plan::groups(facts, namespace, &OperationSpec { claims, ..spec.clone() }) {
            operations.push(VolumeOperation::new(namespace, OperationSpec { claims, ..spec.clone() }));
        }
    }
    operations
}

/// Runs the operations to their ends, and prints the results.
async fn submit(cluster: &VolumeCluster, wanted: Vec<VolumeOperation>) -> anyhow::Result<()> {
    let mut tally = Tally::default();
    operations::run(&cluster.client, wanted, &mut |ended| tally.add_operation(ended)).await?;
    tally.finish()
}

async fn objects(cluster: &VolumeCluster, namespace: Option<&str>) -> anyhow::Result<ClusterFacts> {
    let mut facts = ClusterFacts::default();
    observe::read_objects(&cluster.client, namespace, &mut facts).await.map_err(explain)?;
    Ok(facts)
}

/// Splits a request for claims of the command's namespace.
pub async fn operations_for(cluster: &VolumeCluster, spec: &OperationSpec) -> anyhow::Result<Vec<VolumeOperation>> {
    let facts = objects(cluster, Some(cluster.namespace())).await?;
    let claims: Vec<_> = spec.claims.iter().map(|name| cluster.key(name)).collect();
    Ok(split(&facts, &claims, spec))
}

pub fn towards(action: OperationAction, claims: &[String], node: &str) -> OperationSpec {
    OperationSpec { action, claims: claims.to_vec(), node: Some(node.to_owned()), ..OperationSpec::default() }
}

pub async fn run(cluster: &VolumeCluster, spec: &OperationSpec) -> anyhow::Result<()> {
    submit(cluster, operations_for(cluster, spec).await?).await
}

pub async fn move_to(cluster: &VolumeCluster, claims: &[String], from: Option<&str>, to: &str) -> anyhow::Result<()> {
    match from {
        Some(from) => move_all(cluster, from, Some(to)).await,
        None => run(cluster, &towards(OperationAction::Move, claims, to)).await,
    }
}

/// Without `to`, the plan chooses a node for each group of claims.
pub async fn move_all(cluster: &VolumeCluster, from: &str, to: Option<&str>) -> anyhow::Result<()> {
    let spec = OperationSpec { action: OperationAction::Move, node: to.map(str::to_owned), ..OperationSpec::default() };
    let facts = objects(cluster, None).await?;
    let mut claims = Vec::new();
    for volume in facts
        .volumes
        .iter()
        .filter(|it| it.node == from && !it.is_hand_written() && !it.is_ending() && !facts.is_ephemeral(it))
    {
        claims.push(match facts.claim_of(volume) {
            Some(_) => volume.claim.clone(),
            None => released_address(cluster, volume).await?,
        });
    }

    if claims.is_empty() {
        for name in to.into_iter().chain([from]) {
            let node = Api::<Node>::all(cluster.client.clone()).get_metadata_opt(name).await.map_err(explain)?;
            ensure!(node.is_some(), Refusal::NoNode(name.to_owned()));
        }
        println!("Node {from} has no local volume.");
    }
    submit(cluster, split(&facts, &claims, &spec)).await
}

/// An operation names a released volume itself, in the namespace of its old claim if that still takes objects.
async fn released_address(cluster: &VolumeCluster, volume: &LocalVolume) -> anyhow::Result<ObjectKey> {
    let own = &*volume.claim.namespace;
    if !own.is_empty() {
        let found = Api::<Namespace>::all(cluster.client.clone()).get_metadata_opt(own).await.map_err(explain)?;
        if found.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_none()) {
            return Ok(ObjectKey::new(own, &volume.name));
        }
    }
    Ok(ObjectKey::new("kube-system", &volume.name))
}
