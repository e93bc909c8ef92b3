//! Reads the backups of PVCs, and the objects that were saved with them.

use admin_api::paths::CONFIG_PATH;
use backup::Archive;
use client::{Api, Cached as _, Client, ObjectKey, raw};
use join::protocol::ClusterInfoResponse;
use k8s_openapi::api::core::v1::Secret;
use volume_api::catalogue::{BackupEntry, BackupListing};
use volume_api::files::RepositoryName;
use volume_api::keys;
use volume_api::timelines::TimelineLabel;
use volume_relay::BackupShelf;

use super::states;
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::plan::backups::{ObjectsFile, SavedObjects};
use crate::plan::objects::{ObjectSet, StatePoint};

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

/// The backups of a namespace's PVCs, also of deleted ones.
pub struct NamespaceBackups<'a> {
    namespace: String,
    pub entries: Vec<BackupEntry>,
    /// `None` if the namespace has no repository.
    reader: Option<BackupReader<'a>>,
}

impl<'a> NamespaceBackups<'a> {
    pub async fn read(
        context: &'a RecoveryContext,
        running: &RunningCluster,
        namespace: &str,
    ) -> Result<Self, RecoveryError> {
        let mut claims =
            Vec::from_iter(context.backup_place().repositories().await?.into_iter().map(|name| name.claim));
        claims.retain(|claim| claim.namespace == namespace);
        let mut backups = Self::none(namespace);
        if !claims.is_empty() {
            let reader = backups.reader.insert(BackupReader::of_cluster(context, running).await?);
            backups.entries = reader.list(&claims).await?.entries;
        }
        Ok(backups)
    }

    pub fn none(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), entries: Vec::new(), reader: None }
    }

    pub async fn objects(
        &self,
        ObjectsFile { claim, volume, file: id }: &ObjectsFile,
    ) -> Result<SavedObjects, RecoveryError> {
        let reader = self.reader.as_ref().ok_or(RecoveryError::StateGone)?;
        let repository = RepositoryName { claim: ObjectKey::new(&self.namespace, claim), volume: volume.clone() };
        let file = reader.shelf.objects(&repository, id, &reader.secret).await?;
        let mut objects = ObjectSet::default();
        for (plural, text) in file.objects {
            objects.add_outline(&plural, apimachinery::tree::parse_text(&text)?)?;
        }

        let backup = self.entries.iter().rfind(|entry| entry.description.objects.as_ref() == Some(id));
        let place =
            backup.map_or_else(|| format!("saved with {}", repository.claim), |it| format!("the backup {}", it.id));
        Ok(SavedObjects {
            point: StatePoint { revision: file.revision, time: file.time },
            objects,
            description: format!("{}: {place}", states::describe_time(file.time)),
            has_changed_meanwhile: file.has_changed_meanwhile,
            unlisted: file.unlisted,
        })
    }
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
