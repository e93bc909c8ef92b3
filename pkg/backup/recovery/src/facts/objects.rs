//! The objects of a running cluster, and those of a saved state.

use std::rc::Rc;

use apimachinery::meta::ObjectExt as _;
use backup::Archive;
use backup_coverage::RunningWorkload;
use client::ObjectKey;
use export::SavedObject;
use import::{ClusterApi, ResourceType};
use storage::Encryption;

use crate::context::RecoveryContext;
use crate::error::RecoveryError;
use crate::plan::goal::running_with;
use crate::plan::objects::{ObjectName, ObjectSet};

/// Most of the log's changes are theirs, and no plan needs them.
const UNREAD: [&str; 4] =
    ["/registry/core/events/", "/registry/events.k8s.io/", "/registry/coordination.k8s.io/", "/registry/core/nodes/"];

pub async fn live(context: &RecoveryContext, cluster: &ClusterApi) -> Result<ObjectSet, RecoveryError> {
    let mut objects = ObjectSet::default();
    for resource in ResourceType::all(cluster).await? {
        match cluster.list(&resource.collection("")).await {
            Ok(all) => all.into_iter().for_each(|object| objects.add(&resource.plural, object)),
            Err(error) if error.code() == Some(404) => {}
            // Its webhook for conversions may be the very thing to recover.
            Err(error) if resource.is_custom && error.code().is_some() => {
                context.observer.warn(&format!("the {} cannot be listed: {}", resource.plural, error.cause()));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(objects)
}

/// Reads those objects again that `saved` has in another version of their API, so that the two can be compared.
pub async fn match_versions(
    cluster: &ClusterApi,
    saved: &ObjectSet,
    live: &mut ObjectSet,
) -> Result<(), RecoveryError> {
    for (name, saved) in saved.all() {
        let version = saved.object.api_version();
        if live.get(name).is_some_and(|current| current.api_version() != version)
            && let Some(current) =
                cluster.find(&ResourceType::built_in(version, &saved.plural).path(&saved.object)).await?
        {
            live.add(&saved.plural, current);
        }
    }
    Ok(())
}

/// See [`running_with`].
pub async fn users_of(
    context: &RecoveryContext,
    cluster: &ClusterApi,
    claims: &[ObjectKey],
) -> Result<Vec<RunningWorkload>, RecoveryError> {
    if claims.is_empty() { Ok(Vec::new()) } else { Ok(running_with(&live(context, cluster).await?, claims)) }
}

pub async fn live_revision(cluster: &ClusterApi) -> Result<u64, RecoveryError> {
    Ok(serde_json::from_str(cluster.get("/api/v1/namespaces?limit=1").await?.resource_version())?)
}

/// Decrypts and parses the objects of saved states.
pub struct StateReader<'a> {
    encryption: Encryption,
    /// An unreadable object of another namespace is no obstacle.
    namespace: Option<&'a str>,
}

impl<'a> StateReader<'a> {
    pub fn new(
        context: &RecoveryContext,
        archive: &Archive,
        namespace: Option<&'a str>,
    ) -> Result<Self, RecoveryError> {
        Ok(Self { encryption: Encryption { prefix: "", keys: context.secret_keys(archive)? }, namespace })
    }

    pub fn all(&self, archive: &Archive) -> Result<ObjectSet, RecoveryError> {
        let mut objects = ObjectSet::default();
        for record in archive.state.range(b"/registry/", None) {
            if let Some(saved) = self.one(archive, record.key())? {
                objects.set(ObjectName::of(&saved.object), Some(saved));
            }
        }
        Ok(objects)
    }

    pub fn one(&self, archive: &Archive, key: &[u8]) -> Result<Option<Rc<SavedObject>>, RecoveryError> {
        let is_read = key.starts_with(b"/registry/") && !UNREAD.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        let Some(record) = archive.state.get(key).filter(|_| is_read) else { return Ok(None) };
        let stored = self.encryption.open(record);

        // A key is /registry/GROUP/PLURAL/[NAMESPACE/]NAME.
        let mut parts = stored.key().split('/').skip(3);
        let plural = parts.next().unwrap_or_default().to_owned();
        match apimachinery::tree::parse(stored.body()) {
            Ok(object) => Ok(ObjectSet::takes(&object).then(|| Rc::new(SavedObject { plural, object }))),
            Err(_) if self.namespace.is_some() && parts.next() != self.namespace => Ok(None),
            Err(_) => Err(RecoveryError::Undecryptable(stored.key().to_owned())),
        }
    }
}
