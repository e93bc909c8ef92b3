//! Writes and watches objects as the server itself, without admission.

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, UserInfo};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use registry::{
    DeleteOptions, NoAdmission, ObjectChange, Registry, StoredObject, VersionedResource, Watch, WatchQuery, WriteCall,
};
use serde_json::Value;

use crate::state::ServerState;

const WRITES_AT_ONCE: usize = 64;

pub type Pending<'a> = BoxFuture<'a, ApiResult<()>>;

/// Runs writes concurrently, so that they share one sync to disk.
pub async fn all(writes: Vec<Pending<'_>>) -> ApiResult<()> {
    stream::iter(writes).buffer_unordered(WRITES_AT_ONCE).try_collect().await
}

/// Another server may have done the same.
pub fn unless_gone(outcome: ApiResult<()>) -> ApiResult<()> {
    outcome.or_else(|error| if matches!(error.reason(), "NotFound" | "Conflict") { Ok(()) } else { Err(error) })
}

/// Writes with the server's own identity.
pub struct LoopbackWriter<'a> {
    pub registry: &'a Registry,
    user: UserInfo,
}

impl<'a> LoopbackWriter<'a> {
    pub fn new(registry: &'a Registry) -> Self {
        Self { registry, user: UserInfo::new("system:apiserver", ["system:masters"]) }
    }

    pub fn of(server: &'a ServerState) -> Self {
        Self::new(&server.config.registry)
    }
}

impl LoopbackWriter<'_> {
    pub fn found(&self, group: &str, plural: &str) -> ApiResult<VersionedResource<'_>> {
        let missing = || ApiError::internal(format!("{plural} are not served"));
        self.registry.built_in().newest(group, plural).ok_or_else(missing)
    }

    pub fn call<'c>(&'c self, found: VersionedResource<'c>, object: &'c Value) -> WriteCall<'c> {
        WriteCall {
            resource: found.resource,
            version: found.version,
            subresource: "",
            namespace: object.namespace(),
            name: object.name(),
            user: &self.user,
            field_manager: "kube-apiserver",
            stated: Default::default(),
            dry_run: false,
            admission: &NoAdmission,
            warnings: std::sync::Mutex::default(),
        }
    }

    /// Watches all objects of a kind, starting at the newest revision.
    pub fn watch(&self, group: &str, plural: &str) -> ApiResult<Watch> {
        let query = WatchQuery { resource_version: self.registry.revision().to_string(), ..WatchQuery::default() };
        self.registry.watch(self.found(group, plural)?.resource, None, query)
    }

    /// Creates `object` unless it exists.
    pub async fn ensure(&self, group: &str, plural: &str, object: Value) -> ApiResult<()> {
        let found = self.found(group, plural)?;
        let call = self.call(found, &object);
        if self.registry.get(found.resource, call.namespace, call.name).is_ok() {
            return Ok(());
        }
        match self.registry.create(&call, object.clone()).await {
            Err(error) if error.reason() != "AlreadyExists" => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes this very object, and never a later one with its name.
    pub async fn remove(&self, found: VersionedResource<'_>, stored: &StoredObject) -> ApiResult<()> {
        let object = stored.decode();
        let options = DeleteOptions { uid: Some(object.uid().to_owned()), ..DeleteOptions::default() };
        unless_gone(self.registry.delete(&self.call(found, &object), &options).await.map(drop))
    }

    /// Sets a label of an existing object. `object` has only its namespace and name.
    pub async fn label(&self, group: &str, plural: &str, object: Value, name: &str, value: &str) -> ApiResult<()> {
        let call = self.call(self.found(group, plural)?, &object);
        let put = |mut current: Value| {
            current["metadata"]["labels"][name] = value.into();
            Ok(current)
        };
        self.registry.update(&call, ObjectChange::Patch(&put)).await.map(drop)
    }

    /// Replaces the spec and annotations of an existing object.
    pub async fn replace_with_annotations(&self, group: &str, plural: &str, object: Value) -> ApiResult<()> {
        let call = self.call(self.found(group, plural)?, &object);
        let put = |mut current: Value| {
            current["metadata"]["annotations"] = object["metadata"]["annotations"].clone();
            current["spec"] = object["spec"].clone();
            Ok(current)
        };
        self.registry.update(&call, ObjectChange::Patch(&put)).await.map(drop)
    }

    /// Creates `object`, or replaces everything except the metadata of the existing one.
    pub async fn replace(&self, group: &str, plural: &str, object: Value) -> ApiResult<()> {
        let found = self.found(group, plural)?;
        let call = self.call(found, &object);
        if self.registry.get(found.resource, call.namespace, call.name).is_err() {
            return self.ensure(group, plural, object.clone()).await;
        }
        let put = |mut current: Value| {
            for (field, value) in object.as_object().into_iter().flatten().filter(|(field, _)| *field != "metadata") {
                current[field.as_str()] = value.clone();
            }
            Ok(current)
        };
        self.registry.update(&call, ObjectChange::Patch(&put)).await.map(drop)
    }
}
