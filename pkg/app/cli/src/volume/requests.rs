//! Moves, promotions and choices, and the way of every request to the controller. The plan has all checks.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use client::{Api, Cached as _, ObjectKey};
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{NoController, OperationAction, OperationSpec, OperationStep, VolumeOperation};
use volume_plan::{ClusterFacts, Refusal, observe, survey, versions};

use super::cluster::{VolumeCluster, explain};
use super::operations;
use super::progress::Tally;

/// One operation for each group of these claims that can succeed or fail alone.
pub fn split(facts: &ClusterFacts, claims: &[ObjectKey], spec: &OperationSpec) -> Vec<VolumeOperation> {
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
pub async fn submit(cluster: &VolumeCluster, wanted: Vec<VolumeOperation>, mut tally: Tally) -> anyhow::Result<()> {
    operations::run(&cluster.client, wanted, &mut |ended| tally.add_operation(ended)).await?;
    tally.finish()
}

async fn objects(cluster: &VolumeCluster, namespace: Option<&str>) -> anyhow::Result<ClusterFacts> {
    let mut facts = ClusterFacts::default();
    observe::read_objects(&cluster.client, namespace, &mut facts).await.map_err(explain)?;
    Ok(facts)
}

async fn run_on(cluster: &VolumeCluster, claims: &[String], spec: OperationSpec) -> anyhow::Result<()> {
    let facts = objects(cluster, Some(cluster.namespace())).await?;
    let claims: Vec<_> = claims.iter().map(|name| cluster.key(name)).collect();
    submit(cluster, split(&facts, &claims, &spec), Tally::default()).await
}

fn towards(action: OperationAction, node: &str) -> OperationSpec {
    OperationSpec { action, node: Some(node.to_owned()), ..OperationSpec::default() }
}

pub async fn promote(cluster: &VolumeCluster, claims: &[String], machine_is_off: bool) -> anyhow::Result<()> {
    let spec = OperationSpec { action: OperationAction::Promote, machine_is_off, ..OperationSpec::default() };
    run_on(cluster, claims, spec).await
}

/// The person may also mean data that is no directory of the volume: see [`versions::meant_by_choice`].
pub async fn choose(cluster: &VolumeCluster, claim: &str, node: &str) -> anyhow::Result<()> {
    let facts = observe::read(&cluster.client, Some(cluster.namespace())).await.map_err(explain)?;
    let volume = facts.volume_of(&cluster.key(claim));
    if let Some(version) = volume.and_then(|volume| versions::meant_by_choice(&facts, volume, node)) {
        let spec = OperationSpec {
            node: Some(node.to_owned()),
            alone: false,
            ..OperationSpec::of_version(claim, &version.id)
        };
        return super::versions::submit(cluster, spec).await;
    }

    choose_directory(cluster, claim, node).await
}

/// Takes the directory that has the volume's path on the node. If the volume's own node has none, it gets an empty one.
pub async fn choose_directory(cluster: &VolumeCluster, claim: &str, node: &str) -> anyhow::Result<()> {
    run_on(cluster, &[claim.to_owned()], towards(OperationAction::Choose, node)).await
}

pub async fn move_to(cluster: &VolumeCluster, claims: &[String], from: Option<&str>, to: &str) -> anyhow::Result<()> {
    match from {
        Some(from) => move_all(cluster, from, Some(to)).await,
        None => run_on(cluster, claims, towards(OperationAction::Move, to)).await,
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
    submit(cluster, split(&facts, &claims, &spec), Tally::default()).await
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

fn concerns(operation: &VolumeOperation, claim: &ObjectKey) -> bool {
    let spec = &operation.spec;
    let named = if spec.new_claim.is_some() { spec.new_claim.as_slice() } else { &spec.claims };
    let mut names = named.iter().chain(operation.status.claims.iter().map(|plan| &plan.claim));
    spec.action != OperationAction::Backup
        && operation.namespace() == claim.namespace
        && names.any(|name| *name == claim.name)
}

pub async fn cancel(cluster: &VolumeCluster, claim: &str) -> anyhow::Result<()> {
    let client = &cluster.client;
    let claim = cluster.key(claim);
    let reserving: Vec<_> =
        cluster.objects.volumes.iter().filter(|it| it.claim == claim).filter_map(LocalVolume::operation_key).collect();
    let mut running = survey::running_operations(client).await.map_err(explain)?;
    running.retain(|operation| concerns(operation, &claim) || reserving.contains(&operation.object_key()));
    if running.is_empty() {
        cluster.volume_of(&claim)?;
        bail!("no move, restore or promotion of {claim} is under way");
    }

    let patch = Patch::Merge(json!({"spec": {"cancel": true}}));
    for operation in &running {
        let patched =
            operations::api(client, operation.namespace()).patch(operation.name(), &PatchParams::default(), &patch);
        patched.await.map_err(explain).with_context(|| format!("cannot cancel {}", operation.object_key()))?;
    }

    let mut tally = Tally::default();
    let mut on_end = |ended: &VolumeOperation| {
        let own = ended.status.claims.iter().find(|plan| plan.claim == claim.name && !plan.message.is_empty());
        let message = own.map_or(&ended.status.message, |plan| &plan.message);
        let late = if ended.status.step == OperationStep::Complete { "it was too late to cancel. " } else { "" };
        tally.add(&claim, Ok(format!("{late}{message}")));
    };
    match operations::follow(client, &mut running, &mut on_end).await {
        Err(error) if error.is::<NoController>() => tally.add(&claim, Ok("it was cancelled".to_owned())),
        outcome => outcome?,
    }
    tally.finish()
}
