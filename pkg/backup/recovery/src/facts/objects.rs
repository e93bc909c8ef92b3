//! The objects of a running cluster, and those of a saved state. A recovery reads only those of its namespace.

use std::collections::{BTreeSet, HashSet};

use apimachinery::meta::ObjectExt as _;
use backup::Archive;
use backup_coverage::RunningWorkload;
use client::{Detail, ObjectKey};
use import::{ClusterApi, ImportError, ResourceType};
use kube::api::ListParams;
use serde_json::Value;
use storage::Encryption;

use crate::context::RecoveryContext;
use crate::error::RecoveryError;
use crate::plan::goal::running_with;
use crate::plan::objects::{DEFINITION, NAMESPACE, ObjectName, ObjectSet};

/// Helm releases of any namespace may have objects there.
const SYSTEM_NAMESPACE: &str = "kube-system";
/// Most of the log's changes are theirs, and no plan needs them.
const UNREAD: [&str; 3] = ["events", "leases", "nodes"];
const DEFINITIONS: &str = "customresourcedefinitions";
/// Of the objects outside a namespace, these decide whether its pods may start.
const OF_EACH_NAMESPACE: [&str; 2] = ["namespaces", "persistentvolumes"];

/// The parts of a key of the store, which is `/registry/GROUP/PLURAL/[NAMESPACE/]NAME`.
#[derive(Clone, Copy)]
pub struct StoreKey<'a> {
    pub group: &'a str,
    pub plural: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> StoreKey<'a> {
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let (group, rest) = str::from_utf8(key).ok()?.strip_prefix("/registry/")?.split_once('/')?;
        let (plural, rest) = rest.split_once('/')?;
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(Self { group, plural, namespace, name })
    }
}

/// Lists the objects of a running cluster.
pub struct LiveObjects<'a> {
    context: &'a RecoveryContext,
    cluster: &'a ClusterApi,
    types: Vec<ResourceType>,
}

impl<'a> LiveObjects<'a> {
    pub async fn new(context: &'a RecoveryContext, cluster: &'a ClusterApi) -> Result<Self, RecoveryError> {
        Ok(Self { context, cluster, types: ResourceType::all(cluster).await? })
    }

    /// All objects of these namespaces and of `kube-system`, and the cluster-wide ones.
    pub async fn around(&self, namespaces: &[&str]) -> Result<ObjectSet, RecoveryError> {
        let mut objects = ObjectSet::default();
        let namespaces = BTreeSet::from_iter(namespaces.iter().chain([&SYSTEM_NAMESPACE]));
        for resource in &self.types {
            for namespace in &namespaces {
                if !self.add(resource, namespace, &mut objects).await? {
                    self.add(resource, "", &mut objects).await?;
                    break;
                }
            }
        }
        Ok(objects)
    }

    /// The objects of built-in kinds in a namespace, with all Namespaces and PersistentVolumes.
    pub async fn in_namespace(&self, namespace: &str) -> Result<ObjectSet, RecoveryError> {
        let mut objects = ObjectSet::default();
        for resource in self.types.iter().filter(|resource| !resource.is_custom) {
            let is_cluster_wide = OF_EACH_NAMESPACE.contains(&resource.plural.as_str());
            self.add(resource, if is_cluster_wide { "" } else { namespace }, &mut objects).await?;
        }
        Ok(objects)
    }

    /// Returns false if there is no such collection, as for a cluster-wide resource in a namespace.
    async fn add(
        &self,
        resource: &ResourceType,
        namespace: &str,
        objects: &mut ObjectSet,
    ) -> Result<bool, RecoveryError> {
        let mut packed = Ok(());
        let mut add = |object: Value| {
            if packed.is_ok() {
                packed = objects.add_outline(&resource.plural, object);
            }
        };
        match self.cluster.visit(&resource.collection(namespace), ListParams::default(), Detail::Whole, &mut add).await
        {
            Err(error) if error.code() == Some(404) => return Ok(false),
            // Its webhook for conversions may be the very thing to recover.
            Err(error) if resource.is_custom && error.code().is_some() => {
                self.context.observer.warn(&format!("the {} cannot be listed: {}", resource.plural, error.cause()));
            }
            listed => listed?,
        }
        Ok(packed.map(|()| true)?)
    }

    /// The workloads that should run once these PVCs have their data: see [`running_with`].
    pub async fn users_of(&self, claims: &[ObjectKey]) -> Result<Vec<RunningWorkload>, RecoveryError> {
        let mut all = Vec::new();
        for namespace in BTreeSet::from_iter(claims.iter().map(|claim| &claim.namespace)) {
            all.extend(running_with(&self.in_namespace(namespace).await?, namespace, claims));
        }
        Ok(all)
    }
}

/// Visits the metadata of the objects of one resource in all namespaces.
pub async fn visit_metadata(
    cluster: &ClusterApi,
    resource: &ResourceType,
    selection: ListParams,
    visit: &mut dyn FnMut(Value),
) -> Result<(), ImportError> {
    cluster.visit(&resource.collection(""), selection, Detail::Metadata, visit).await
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
            live.add_outline(&saved.plural, current)?;
        }
    }
    Ok(())
}

pub async fn live_revision(cluster: &ClusterApi) -> Result<u64, RecoveryError> {
    Ok(serde_json::from_str(cluster.get("/api/v1/namespaces?limit=1").await?.resource_version())?)
}

/// The part of a saved state that the recovery of one namespace needs.
pub struct NamespacePart {
    namespace: String,
    /// A definition that exists is never set back, and the definitions are often most of a store.
    live_definitions: HashSet<String>,
}

impl NamespacePart {
    pub async fn new(cluster: &ClusterApi, namespace: &str) -> Result<Self, RecoveryError> {
        let mut live_definitions = HashSet::new();
        let definitions = ResourceType::built_in("apiextensions.k8s.io/v1", DEFINITIONS);
        let mut note = |definition: Value| {
            live_definitions.extend((!definition.is_deleting()).then(|| definition.name().to_owned()));
        };
        visit_metadata(cluster, &definitions, ListParams::default(), &mut note).await?;
        Ok(Self { namespace: namespace.to_owned(), live_definitions })
    }

    pub fn has(&self, key: &[u8]) -> bool {
        StoreKey::parse(key).is_some_and(|key| {
            ["", SYSTEM_NAMESPACE, &self.namespace].contains(&key.namespace)
                && !(UNREAD.contains(&key.plural) && (key.group == "core" || key.group.ends_with(".k8s.io")))
                && !(key.plural == DEFINITIONS && self.live_definitions.contains(key.name))
        })
    }

    /// The objects of a state that was read with [`Self::has`]. The definitions that it lacks come from `live`.
    pub fn objects(
        &self,
        context: &RecoveryContext,
        archive: &Archive,
        live: &ObjectSet,
    ) -> Result<ObjectSet, RecoveryError> {
        let reader = StateReader::new(context, archive)?;
        let mut objects = ObjectSet::default();
        for record in archive.state.range(b"/registry/", None).filter(|record| self.has(record.key())) {
            match reader.read(archive, record.key()) {
                Ok(Some((plural, object))) => objects.add_outline(plural, object)?,
                // An unreadable object of another namespace is no obstacle.
                Err(error) if StoreKey::parse(record.key()).is_some_and(|it| it.namespace == self.namespace) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        for (name, saved) in live.all().filter(|(name, _)| name.kind == DEFINITION) {
            objects.set(name.clone(), objects.saved(name).or(Some(saved)).cloned());
        }
        Ok(objects)
    }

    pub fn name(&self) -> ObjectName {
        ObjectName::new("", NAMESPACE, &self.namespace)
    }
}

/// Decrypts and parses the objects of saved states.
pub struct StateReader(Encryption);

impl StateReader {
    pub fn new(context: &RecoveryContext, archive: &Archive) -> Result<Self, RecoveryError> {
        Ok(Self(Encryption { prefix: "", keys: context.secret_keys(archive)? }))
    }

    /// The object with the name of its resource, if the state has it.
    pub fn read<'a>(&self, archive: &Archive, key: &'a [u8]) -> Result<Option<(&'a str, Value)>, RecoveryError> {
        let Some((record, parts)) = archive.state.get(key).zip(StoreKey::parse(key)) else { return Ok(None) };
        let stored = self.0.open(record);
        let object = apimachinery::tree::parse(stored.body());
        Ok(Some((parts.plural, object.map_err(|_| RecoveryError::Undecryptable(stored.key().to_owned()))?)))
    }
}
