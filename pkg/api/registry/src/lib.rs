//! One generic store for every kind: create, get, list, watch, update, patch, delete and the subresources.
//! Follows `k8s.io/apiserver/pkg/registry/generic/registry`.
//!
//! Objects are untyped trees (`serde_json::Value`). Typed structs would drop unknown fields and be a second form of
//! every object, so only clients use them; validation reads trees through small accessors. The behaviour of a kind is
//! its [`model::Strategy`]. Resources with effects beyond their own object (Services and their addresses, Pods and
//! their binding and eviction, Namespaces and their finalizers, Events and their age) have a module each.
//!
//! It must not know HTTP, authentication, authorization or Raft. Admission is passed in with each [`WriteCall`]. Start
//! reading at [`Registry`], then [`create`](Registry::create) and [`update`](Registry::update).

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod attributes;
mod call;
mod create;
mod delete;
mod errors;
mod eviction;
mod expiry;
mod forms;
mod keys;
mod list;
mod managed;
mod metadata;
mod names;
mod namespaces;
mod pods;
mod reach;
mod renewals;
mod scale;
mod services;
mod update;
mod watch;

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult};
use arc_swap::ArcSwap;
pub use model::VersionedResource;
use model::{Resource, ResourceCatalogue};
use serde_json::Value;
use storage::Storage;
pub use storage::StoredObject;

pub use attributes::SelectionPredicate;
pub use call::{
    AdmissionHook, AdmissionRequest, AdmissionRequestInfo, DeleteOptions, DeletionPropagation, NoAdmission, Operation,
    QuotaCharge, WriteCall,
};
pub use delete::DeleteOutcome;
pub use forms::current as current_form;
pub use keys::{SECRETS as SECRET_KEYS, describe_directory, expires, split as split_key, urgency};
pub use list::{ListError, ListPage, ListQuery, ResourceVersionMatch};
pub use managed::{ApplyRequest, Check};
pub use pods::set_condition;
pub use services::ServiceOptions;
pub use update::{ObjectChange, ReplacementObject, WrittenObject};
pub use watch::{Watch, WatchEvent, WatchQuery};

/// The parts of a registry.
pub struct Options {
    pub storage: Storage,
    /// The built-in resources.
    pub resources: Vec<Arc<Resource>>,
    pub services: ServiceOptions,
}

/// All resources of one storage. Share it in an [`Arc`].
pub struct Registry {
    storage: Storage,
    built_in: ResourceCatalogue,
    /// Including custom kinds.
    catalogue: Arc<ArcSwap<ResourceCatalogue>>,
    /// Notified when the catalogue is replaced.
    changed: tokio::sync::watch::Sender<()>,
    services: services::ServiceAllocations,
}

impl Registry {
    pub fn new(options: Options) -> ApiResult<Arc<Self>> {
        let built_in = ResourceCatalogue::new(options.resources.clone());
        let registry = Self {
            services: services::ServiceAllocations::new(options.services, options.storage.clone(), &built_in)?,
            built_in,
            catalogue: Arc::new(ArcSwap::from_pointee(ResourceCatalogue::new(options.resources))),
            changed: tokio::sync::watch::Sender::default(),
            storage: options.storage,
        };
        Ok(Arc::new(registry))
    }

    /// The built-in resources.
    pub fn built_in(&self) -> &ResourceCatalogue {
        &self.built_in
    }

    /// All resources that are currently served.
    pub fn catalogue(&self) -> Arc<ResourceCatalogue> {
        self.catalogue.load_full()
    }

    /// Replaces the custom resources. Watches of removed or changed ones end.
    pub fn serve_custom(&self, custom: impl IntoIterator<Item = Arc<Resource>>) {
        let all = self.built_in.all().iter().cloned().chain(custom).collect();
        self.catalogue.store(Arc::new(ResourceCatalogue::new(all)));
        self.changed.send_replace(());
    }

    /// Signals changes of the catalogue.
    pub fn kinds(&self) -> tokio::sync::watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Finds a resource, built-in or custom.
    fn resource(&self, group: &str, plural: &str) -> Option<Arc<Resource>> {
        let built_in = self.built_in.resource(group, plural).cloned();
        built_in.or_else(|| self.catalogue.load().resource(group, plural).cloned())
    }

    /// The address and port ranges for Services.
    pub fn service_options(&self) -> &ServiceOptions {
        self.services.options()
    }

    /// The newest revision.
    pub fn revision(&self) -> u64 {
        self.storage.revision().get()
    }

    /// Deletes expired events until the store stops or the watch falls behind.
    pub async fn expire_events(&self) -> ApiResult<()> {
        expiry::run(&self.storage, expiry::LIFETIME).await
    }

    /// The current state of an object.
    pub fn get(&self, resource: &Resource, namespace: &str, name: &str) -> ApiResult<StoredObject> {
        let stored = self.storage.get(&keys::object(resource, namespace, name));
        forms::current(resource, stored.ok_or_else(|| ApiError::not_found(&resource.group_resource(), name))?)
    }

    /// The stored text of an object, in whichever form it was written.
    pub fn stored_text(&self, resource: &Resource, namespace: &str, name: &str) -> Option<bytes::Bytes> {
        self.storage.get(&keys::object(resource, namespace, name)).map(|stored| stored.body().clone())
    }

    /// The current state of an object as a tree; `None` if there is no such resource or object. For callers in this
    /// process.
    pub fn read(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        self.read_stored(group, plural, namespace, name).map(|stored| stored.decode())
    }

    /// Like [`Self::read`], without decoding.
    pub fn read_stored(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<StoredObject> {
        self.get(&*self.resource(group, plural)?, namespace, name).ok()
    }

    /// The current number of objects in a namespace. It reads none of them.
    pub fn count_in(&self, group: &str, plural: &str, namespace: &str) -> usize {
        let resource = self.resource(group, plural).filter(|resource| resource.namespaced);
        resource.map_or(0, |resource| self.count(&resource, Some(namespace)))
    }

    /// The current state of all objects of a resource; an empty namespace means all.
    pub fn read_all(&self, group: &str, plural: &str, namespace: &str) -> Vec<StoredObject> {
        let Some(resource) = self.resource(group, plural) else { return Vec::new() };
        let scope = Some(namespace).filter(|n| !n.is_empty());
        let options = storage::ListOptions::default();
        let items = self.storage.list(&keys::prefix(&resource, scope), &options).map(|page| page.items);
        items.unwrap_or_default().into_iter().filter_map(|stored| forms::current(&resource, stored).ok()).collect()
    }
}
