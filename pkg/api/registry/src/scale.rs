//! `scale`: one small object for every kind with replicas.

use std::sync::{Mutex, PoisonError};

use apimachinery::labels::LabelSelector;
use apimachinery::managed::{ElementPath, FieldManagers, FieldSet, ManagerEntry};
use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult, GroupVersionKind, field};
use async_trait::async_trait;
use model::{ScalePaths, VersionedResource};
use serde_json::{Value, json};

use crate::call::{AdmissionHook, AdmissionRequest, Operation, WriteCall};
use crate::errors::check_uid;
use crate::managed::UnstoredKind;
use crate::update::ObjectChange;
use crate::{Registry, WrittenObject, managed, metadata};

impl Registry {
    /// Returns the `autoscaling/v1` Scale of an object.
    pub fn get_scale(&self, found: VersionedResource<'_>, namespace: &str, name: &str) -> ApiResult<Value> {
        let mut parent = self.get(found.resource, namespace, name)?.decode();
        found.resource.to_version(&mut parent, found.version.name)?;
        Ok(view(&parent, &found.version.scale))
    }

    /// Changes the number of replicas through a Scale object. Returns the new Scale.
    pub async fn update_scale(&self, call: &WriteCall<'_>, change: ObjectChange<'_>) -> ApiResult<Value> {
        let admission = ScaleAdmission { call, asked: Mutex::default() };
        let apply = |mut parent: Value| -> ApiResult<Value> {
            let (wanted, current, owners) = self.wanted(call, change, &parent)?;
            metadata::check_name(call, &wanted)?;
            set_replicas(call, &mut parent, &wanted);
            managed::put(&mut parent, owners);
            *admission.asked.lock().unwrap_or_else(PoisonError::into_inner) = (wanted, current);
            Ok(parent)
        };
        // The parent is written with the strategy of its main endpoint.
        let parent = WriteCall { subresource: "", admission: &admission, warnings: Mutex::default(), ..*call };
        let WrittenObject { body, .. } = self.update(&parent, ObjectChange::Settled(&apply)).await?;
        let mut stored: Value = apimachinery::tree::parse(&body).map_err(ApiError::internal)?;
        call.resource.to_version(&mut stored, call.version.name)?;
        Ok(view(&stored, &call.version.scale))
    }

    /// Returns the new Scale, the current one, and the new `managedFields` of the parent.
    fn wanted(
        &self,
        call: &WriteCall<'_>,
        change: ObjectChange<'_>,
        parent: &Value,
    ) -> ApiResult<(Value, Value, Option<Value>)> {
        let mut current = view(parent, &call.version.scale);
        let owners = ScaleOwners::of(parent, &call.version.scale);
        managed::put(&mut current, owners.in_scale());
        let mut wanted = match change {
            ObjectChange::Replace(replacement) => replacement.object.clone(),
            ObjectChange::Patch(patch) | ObjectChange::Settled(patch) => patch(current.clone())?,
            ObjectChange::Apply(application) => {
                let gvk = kind();
                let conform = |object: &mut Value| schema::conform(&gvk, object);
                managed::apply_to(
                    &UnstoredKind(&gvk),
                    call,
                    managed::ApplyTarget { gvk: &gvk, conform: &conform },
                    Some(&current),
                    application,
                )?
            }
        };
        if !matches!(change, ObjectChange::Apply(_)) {
            let list = managed::changed_by(&UnstoredKind(&kind()), call, API_VERSION, &current, &wanted);
            managed::put(&mut wanted, list);
        }
        let owners = owners.in_parent(parent.api_version(), wanted.at("metadata/managedFields"));
        Ok((wanted, current, owners))
    }
}

/// Shows the write of the parent to admission as that of a Scale, so that rules for `deployments/scale` apply, and those
/// for `deployments` do not.
struct ScaleAdmission<'a> {
    call: &'a WriteCall<'a>,
    /// The client's Scale and the current one, of this attempt.
    asked: Mutex<(Value, Value)>,
}

#[async_trait]
impl AdmissionHook for ScaleAdmission<'_> {
    async fn mutate(&self, _: &AdmissionRequest<'_>, parent: Option<&mut Value>, old: Option<&Value>) -> ApiResult<()> {
        let (Some(parent), Some(old)) = (parent, old) else { return Ok(()) };
        let (mut wanted, current) = std::mem::take(&mut *self.asked.lock().unwrap_or_else(PoisonError::into_inner));
        metadata::settle_namespace(self.call, &mut wanted)?;
        let review = self.call.review_as(Operation::Update, kind());
        self.call.admission.mutate(&review, Some(&mut wanted), Some(&current)).await?;
        check(self.call, &wanted, old)?;
        set_replicas(self.call, parent, &wanted);
        Ok(())
    }

    async fn validate(&self, _: &AdmissionRequest<'_>, parent: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let [new, old] = [parent, old].map(|parent| parent.map(|parent| view(parent, &self.call.version.scale)));
        self.call.admission.validate(&self.call.review_as(Operation::Update, kind()), new.as_ref(), old.as_ref()).await
    }
}

fn set_replicas(call: &WriteCall<'_>, parent: &mut Value, scale: &Value) {
    put(parent, &call.version.scale.replicas, scale.i64_at("spec/replicas").unwrap_or(0).into());
}

const API_VERSION: &str = "autoscaling/v1";

fn kind() -> GroupVersionKind {
    GroupVersionKind::new("autoscaling", "v1", "Scale")
}

/// The owners of the parent's replicas.
struct ScaleOwners {
    managers: FieldManagers,
    /// The field in the parent.
    replicas: FieldSet,
}

/// The same field in a Scale.
fn in_scale() -> FieldSet {
    FieldSet::of([ElementPath::of_fields(["spec", "replicas"])])
}

impl ScaleOwners {
    fn of(parent: &Value, scale: &ScalePaths) -> Self {
        Self {
            managers: FieldManagers::decode(parent.at("metadata/managedFields")).unwrap_or_default(),
            replicas: FieldSet::of([ElementPath::of_fields(scale.replicas.split('/'))]),
        }
    }

    /// The owners of the replicas as `managedFields` of the Scale.
    fn in_scale(&self) -> Option<Value> {
        let owners = self.managers.0.iter().filter(|entry| !entry.fields.intersection(&self.replicas).is_empty());
        let entries = owners.map(|entry| ManagerEntry {
            api_version: API_VERSION.to_owned(),
            fields: in_scale(),
            ..entry.clone()
        });
        FieldManagers(entries.collect()).encode()
    }

    /// The `managedFields` of the parent, with the owners of the replicas updated from those of the Scale.
    fn in_parent(self, api_version: &str, scale: Option<&Value>) -> Option<Value> {
        let scale = FieldManagers::decode(scale).unwrap_or_default();
        let same = |a: &ManagerEntry, b: &ManagerEntry| {
            a.operation == b.operation && a.manager == b.manager && a.subresource == b.subresource
        };
        let mut all = FieldManagers::default();
        for entry in self.managers.0 {
            let kept = scale.0.iter().any(|owner| same(owner, &entry));
            let fields = if kept { entry.fields.clone() } else { entry.fields.difference(&self.replicas) };
            if !fields.is_empty() {
                all.put(ManagerEntry { fields, ..entry });
            }
        }
        for owner in scale.0.into_iter().filter(|owner| !owner.fields.intersection(&in_scale()).is_empty()) {
            if all.0.iter().any(|entry| same(entry, &owner) && !entry.fields.intersection(&self.replicas).is_empty()) {
                continue;
            }
            // Kubernetes gives these entries no time.
            let mut entry = ManagerEntry {
                api_version: api_version.to_owned(),
                fields: self.replicas.clone(),
                time: None,
                ..owner
            };
            if let Some(other) = all.find(&entry) {
                entry.fields = entry.fields.union(other.fields.clone());
            }
            all.put(entry);
        }
        all.encode()
    }
}

fn check(call: &WriteCall<'_>, scale: &Value, parent: &Value) -> ApiResult<()> {
    let kind = kind();
    let replicas = scale.i64_at("spec/replicas").unwrap_or(0);
    if replicas < 0 {
        let path = field::Path::new("spec").child("replicas");
        let error = field::Error::invalid(&path, replicas, "must be greater than or equal to 0");
        return Err(ApiError::invalid(&kind, call.name, &vec![error]));
    }
    check_uid(call, scale, parent)?;
    let version = scale.resource_version();
    if !version.is_empty() && version != parent.resource_version() {
        return Err(ApiError::modified(&call.group_resource(), call.name));
    }
    Ok(())
}

/// Sets a field and creates its parents.
fn put(object: &mut Value, path: &str, value: Value) {
    let mut place = object;
    for name in path.split('/') {
        place = object_mut(place).entry(name).or_insert(Value::Null);
    }
    *place = value;
}

/// Builds the Scale of `parent`; `scale` has the paths of its fields.
fn view(parent: &Value, scale: &ScalePaths) -> Value {
    let mut metadata = json!({});
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = parent.at("metadata").and_then(|m| m.get(field)) {
            metadata[field] = value.clone();
        }
    }
    let mut spec = json!({});
    if let Some(replicas) = parent.i64_at(&scale.replicas).filter(|n| *n != 0) {
        spec["replicas"] = replicas.into();
    }
    let mut status = json!({ "replicas": parent.i64_at(&scale.status_replicas).unwrap_or(0) });
    let selector = scale.selector.as_deref().map(|path| selector_text(parent, path)).unwrap_or_default();
    if !selector.is_empty() {
        status["selector"] = selector.into();
    }
    json!({ "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": metadata, "spec": spec, "status": status })
}

/// The selector as text. ReplicationControllers have a plain map, custom kinds the text itself.
fn selector_text(parent: &Value, path: &str) -> String {
    let selector = parent.at(path);
    if let Some(text) = selector.and_then(Value::as_str) {
        return text.to_owned();
    }
    if parent.kind() == "ReplicationController" {
        return LabelSelector::from_map(selector.and_then(Value::as_object)).to_string();
    }
    LabelSelector::from_value(selector).map(|s| s.to_string()).unwrap_or_default()
}
