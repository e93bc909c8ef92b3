//! Creates objects in the new cluster.
//!
//! An object is created without its owners, and gets them with their new UIDs once they all exist. So the garbage collector
//! never sees an owner that is missing.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use serde_json::{Value, json};

use crate::cluster::{Awaited, ClusterApi, describe, member, wait_for};
use crate::error::{ImportError, ImportProgress, Reporter};
use crate::managers::{self, CREATOR};
use crate::prepare::ImportedObject;

/// The time for a new definition to be served, and for a new namespace to get its ServiceAccount.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);

/// A Service keeps its address, unless the new cluster has another range or has given the address away.
async fn post(cluster: &ClusterApi, path: &str, body: &Value) -> Result<Value, ImportError> {
    match cluster.send("POST", path, body).await {
        Err(error)
            if body.kind() == "Service" && error.code() == Some(422) && error.cause().contains("spec.clusterIP") =>
        {
            let mut body = body.clone();
            (body["spec"]["clusterIP"], body["spec"]["clusterIPs"]) = (Value::Null, Value::Null);
            cluster.send("POST", path, &body).await
        }
        created => created,
    }
}

/// Says why the new cluster would refuse an object, without a change. `is_defined_later`: the import brings its definition.
pub async fn find_refusal(
    cluster: &ClusterApi,
    object: &ImportedObject,
    has_namespace: bool,
    is_defined_later: bool,
) -> Result<Option<String>, ImportError> {
    let mut body = object.body.clone();
    if !has_namespace {
        body["metadata"]["namespace"] = "default".into();
    }
    let path = format!("{}?dryRun=All", object.resource.collection(body.namespace()));
    let Err(error) = post(cluster, &path, &body).await else { return Ok(None) };
    Ok(match error.code() {
        None | Some(401) => return Err(error),
        Some(404) if !is_defined_later => {
            Some(format!("the new cluster does not serve {}", object.resource.api_version))
        }
        Some(400 | 422) => Some(error.cause()),
        // Other answers may depend on objects that come first.
        Some(_) => None,
    })
}

pub struct ObjectWriter<'a> {
    pub cluster: &'a ClusterApi,
    pub report: Reporter<'a>,
    /// The new UID of each old one.
    pub uids: HashMap<String, String>,
    pub created: usize,
    pub failures: Vec<String>,
    /// The old UIDs of the objects that a second run may be able to create.
    pub postponed: HashSet<String>,
}

impl ObjectWriter<'_> {
    /// An object that exists stays as it is.
    pub async fn write(&mut self, objects: &[ImportedObject]) -> Result<(), ImportError> {
        let unfinished = self.create_all(objects).await?;
        self.finish_all(unfinished).await
    }

    /// Returns the objects that need [`Self::finish_all`].
    pub async fn create_all<'o>(
        &mut self,
        objects: &'o [ImportedObject],
    ) -> Result<Vec<&'o ImportedObject>, ImportError> {
        let mut unfinished = Vec::new();
        for (number, object) in objects.iter().enumerate() {
            (self.report)(ImportProgress::Activity(format!("Creating objects: {number} of {}", objects.len())));
            match self.create(object).await {
                Ok((current, is_new)) => {
                    self.uids.insert(object.original.uid().to_owned(), current.uid().to_owned());
                    self.created += usize::from(is_new);
                    unfinished.extend((is_new || managers::is_unfinished(&current)).then_some(object));
                }
                // A StatefulSet would make an empty claim in its place.
                Err(error) if object.body.kind() == "PersistentVolumeClaim" => {
                    return Err(ImportError::Blocked(format!("the {}: {error}", describe(&object.body))));
                }
                Err(error) => self.note(object, error)?,
            }
        }
        Ok(unfinished)
    }

    /// Gives the objects their statuses, owners and managers.
    pub async fn finish_all(&mut self, mut unfinished: Vec<&ImportedObject>) -> Result<(), ImportError> {
        let waits = |owner: &Value| self.postponed.contains(text(&owner["uid"]));
        unfinished.retain(|object| !object.original.array_at("metadata/ownerReferences").iter().any(waits));
        for object in unfinished {
            if let Err(error) = self.finish(object).await {
                self.note(object, error)?;
            }
        }
        Ok(())
    }

    /// Without an answer, the next object would fail too.
    pub fn note(&mut self, object: &ImportedObject, error: ImportError) -> Result<(), ImportError> {
        if matches!(error, ImportError::Api { .. }) && error.code().is_none() {
            return Err(error);
        }
        if !matches!(error.code(), Some(400 | 404 | 422)) {
            self.postponed.insert(object.original.uid().to_owned());
        }
        self.failures.push(format!("the {}: {}", describe(&object.body), error.cause()));
        Ok(())
    }

    /// Returns the object of the new cluster, and whether it is new.
    async fn create(&self, object: &ImportedObject) -> Result<(Value, bool), ImportError> {
        let collection = format!("{}?fieldManager={CREATOR}", object.resource.collection(object.body.namespace()));
        let current = match self.cluster.find(&object.path()).await? {
            Some(existing) => existing,
            None => match post(self.cluster, &collection, &object.body).await {
                Ok(created) => return self.wait_until_served(&created).await.map(|()| (created, true)),
                Err(error) if error.code() == Some(409) => self.cluster.get(&object.path()).await?,
                Err(error) => return Err(error),
            },
        };
        self.wait_until_served(&current).await?;
        self.complete(object, &current).await?;
        Ok((current, false))
    }

    async fn wait_until_served(&self, crd: &Value) -> Result<(), ImportError> {
        if crd.kind() != "CustomResourceDefinition" {
            return Ok(());
        }
        let path = member("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd.name());
        wait_for(SETTLE_LIMIT, async || {
            let current = self.cluster.get(&path).await?;
            let mut conditions = current.array_at("status/conditions").iter();
            let is_served = conditions.any(|one| one["type"] == "Established" && one["status"] == "True");
            Ok(if is_served { Awaited::Ready(()) } else { Awaited::Pending("it is not established".to_owned()) })
        })
        .await
    }

    /// The cluster makes some Namespaces and ServiceAccounts itself. They get what they lack, such as the labels of Pod
    /// Security and the Secrets for pulls.
    async fn complete(&self, object: &ImportedObject, current: &Value) -> Result<(), ImportError> {
        let body = &object.body;
        if object.resource.is_custom
            || !(body.kind() == "Namespace" || (body.kind(), body.name()) == ("ServiceAccount", "default"))
        {
            return Ok(());
        }
        let mut patch = Value::Null;
        for part in ["labels", "annotations"] {
            let all = body["metadata"][part].as_object().into_iter().flatten();
            for (key, value) in all.filter(|(key, _)| current["metadata"][part][key].is_null()) {
                patch["metadata"][part][key] = value.clone();
            }
        }
        for field in ["imagePullSecrets", "automountServiceAccountToken"] {
            if current[field].is_null() && !body[field].is_null() {
                patch[field] = body[field].clone();
            }
        }
        if patch.is_null() { Ok(()) } else { self.cluster.send("PATCH", &object.path(), &patch).await.map(drop) }
    }

    /// Operators keep a part of their state in the status: without it, cert-manager would order its certificates again.
    async fn finish(&self, object: &ImportedObject) -> Result<(), ImportError> {
        let ImportedObject { resource, original, .. } = object;
        let path = object.path();
        if resource.has_status && original["status"].is_object() && original.kind() != "HelmChart" {
            let patch = json!({"status": original["status"]});
            self.cluster.send("PATCH", &format!("{path}/status?fieldManager={CREATOR}"), &patch).await?;
        }
        let owners = original.array_at("metadata/ownerReferences").iter().filter_map(|owner| {
            let mut owner = owner.clone();
            owner["uid"] = self.uids.get(text(&owner["uid"]))?.clone().into();
            Some(owner)
        });
        let owners: Vec<_> = owners.collect();
        let current = if owners.is_empty() {
            self.cluster.get(&path).await?
        } else {
            let patch = json!({"metadata": {"ownerReferences": owners}});
            self.cluster.send("PATCH", &format!("{path}?fieldManager={CREATOR}"), &patch).await?
        };
        let mut original = original.clone();
        rename_owners(&mut original, &self.uids);
        managers::restore(self.cluster, &path, &original, current).await
    }
}

/// The managers' entries name each owner by its UID. With the old one, the next apply could not remove that owner.
fn rename_owners(object: &mut Value, uids: &HashMap<String, String>) {
    let entries = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut).into_iter().flatten();
    for owners in
        entries.filter_map(|entry| entry.pointer_mut("/fieldsV1/f:metadata/f:ownerReferences")?.as_object_mut())
    {
        let renamed = |(key, fields): (String, Value)| {
            let uid = key.split('"').nth(3).and_then(|old| uids.get(old));
            (uid.map_or(key.clone(), |uid| format!(r#"k:{{"uid":"{uid}"}}"#)), fields)
        };
        *owners = std::mem::take(owners).into_iter().map(renamed).collect();
    }
}
