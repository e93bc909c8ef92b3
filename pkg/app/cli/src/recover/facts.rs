//! The facts for a plan, from a running cluster or from a state that is not restored yet. Reading them changes nothing.

use admin_api::paths::CONFIG_PATH;
use backup::Archive;
use client::{Api, Cached as _, Client, ObjectKey, raw};
use jiff::Timestamp;
use join::protocol::ClusterInfoResponse;
use k8s_openapi::api::core::v1::{Pod, Secret};
use volume_api::catalogue::BackupListing;
use volume_api::keys;
use volume_api::lines::ClusterLine;
use volume_api::volume::{LocalVolume, OPERATION};
use volume_plan::{ClusterFacts, NodeFacts, NodeReport, observe};
use volume_relay::BackupShelf;

use super::request::RecoveryRequest;
use super::states::objects;
use crate::volume::cluster::explain;

/// The cluster of `archive` with one node, whose disk is blank.
pub async fn of_state(
    request: &RecoveryRequest,
    archive: &Archive,
    secret_keys: &pki::SecretKeys,
    node: &str,
) -> anyhow::Result<ClusterFacts> {
    let mut facts = ClusterFacts { now: Timestamp::now(), ..ClusterFacts::default() };
    facts.nodes.insert(node.to_owned(), NodeFacts { report: NodeReport::Held(Vec::new()), ..NodeFacts::default() });
    facts.claims = objects(archive, secret_keys, "persistentvolumeclaims")?;
    facts.users = observe::users(&facts.claims, &objects::<Pod>(archive, secret_keys, "pods")?, &[], &[]);
    for mut volume in objects(archive, secret_keys, "persistentvolumes")?.into_iter().flat_map(LocalVolume::of) {
        // The restored cluster ends the operations of the old one.
        volume.object.metadata.annotations.get_or_insert_default().remove(OPERATION);
        volume.record.put_back = None;
        facts.volumes.push(volume);
    }

    let secrets: Vec<Secret> = objects(archive, secret_keys, "secrets")?;
    let secret = secrets.into_iter().find(|it| (it.namespace(), it.name()) == (keys::NAMESPACE, keys::SECRET));
    let lineage = ClusterLine::restored_from(archive.header.cluster, &archive.header.earlier);
    facts.backups = list(request, lineage, secret, &Vec::from_iter(facts.claims.iter().map(ObjectKey::of))).await?;
    Ok(facts)
}

/// The backups as a running cluster sees them once it is unlocked.
pub async fn backups(
    request: &RecoveryRequest,
    client: &Client,
    claims: &[ObjectKey],
) -> anyhow::Result<BackupListing> {
    let secret = Api::namespaced(client.clone(), keys::NAMESPACE).get_opt(keys::SECRET).await.map_err(explain)?;
    let info = raw::get(client, CONFIG_PATH).await.map_err(explain)?;
    let known = apimachinery::json::from_str::<ClusterInfoResponse>(&info)?.lineage;
    list(request, ClusterLine::new(known.cluster, &known.earlier), secret, claims).await
}

async fn list(
    request: &RecoveryRequest,
    lineage: ClusterLine,
    secret: Option<Secret>,
    claims: &[ObjectKey],
) -> anyhow::Result<BackupListing> {
    if claims.is_empty() {
        return Ok(BackupListing::default());
    }

    let shelf = BackupShelf { place: request.backup_place(), lineage };
    let (secret, warnings) = match &request.key {
        Some(key) => shelf.place.unlock(secret.unwrap_or_default(), key).await?,
        None => (secret.unwrap_or_default(), Vec::new()),
    };

    let listing = shelf.listing(claims, &secret).await?;
    for warning in warnings.iter().chain(&listing.warnings) {
        eprintln!("warning: {warning}");
    }
    Ok(listing)
}
