//! Reads the backups of PVCs, and the objects that were saved with them.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use admin_api::paths::CONFIG_PATH;
use apimachinery::meta::ObjectExt as _;
use backup::Archive;
use client::{Api, Cached as _, Client, ObjectKey, raw};
use export::SavedObject;
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use join::protocol::ClusterInfoResponse;
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value;
use volume_api::backup_objects::BackupOccasion;
use volume_api::catalogue::{BackupListing, BackupOrigin};
use volume_api::files::{FileError, RepositoryName};
use volume_api::keys;
use volume_api::timelines::TimelineLabel;
use volume_relay::BackupShelf;

use super::objects::StateReader;
use super::{objects, states};
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::plan::backups::{ClaimBackups, SavedObjects};
use crate::plan::hold::volumes_in;
use crate::plan::mismatch::{self, Mismatch};
use crate::plan::objects::{ObjectName, ObjectSet, StatePoint};
use crate::plan::promise::PromisedData;

/// The backups as one cluster sees them, with the key that opens them.
struct BackupReader<'a> {
    context: &'a RecoveryContext,
    shelf: BackupShelf,
    secret: Secret,
    /// The server that keeps the backups in a directory which this machine lacks.
    other_home: Option<String>,
    warnings: Vec<String>,
}

pub fn key_secrets(client: &Client) -> Api<Secret> {
    Api::namespaced(client.clone(), keys::NAMESPACE)
}

/// The backups of these PVCs as a running cluster sees them once it is unlocked.
pub(super) async fn list(
    context: &RecoveryContext,
    running: &RunningCluster,
    claims: &[ObjectKey],
) -> Result<BackupListing, RecoveryError> {
    if claims.is_empty() {
        return Ok(BackupListing::default());
    }
    BackupReader::of_cluster(context, running).await?.list_and_warn(claims).await
}

/// The same for a state that is not restored yet.
pub(super) async fn list_for_state(
    context: &RecoveryContext,
    archive: &Archive,
    claims: &[ObjectKey],
) -> Result<BackupListing, RecoveryError> {
    if claims.is_empty() {
        return Ok(BackupListing::default());
    }
    BackupReader::of_state(context, archive).await?.list_and_warn(claims).await
}

/// The ID of the last backup that a restore has taken of these PVCs since its `start`.
pub(crate) async fn before_restore(
    context: &RecoveryContext,
    running: &RunningCluster,
    claims: &[ObjectKey],
    start: Timestamp,
) -> Result<Option<String>, RecoveryError> {
    let mut entries = BackupReader::of_cluster(context, running).await?.list(claims).await?.entries;
    entries.retain(|entry| entry.description.occasion == Some(BackupOccasion::BeforeRestore));
    entries.retain(|entry| entry.time.as_second() >= start.as_second());
    Ok(entries.into_iter().max_by_key(|entry| entry.counter()).map(|entry| entry.id))
}

/// Which objects to read of a PVC's backups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WantedObjects {
    None,
    Newest,
    All,
}

/// The backups of a namespace's PVCs, also of deleted ones. It leaves out the PVCs whose objects are not `wanted` at all.
pub async fn of_namespace(
    context: &RecoveryContext,
    running: &RunningCluster,
    live: &ObjectSet,
    namespace: &str,
    wanted: &dyn Fn(&ObjectKey) -> WantedObjects,
) -> Result<ClaimBackups, RecoveryError> {
    let mut repositories = context.backup_place().repositories().await?;
    repositories.retain(|name| name.claim.namespace == namespace && wanted(&name.claim) != WantedObjects::None);
    if repositories.is_empty() {
        return Ok(ClaimBackups::default());
    }

    let reader = BackupReader::of_cluster(context, running).await?;
    let claims = Vec::from_iter(repositories.into_iter().map(|name| name.claim));
    let mut entries = reader.list(&claims).await?.entries;
    entries.retain(|entry| entry.origin != BackupOrigin::Dropped);
    entries.sort_by_key(|entry| entry.counter());
    let newest = BTreeMap::from_iter(entries.iter().map(|entry| (entry.repository.claim.clone(), entry.id.clone())));
    entries.retain(|it| wanted(&it.repository.claim) == WantedObjects::All || newest[&it.repository.claim] == it.id);

    let mut files = BTreeMap::new();
    for entry in &entries {
        files.extend(entry.description.objects.clone().map(|id| (id, entry.repository.clone())));
    }
    // After an upgrade, the objects are saved at once, and the data may follow much later.
    for volume in volumes_in(live, namespace).into_iter().filter(|volume| claims.contains(&volume.claim)) {
        files.extend(volume.record.objects.clone().map(|id| (id, volume.repository())));
    }
    Ok(ClaimBackups { entries, objects: reader.read_objects(files).await? })
}

/// The same for a recovery that can do with the snapshots if the backups of PVCs are out of reach.
pub async fn of_namespace_if_readable(
    context: &RecoveryContext,
    running: &RunningCluster,
    live: &ObjectSet,
    namespace: &str,
    wanted: &dyn Fn(&ObjectKey) -> WantedObjects,
) -> ClaimBackups {
    of_namespace(context, running, live, namespace, wanted).await.unwrap_or_else(|error| {
        context.observer.warn(&format!("the backups of PVCs cannot be read: {error}"));
        ClaimBackups::default()
    })
}

/// The applications among `objects` that are newer than the data which their PVCs get.
pub async fn mismatches(
    context: &RecoveryContext,
    running: &RunningCluster,
    objects: &ObjectSet,
    promised: &[PromisedData],
) -> Result<Vec<Mismatch>, RecoveryError> {
    if going_back(promised).is_empty() {
        return Ok(Vec::new());
    }
    BackupReader::of_cluster(context, running).await?.mismatches(objects, promised).await
}

/// The same for the present objects of the cluster.
pub fn live_mismatches<'a>(
    context: &'a RecoveryContext,
    running: &'a RunningCluster,
    promised: &'a [PromisedData],
) -> LocalBoxFuture<'a, Result<Vec<Mismatch>, RecoveryError>> {
    Box::pin(async move {
        if going_back(promised).is_empty() {
            return Ok(Vec::new());
        }
        mismatches(context, running, &objects::live(context, &running.api).await?, promised).await
    })
}

/// The same for a state that is not restored yet.
pub fn mismatches_in_state<'a>(
    context: &'a RecoveryContext,
    archive: &'a Archive,
    promised: &'a [PromisedData],
) -> LocalBoxFuture<'a, Result<Vec<Mismatch>, RecoveryError>> {
    Box::pin(async move {
        if going_back(promised).is_empty() {
            return Ok(Vec::new());
        }
        let objects = StateReader::new(context, archive, None)?.all(archive)?;
        BackupReader::of_state(context, archive).await?.mismatches(&objects, promised).await
    })
}

/// The PVCs whose data will lack later writes.
fn going_back(promised: &[PromisedData]) -> Vec<ObjectKey> {
    promised.iter().filter(|data| data.source.time().is_some()).filter_map(PromisedData::key).collect()
}

impl<'a> BackupReader<'a> {
    async fn of_cluster(context: &'a RecoveryContext, running: &RunningCluster) -> Result<Self, RecoveryError> {
        let secret = key_secrets(&running.client).get_opt(keys::SECRET).await?;
        let info = raw::get(&running.client, CONFIG_PATH).await?;
        let known = apimachinery::json::from_str::<ClusterInfoResponse>(&info)?.timeline;
        let other_home = other_home(context, running, secret.as_ref()).await;
        Ok(Self { other_home, ..Self::open(context, TimelineLabel::new(known.cluster, &known.earlier), secret).await? })
    }

    async fn of_state(context: &'a RecoveryContext, archive: &Archive) -> Result<Self, RecoveryError> {
        let secrets: Vec<Secret> = states::objects(archive, &context.secret_keys(archive)?, "secrets")?;
        let secret = secrets.into_iter().find(|it| (it.namespace(), it.name()) == (keys::NAMESPACE, keys::SECRET));
        Self::open(context, TimelineLabel::restored_from(archive.header.cluster, &archive.header.earlier), secret).await
    }

    async fn open(
        context: &'a RecoveryContext,
        timeline: TimelineLabel,
        secret: Option<Secret>,
    ) -> Result<Self, RecoveryError> {
        let shelf = BackupShelf { place: context.backup_place(), timeline };
        let (secret, warnings) = match &context.key {
            Some(key) => shelf.place.unlock(secret.unwrap_or_default(), key).await?,
            None => (secret.unwrap_or_default(), Vec::new()),
        };
        Ok(Self { context, shelf, secret, other_home: None, warnings })
    }

    async fn list(&self, claims: &[ObjectKey]) -> Result<BackupListing, RecoveryError> {
        let Some(server) = &self.other_home else { return Ok(self.shelf.listing(claims, &self.secret).await?) };

        // An empty listing would give the PVCs empty volumes.
        let why =
            format!("they are on the server {server}; run this there, or remove that server if it is lost for good");
        let unreadable =
            |claim: &ObjectKey| (RepositoryName { claim: claim.clone(), volume: String::new() }, why.clone());
        Ok(BackupListing { unreadable: claims.iter().map(unreadable).collect(), ..BackupListing::default() })
    }

    async fn list_and_warn(&self, claims: &[ObjectKey]) -> Result<BackupListing, RecoveryError> {
        let listing = self.list(claims).await?;
        for warning in self.warnings.iter().chain(&listing.warnings) {
            self.context.observer.warn(warning);
        }
        Ok(listing)
    }

    /// Reads the files with these IDs. A damaged one leaves its backup without objects, and hides no other.
    async fn read_objects(
        &self,
        files: BTreeMap<String, RepositoryName>,
    ) -> Result<BTreeMap<String, SavedObjects>, RecoveryError> {
        let mut all = BTreeMap::new();
        let mut known = HashMap::new();
        for (id, repository) in files {
            let file = match self.shelf.objects(&repository, &id, &self.secret).await {
                Ok(file) => file,
                Err(error @ FileError::Unavailable(_)) => return Err(error.into()),
                Err(error) => {
                    let claim = &repository.claim;
                    self.context.observer.warn(&format!("the objects of a backup of {claim} cannot be read: {error}"));
                    continue;
                }
            };

            let objects = shared_set(file.objects, &mut known);
            let point = StatePoint { revision: file.revision, time: file.time };
            let has_changed_meanwhile = file.has_changed_meanwhile;
            all.insert(id, SavedObjects { point, objects, has_changed_meanwhile, unlisted: file.unlisted });
        }
        Ok(all)
    }

    async fn mismatches(&self, objects: &ObjectSet, promised: &[PromisedData]) -> Result<Vec<Mismatch>, RecoveryError> {
        let entries = self.list(&going_back(promised)).await?.entries;
        let taken = promised.iter().filter_map(|data| mismatch::backup_of(data, &entries));
        let files = taken.filter_map(|entry| Some((entry.description.objects.clone()?, entry.repository.clone())));
        let saved = self.read_objects(files.collect()).await?;
        Ok(mismatch::find(objects, promised, &ClaimBackups { entries, objects: saved }))
    }
}

/// Most objects are the same in all backups, so each form is kept once. The key of `known` is its API version, UID and resourceVersion.
fn shared_set(objects: Vec<(String, Value)>, known: &mut HashMap<String, Rc<SavedObject>>) -> ObjectSet {
    let mut set = ObjectSet::default();
    for (plural, object) in objects.into_iter().filter(|(_, object)| ObjectSet::takes(object)) {
        let key = format!("{} {} {}", object.api_version(), object.uid(), object.resource_version());
        let saved = known.entry(key).or_insert_with(|| Rc::new(SavedObject { plural, object }));
        set.set(ObjectName::of(&saved.object), Some(saved.clone()));
    }
    set
}

async fn other_home(context: &RecoveryContext, running: &RunningCluster, secret: Option<&Secret>) -> Option<String> {
    let home = secret.and_then(keys::home)?;
    if context.bucket.is_some() || context.backup_place().is_directory_of(home).await {
        return None;
    }

    let own = running.is_local.then_some(running.servers.answered_by);
    let is_elsewhere = running.servers.members.iter().any(|member| member.name == home && Some(member.id) != own);
    is_elsewhere.then(|| home.to_owned())
}
