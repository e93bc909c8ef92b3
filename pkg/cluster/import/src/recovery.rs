//! Brings the objects of a namespace back from a snapshot, with their owners, managers and statuses.

use std::collections::{HashMap, HashSet};

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{json, text};
use export::{SavedObject, built_in_kind};
use futures::future::LocalBoxFuture;
use serde_json::Value;
use volume_binding::SELECTED_NODE;

use crate::cluster::{ClusterApi, describe, member};
use crate::error::{ImportError, Reporter};
use crate::inventory::{ResourceType, group_of};
use crate::objects::ObjectWriter;
use crate::prepare::ImportedObject;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const VOLUMES: &str = "/api/v1/persistentvolumes";
/// Most of their fields cannot change.
const NEVER_SET_BACK: [&str; 5] = ["Job", "Namespace", "PersistentVolumeClaim", "Pod", "ResourceClaim"];
/// Controllers write the status meanwhile.
const CONFLICTS_MAX: usize = 20;

/// The plan for the objects of one namespace.
#[derive(Default)]
pub struct ObjectRecovery {
    objects: Vec<ImportedObject>,
    /// The objects that the cluster lacks, for people.
    pub missing: Vec<String>,
    /// The objects that have other contents now.
    pub changed: Vec<String>,
    /// The missing claims whose volume still exists.
    pub retained: HashSet<String>,
}

impl ObjectRecovery {
    /// Compares the objects with the cluster, without a change.
    pub fn plan<'a>(
        cluster: &'a ClusterApi,
        saved: &'a [SavedObject],
    ) -> LocalBoxFuture<'a, Result<Self, ImportError>> {
        Box::pin(async move {
            let definitions = cluster.list(DEFINITIONS).await?;
            let mut plan = Self::default();
            for saved in saved {
                let mut object = prepare(saved, &definitions);
                let name = describe(&object.body);
                match cluster.find(&object.path()).await? {
                    Some(current) if current.is_deleting() => {
                        return Err(ImportError::Blocked(format!(
                            "the {name} is being deleted; wait until it is gone"
                        )));
                    }
                    Some(current) if has_changed(&object.body, &current) => plan.changed.push(name),
                    Some(_) => {}
                    None => {
                        plan.missing.push(name);
                        if built_in_kind(&object.body) == "PersistentVolumeClaim" {
                            plan.find_volume(cluster, &mut object.body).await?;
                        }
                    }
                }
                plan.objects.push(object);
            }
            Ok(plan)
        })
    }

    /// A claim whose volume is gone asks for a new one.
    async fn find_volume(&mut self, cluster: &ClusterApi, claim: &mut Value) -> Result<(), ImportError> {
        if volume_kept_for(cluster, claim).await?.is_some() {
            self.retained.insert(claim.name().to_owned());
            return Ok(());
        }

        claim["spec"]["volumeName"] = Value::Null;
        if let Some(annotations) = claim.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
            annotations.remove(SELECTED_NODE);
        }
        Ok(())
    }

    /// Creates the missing objects. With `sets_back`, the changed ones get their old contents too.
    pub fn apply<'a>(
        &'a self,
        cluster: &'a ClusterApi,
        sets_back: bool,
        report: Reporter<'a>,
    ) -> LocalBoxFuture<'a, Result<(), ImportError>> {
        Box::pin(async move {
            let mut failures = Vec::new();
            for object in &self.objects {
                let name = describe(&object.body);
                if built_in_kind(&object.body) == "PersistentVolumeClaim" {
                    free_volume(cluster, object).await?;
                } else if sets_back
                    && self.changed.contains(&name)
                    && let Err(error) = set_back(cluster, object).await
                {
                    failures.push(format!("the {name}: {}", error.cause()));
                }
            }

            let mut writer =
                ObjectWriter { cluster, report, uids: HashMap::new(), created: 0, failures, postponed: HashSet::new() };
            writer.write(&self.objects).await?;
            if writer.failures.is_empty() { Ok(()) } else { Err(ImportError::Incomplete(writer.failures)) }
        })
    }
}

fn prepare(SavedObject { plural, object }: &SavedObject, definitions: &[Value]) -> ImportedObject {
    let api_version = text(&object["apiVersion"]);
    let group = group_of(api_version);
    let definition = definitions.iter().find(|one| one.name() == format!("{plural}.{group}"));
    let has_status = definition.iter().flat_map(|one| one.array_at("spec/versions")).any(|version| {
        api_version == format!("{group}/{}", text(&version["name"])) && version["subresources"]["status"].is_object()
    });
    let is_custom = built_in_kind(object).is_empty();

    let mut body = object.clone();
    export::remove_assigned(&mut body);
    if is_custom && !has_status && !object["status"].is_null() {
        body["status"] = object["status"].clone();
    }
    let resource = ResourceType { is_custom, has_status, ..ResourceType::built_in(api_version, plural) };
    ImportedObject { resource, original: object.clone(), body }
}

async fn volume_kept_for(cluster: &ClusterApi, claim: &Value) -> Result<Option<Value>, ImportError> {
    let name = claim.str_at("spec/volumeName");
    if name.is_empty() {
        return Ok(None);
    }

    Ok(cluster.find(&member(VOLUMES, name)).await?.filter(|volume| {
        let owner = &volume["spec"]["claimRef"];
        let is_free = owner.is_null() || (owner["namespace"] == claim.namespace() && owner["name"] == claim.name());
        is_free && !volume.is_deleting() && volume.str_at("spec/persistentVolumeReclaimPolicy") == "Retain"
    }))
}

/// A released volume binds to the new claim only without the UID of the deleted one.
async fn free_volume(cluster: &ClusterApi, claim: &ImportedObject) -> Result<(), ImportError> {
    if cluster.find(&claim.path()).await?.is_none()
        && let Some(volume) = volume_kept_for(cluster, &claim.body).await?
        && volume.at("spec/claimRef/uid").is_some()
    {
        let patch = json!({
            "metadata": {"resourceVersion": volume.resource_version()},
            "spec": {"claimRef": {"uid": null, "resourceVersion": null}}
        });
        cluster.send("PATCH", &member(VOLUMES, volume.name()), &patch).await?;
    }
    Ok(())
}

/// `current` with the contents, labels and annotations of `saved`.
fn with_saved_contents(saved: &Value, current: &Value) -> Value {
    let mut wanted = saved.clone();
    wanted["metadata"] = current["metadata"].clone();
    for part in ["labels", "annotations"] {
        if wanted["metadata"][part] != saved["metadata"][part] {
            wanted["metadata"][part] = saved["metadata"][part].clone();
        }
    }

    if built_in_kind(saved) == "Service" && current["spec"]["clusterIP"].is_string() {
        for field in ["clusterIP", "clusterIPs"] {
            wanted["spec"][field] = current["spec"][field].clone();
        }
    }
    wanted
}

fn has_changed(saved: &Value, current: &Value) -> bool {
    let [wanted, current] = [with_saved_contents(saved, current), current.clone()].map(|mut object| {
        export::remove_assigned(&mut object);
        object["metadata"]["annotations"]["deployment.kubernetes.io/revision"] = Value::Null;
        object
    });
    !NEVER_SET_BACK.contains(&built_in_kind(saved)) && wanted != current
}

async fn set_back(cluster: &ClusterApi, object: &ImportedObject) -> Result<(), ImportError> {
    let path = object.path();
    let mut conflicts = 0;
    loop {
        let wanted = with_saved_contents(&object.body, &cluster.get(&path).await?);
        match cluster.send("PUT", &path, &wanted).await {
            Err(error) if error.code() == Some(409) && conflicts < CONFLICTS_MAX => conflicts += 1,
            outcome => return outcome.map(drop),
        }
    }
}
