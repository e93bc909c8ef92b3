//! The addresses of Services. Each is an IPAddress object that refers to its Service, and creating the object allocates
//! the address.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use families::HasFamily as _;
use futures::future::BoxFuture;
use model::Resource;
use serde_json::{Value, json};
use storage::{CompanionWrite, NewObject, Storage, StorageError, StoredObject, UpdateChange};

use crate::errors::from_storage;
use crate::{forms, keys, managed, metadata};

pub(super) const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";
pub(super) const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
pub(super) const MANAGER: &str = "ipallocator.k8s.io";

/// The IPAddress objects.
#[derive(Clone)]
pub(super) struct IpAddressLedger {
    storage: Storage,
    row: Arc<Resource>,
}

/// The Service that owns an address or a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OwningService {
    pub namespace: String,
    pub name: String,
}

impl OwningService {
    pub fn of(service: &Value) -> Self {
        Self { namespace: service.namespace().to_owned(), name: service.name().to_owned() }
    }

    pub fn of_stored(service: &StoredObject) -> Self {
        let mut parts = service.key().rsplit('/').map(str::to_owned);
        let name = parts.next().unwrap_or_default();
        Self { namespace: parts.next().unwrap_or_default(), name }
    }

    /// The Service that an IPAddress refers to, if any.
    pub fn named_by(address: &Value) -> Option<Self> {
        let text = |field: &str| address.str_at(field).to_owned();
        let is_service = address.str_at("spec/parentRef/group").is_empty()
            && address.str_at("spec/parentRef/resource") == "services";
        is_service.then(|| Self { namespace: text("spec/parentRef/namespace"), name: text("spec/parentRef/name") })
    }
}

impl fmt::Display for OwningService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl IpAddressLedger {
    pub fn new(storage: Storage, row: Arc<Resource>) -> Self {
        Self { storage, row }
    }

    fn key(&self, address: IpAddr) -> String {
        keys::object(&self.row, "", &address.to_string())
    }

    /// The IPAddress object of an address.
    pub fn get(&self, address: IpAddr) -> Option<StoredObject> {
        self.storage.get(&self.key(address))
    }

    /// The IPAddress object with this name.
    pub fn stored(&self, name: &str) -> Option<StoredObject> {
        self.storage.get(&keys::object(&self.row, "", name))
    }

    pub fn all(&self) -> ApiResult<Vec<StoredObject>> {
        let page = self.storage.list(&keys::prefix(&self.row, None), &storage::ListOptions::default());
        Ok(page.map_err(from_storage)?.items)
    }

    /// The change that allocates `address` to `holder`. It fails if the address is taken by then.
    pub fn claim(&self, address: IpAddr, holder: &OwningService) -> CompanionWrite {
        CompanionWrite::Create { key: self.key(address), object: self.object(address, holder) }
    }

    /// The change that releases `address`, if `holder` owns it.
    pub fn release(&self, address: IpAddr, holder: &OwningService) -> Option<CompanionWrite> {
        let seen = self.get(address)?;
        let object = seen.decode();
        let goes = object.finalizers().is_empty() && OwningService::named_by(&object).as_ref() == Some(holder);
        goes.then_some(CompanionWrite::Delete { seen })
    }

    /// Assigns `address` to `holder` in place of the object `wrong`, unless another server has replaced that already.
    pub async fn correct(&self, address: IpAddr, holder: &OwningService, wrong: Option<StoredObject>) -> ApiResult<()> {
        if let Some(wrong) = wrong.map(|stored| stored.decode()) {
            self.remove_if(address, |current| current.uid() == wrong.uid()).await?;
        }
        match self.storage.create(&self.key(address), self.object(address, holder)).await {
            Ok(_) | Err(StorageError::KeyExists { .. }) => Ok(()),
            Err(other) => Err(from_storage(other)),
        }
    }

    /// Removes the object of `address` if `condition` is true at that moment.
    pub async fn remove_if(&self, address: IpAddr, condition: impl Fn(&Value) -> bool + Send + Sync) -> ApiResult<()> {
        let decide = |current: Option<StoredObject>| {
            let object = current.map(|stored| stored.decode());
            let goes = object.is_some_and(|object| object.finalizers().is_empty() && condition(&object));
            let change = if goes { UpdateChange::Delete } else { UpdateChange::Keep };
            Box::pin(std::future::ready(Ok(change))) as BoxFuture<'_, _>
        };
        self.storage.guaranteed_update(&self.key(address), decide).await.map(drop).map_err(crate::errors::flatten)
    }

    fn object(&self, address: IpAddr, holder: &OwningService) -> NewObject {
        let family = address.family().name();
        let mut object = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IPAddress",
            "metadata": { "name": address.to_string(), "labels": { FAMILY: family, MANAGED_BY: MANAGER } },
            "spec": {
                "parentRef": { "resource": "services", "namespace": holder.namespace, "name": holder.name },
            },
        });
        managed::own_made(&self.row, &mut object);
        metadata::fill_system_fields(&mut object);
        forms::encode_built_in(&self.row, &object, None)
    }
}

/// Returns true if the labels are those that [`IpAddressLedger::claim`] writes.
pub(super) fn has_right_labels(object: &Value) -> bool {
    let label = |key: &str| object.labels().and_then(|labels| labels.get(key)?.as_str()).unwrap_or("");
    let family = if object.name().contains(':') { "IPv6" } else { "IPv4" };
    label(FAMILY) == family && label(MANAGED_BY) == MANAGER
}
