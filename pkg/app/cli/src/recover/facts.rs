//! The facts for a plan, from a running cluster or from a state that is not restored yet. Reading them changes nothing.

use admin_api::paths::CONFIG_PATH;
use backup::Archive;
use client::{Api, Cached as _, Client, ObjectKey, raw};
use jiff::Timestamp;
use join::protocol::ClusterInfoResponse;
use k8s_openapi::api::core::v1::{Pod, Secret};
use volume_api::catalogue::BackupListing;
use volume_api::files::RepositoryName;
use volume_api::keys;
use volume_api::lines::ClusterLine;
use volume_api::volume::{LocalVolume, OPERATION};
use volume_plan::{ClusterFacts, NodeFacts, NodeReport, observe};
use volume_relay::BackupShelf;

use super::request::RecoveryRequest;
use super::service;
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
    let Some(server) = other_home(request, secret.as_ref()).await? else {
        return list(request, ClusterLine::new(known.cluster, &known.earlier), secret, claims).await;
    };

    // An empty listing would give the claims empty volumes.
    let why = format!("they are on the server {server}; run this there, or remove that server if it is lost for good");
    let unreadable = |claim: &ObjectKey| (RepositoryName { claim: claim.clone(), volume: String::new() }, why.clone());
    Ok(BackupListing { unreadable: claims.iter().map(unreadable).collect(), ..BackupListing::default() })
}

/// The server that keeps the backups in a directory which this machine lacks.
async fn other_home(request: &RecoveryRequest, secret: Option<&Secret>) -> anyhow::Result<Option<String>> {
    let Some(home) = secret.and_then(keys::home) else { return Ok(None) };
    if request.bucket.is_some() || request.backup_place().is_directory_of(home).await {
        return Ok(None);
    }

    let servers = request.servers().await?;
    let own = (!service::is_blank(request.data_dir())).then_some(servers.answered_by);
    let is_elsewhere = servers.members.iter().any(|member| member.name == home && Some(member.id) != own);
    Ok(is_elsewhere.then(|| home.to_owned()))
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
