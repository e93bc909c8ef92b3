//! Field ownership: applies `apimachinery::managed` to the objects of the registry.
//! See <https://kubernetes.io/docs/reference/using-api/server-side-apply/>.
//!
//! As in upstream, owners are determined after defaulting and before admission, in the version of the client. A write
//! that would only change times in `managedFields` is skipped.

use apimachinery::decode::TypeError;
use apimachinery::managed::{
    self, AppliedConfiguration, FieldManagers, ManagedFieldsUpdater, OrderedTree, OwnershipFilter, VersionConverter,
    WritingManager,
};
use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::{MergeSchema, TypeId};
use apimachinery::{ApiError, ApiResult, GroupVersion, GroupVersionKind};
use model::{Resource, ResourceCatalogue};
use serde_json::{Map, Value};

use crate::call::WriteCall;
use crate::{Registry, metadata};

pub(crate) const FIELD: &str = "managedFields";

/// Checks a new object before it is written; the second argument is the old one, `None` on creation.
pub type Check<'a> = dyn Fn(&Value, Option<&Value>) -> ApiResult<()> + Send + Sync + 'a;

/// A server-side apply request.
#[derive(Clone, Copy)]
pub struct ApplyRequest<'a> {
    /// As the client sent it, in the call's version.
    pub config: &'a Value,
    /// Takes over fields that others own.
    pub force: bool,
    /// Checks the merged object.
    pub check: &'a Check<'a>,
}

/// The versions of a resource, for writes through one of its endpoints.
struct EndpointVersions<'a> {
    built_in: &'a ResourceCatalogue,
    resource: &'a Resource,
    filter: OwnershipFilter,
}

impl VersionConverter for EndpointVersions<'_> {
    fn schema(&self) -> &dyn MergeSchema {
        self.resource.strategy.types()
    }

    fn root(&self, api_version: &str) -> Option<Option<TypeId>> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        if group == self.resource.group {
            let served = self.resource.version(version).map(|version| version.root);
            return served.or_else(|| self.resource.strategy.root(version).map(Some));
        }
        let view = self.built_in.views(self.resource).find(|row| row.group == group)?;
        view.version(version).map(|version| version.root)
    }

    fn convert(&self, object: &Value, api_version: &str) -> Value {
        let mut converted = object.clone();
        match self.resource.strategy.convert(&mut converted, api_version) {
            Ok(()) => converted,
            Err(error) => {
                // Without conversion, owners keep the fields that have the same name in both versions.
                tracing::warn!(kind = self.resource.kind, api_version, %error, "cannot convert an object to find its field owners");
                object.clone()
            }
        }
    }

    fn filter(&self) -> OwnershipFilter {
        self.filter
    }
}

/// A kind in its storage version, without reset fields.
struct StorageVersionKind<'a>(&'a Resource);

impl StorageVersionKind<'_> {
    fn api_version(&self) -> String {
        GroupVersion::new(self.0.storage_group, self.0.storage_version).to_string()
    }
}

impl VersionConverter for StorageVersionKind<'_> {
    fn schema(&self) -> &dyn MergeSchema {
        self.0.strategy.types()
    }

    fn root(&self, api_version: &str) -> Option<Option<TypeId>> {
        let version = self.0.version(self.0.storage_version).filter(|_| api_version == self.api_version());
        version.map(|version| version.root)
    }

    fn convert(&self, object: &Value, _: &str) -> Value {
        object.clone()
    }

    fn filter(&self) -> OwnershipFilter {
        OwnershipFilter::NONE
    }
}

/// The kind of a body that is not stored, such as a Binding.
pub(crate) struct UnstoredKind<'a>(pub &'a GroupVersionKind);

impl UnstoredKind<'_> {
    pub fn api_version(&self) -> String {
        GroupVersion::new(&*self.0.group, &*self.0.version).to_string()
    }
}

impl VersionConverter for UnstoredKind<'_> {
    fn schema(&self) -> &dyn MergeSchema {
        &schema::BuiltinSchema
    }

    fn root(&self, api_version: &str) -> Option<Option<TypeId>> {
        (api_version == self.api_version()).then(|| schema::type_of(self.0))
    }

    fn convert(&self, object: &Value, _: &str) -> Value {
        object.clone()
    }

    fn filter(&self) -> OwnershipFilter {
        OwnershipFilter::Without(&[&["status"]])
    }
}

/// Makes the server the owner of all fields of an object that it creates for itself.
pub(crate) fn own_made(resource: &Resource, object: &mut Value) {
    let kind = StorageVersionKind(resource);
    let api_version = kind.api_version();
    let now = metadata::now();
    let writer = WritingManager { manager: SERVER, api_version: &api_version, subresource: "", now: &now };
    let managers = managed::track_create(ManagedFieldsUpdater::new(&kind), object, writer);
    put(object, managers.encode());
}

/// The server's own field manager.
pub(crate) const SERVER: &str = "kube-apiserver";

/// The `apiVersion` that the client uses.
pub(crate) fn api_version(call: &WriteCall<'_>) -> String {
    GroupVersion::new(call.resource.group, call.version.name).to_string()
}

fn writer<'a>(call: &WriteCall<'a>, api_version: &'a str, now: &'a str) -> WritingManager<'a> {
    WritingManager { manager: call.field_manager, api_version, subresource: call.subresource, now }
}

/// Whether the client uses the storage version.
pub(crate) fn is_in_storage_version(call: &WriteCall<'_>) -> bool {
    call.version.name == call.resource.storage_version && call.resource.group == call.resource.storage_group
}

/// The object in the client's version; `None` if it is the same.
fn seen(call: &WriteCall<'_>, object: &Value) -> Option<Value> {
    if is_in_storage_version(call) || call.resource.form.is_some() {
        return None;
    }
    let mut view = object.clone();
    // The conversion of built-in kinds cannot fail.
    call.resource.to_version(&mut view, call.version.name).ok()?;
    Some(view)
}

impl Registry {
    /// Makes the creator the owner of a new object's fields. Returns `managedFields` as text and removes them from the
    /// object.
    pub(crate) fn own_created(&self, call: &WriteCall<'_>, object: &mut Value) -> Option<String> {
        let version = api_version(call);
        let now = metadata::now();
        let kind = self.kind(call, "");
        let view = seen(call, object);
        let managers = managed::track_create(
            ManagedFieldsUpdater::new(&kind),
            view.as_ref().unwrap_or(object),
            WritingManager { manager: call.field_manager, api_version: &version, subresource: "", now: &now },
        );
        take(object);
        managers.to_json()
    }

    /// Makes the caller the owner of the fields of a body that is not stored.
    pub fn own_unstored(&self, call: &WriteCall<'_>, kind: &GroupVersionKind, object: &mut Value) {
        let kind = UnstoredKind(kind);
        let now = metadata::now();
        let api_version = &kind.api_version();
        let writer = writer(call, api_version, &now);
        let managers = managed::track_create(ManagedFieldsUpdater::new(&kind), object, writer);
        put(object, managers.encode());
    }

    /// Makes the caller the owner of the fields that differ between `old` and `new`, both in the storage version.
    /// Returns the new owners and removes `managedFields` from `new`. If the owners stay, it gets those of `old` instead.
    pub(crate) fn own_changed(&self, call: &WriteCall<'_>, old: &Value, new: &mut Value) -> Option<FieldManagers> {
        let kind = self.kind(call, call.subresource);
        let old_view = seen(call, old);
        let new_view = seen(call, new);
        let old = old_view.as_ref().unwrap_or(old);
        let view = new_view.as_ref().unwrap_or(new);

        let (version, now) = (api_version(call), metadata::now());
        let writer = writer(call, &version, &now);
        let managers = managed::managers_after_update(ManagedFieldsUpdater::new(&kind), old, view, writer);
        put(new, old.at("metadata/managedFields").filter(|_| managers.is_none()).cloned());
        managers
    }

    /// Applies the configuration to `live`, which is in the caller's version. Returns the object in canonical form.
    pub(crate) fn apply(
        &self,
        call: &WriteCall<'_>,
        live: Option<&Value>,
        application: ApplyRequest<'_>,
    ) -> ApiResult<Value> {
        let kind = self.kind(call, call.subresource);
        let gvk = call.resource.gvk(call.version.name);
        let conform = |object: &mut Value| call.resource.strategy.conform(call.version, object);
        apply_to(&kind, call, ApplyTarget { gvk: &gvk, conform: &conform }, live, application)
    }

    fn kind<'a>(&'a self, call: &'a WriteCall<'_>, subresource: &str) -> EndpointVersions<'a> {
        let filter = call.resource.owned_through(call.version, subresource);
        EndpointVersions { built_in: &self.built_in, resource: call.resource, filter }
    }
}

/// The `managedFields` of `new` after the caller changed `old`.
pub(crate) fn changed_by(
    kind: &dyn VersionConverter,
    call: &WriteCall<'_>,
    api_version: &str,
    old: &Value,
    new: &Value,
) -> Option<Value> {
    let now = metadata::now();
    let writer = writer(call, api_version, &now);
    managed::track_update(ManagedFieldsUpdater::new(kind), old, new, writer)
}

/// The kind that a configuration is applied to.
pub(crate) struct ApplyTarget<'a> {
    pub gvk: &'a GroupVersionKind,
    /// Brings an object into canonical form.
    pub conform: &'a dyn Fn(&mut Value) -> Result<Vec<String>, TypeError>,
}

/// Applies a configuration and returns the object in canonical form.
pub(crate) fn apply_to(
    kind: &dyn VersionConverter,
    call: &WriteCall<'_>,
    ApplyTarget { gvk, conform }: ApplyTarget<'_>,
    live: Option<&Value>,
    application: ApplyRequest<'_>,
) -> ApiResult<Value> {
    let ApplyRequest { config, force, check } = application;
    let version = GroupVersion::new(&*gvk.group, &*gvk.version).to_string();
    let now = metadata::now();
    let writer = writer(call, &version, &now);
    let mut object = managed::apply(
        ManagedFieldsUpdater::new(kind),
        live,
        AppliedConfiguration { config, kind: gvk, writer, force },
    )?;
    conform(&mut object).map_err(|why| {
        let namespace = config.namespace();
        let name = config.name();
        let GroupVersionKind { group, version, kind } = gvk;
        let object = format!("({namespace}/{name}; {group}/{version}, Kind={kind})");
        ApiError::new(500, "", format!("failed to convert new object {object} to proper version: {why}"))
    })?;
    check(&object, live)?;
    Ok(object)
}

/// Sets or removes `managedFields`.
pub(crate) fn put(object: &mut Value, list: Option<Value>) {
    let metadata = object.metadata_mut();
    match list {
        Some(list) => metadata.insert(FIELD.to_owned(), list),
        None => metadata.remove(FIELD),
    };
}

/// Removes `managedFields` and returns them.
pub(crate) fn take(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove(FIELD)
}

/// The warning for clients if admission left invalid `managedFields`.
pub(crate) const SPOILT: &str = ".metadata.managedFields was in an invalid state after admission; this could be caused by \
                                 an outdated mutating admission controller; please fix your requests";

/// Serializes `managedFields`.
pub(crate) fn text_of(list: &Value) -> String {
    // A tree of strings, numbers and maps with string keys can always be serialized.
    serde_json::to_string(&OrderedTree(list)).unwrap_or_default()
}

/// Returns true if admission left invalid entries. The list is then rebuilt.
pub(crate) fn is_spoilt(list: &Value) -> bool {
    let is_entry = |entry: &Value| {
        matches!(entry.str_at("operation"), "Apply" | "Update")
            && !entry.api_version().is_empty()
            && entry.str_at("fieldsType") == "FieldsV1"
    };
    !list.as_array().into_iter().flatten().all(is_entry)
}

/// Returns true if the store refused an object because of its size.
pub(crate) fn is_too_large(error: &ApiError) -> bool {
    error.reason() == "RequestEntityTooLarge"
}

/// Whether `new` and `old` differ at most in `managedFields`.
pub(crate) fn has_same_values(new: &Value, old: &Value) -> bool {
    let (Some(new), Some(old)) = (new.as_object(), old.as_object()) else { return new == old };
    same_but(metadata_of(new), metadata_of(old), FIELD) && same_but(Some(new), Some(old), "metadata")
}

/// Whether the `managedFields` of `new` and `old` differ at most in their times.
pub(crate) fn has_same_owners(new: &Value, old: &Value) -> bool {
    match (new.at("metadata/managedFields"), old.at("metadata/managedFields")) {
        (Some(new), Some(old)) => same_but_times(new, old),
        (new, old) => new == old,
    }
}

fn metadata_of(object: &Map<String, Value>) -> Option<&Map<String, Value>> {
    object.get("metadata").and_then(Value::as_object)
}

/// Compares two maps, ignoring one key.
fn same_but(new: Option<&Map<String, Value>>, old: Option<&Map<String, Value>>, key: &str) -> bool {
    let new = new.into_iter().flatten().filter(|(name, _)| *name != key);
    let old = old.into_iter().flatten().filter(|(name, _)| *name != key);
    new.eq(old)
}

fn same_but_times(new: &Value, old: &Value) -> bool {
    let (Some(new), Some(old)) = (new.as_array(), old.as_array()) else { return new == old };
    let same = |(new, old): (&Value, &Value)| same_but(new.as_object(), old.as_object(), "time");
    new.len() == old.len() && new.iter().zip(old).all(same)
}
