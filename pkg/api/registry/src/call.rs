//! A request to the registry, and its admission.

use std::sync::{Arc, Mutex, PoisonError};

use apimachinery::annotate::AuditAnnotator;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionKind, UserInfo};
use async_trait::async_trait;
use model::{Resource, ServedVersion};
use serde_json::Value;
use storage::CompanionWrite;

use crate::{forms, keys};

/// The operation on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

/// A write: its object, its user, and its admission.
pub struct WriteCall<'a> {
    pub resource: &'a Arc<Resource>,
    /// The version that the client uses. Results are in the storage version; the API server converts them.
    pub version: &'a ServedVersion,
    pub subresource: &'a str,
    pub namespace: &'a str,
    /// Empty if the body names the object.
    pub name: &'a str,
    pub user: &'a UserInfo,
    /// The owner of the fields that the caller sets: `fieldManager`, or the client's name.
    pub field_manager: &'a str,
    pub stated: AdmissionRequestInfo<'a>,
    pub dry_run: bool,
    pub admission: &'a dyn AdmissionHook,
    /// Texts for Warning headers.
    pub warnings: Mutex<Vec<String>>,
}

/// The parts of a request that only admission needs.
#[derive(Clone, Copy, Default)]
pub struct AdmissionRequestInfo<'a> {
    /// The options as the client gave them.
    pub field_manager: &'a str,
    pub field_validation: &'a str,
    /// Set if the request is audited.
    pub annotations: Option<&'a dyn AuditAnnotator>,
}

impl WriteCall<'_> {
    pub fn group_resource(&self) -> GroupResource {
        self.resource.group_resource()
    }

    pub fn kind(&self) -> GroupVersionKind {
        self.resource.gvk(self.resource.storage_version)
    }

    pub fn warn(&self, text: impl Into<String>) {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).push(text.into());
    }

    pub fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn not_found(&self) -> ApiError {
        ApiError::not_found(&self.group_resource(), self.name)
    }

    /// The admission request for this call.
    pub(crate) fn review<'r>(&'r self, operation: Operation, name: &'r str) -> AdmissionRequest<'r> {
        AdmissionRequest { call: self, operation, name, kind: None, deletion: None }
    }

    /// Like [`Self::review`], for an object of another kind than the resource's (Binding, Scale, Eviction).
    pub fn review_as<'r>(&'r self, operation: Operation, kind: GroupVersionKind) -> AdmissionRequest<'r> {
        AdmissionRequest { call: self, operation, name: self.name, kind: Some(kind), deletion: None }
    }
}

/// What happens to dependent objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionPropagation {
    Foreground,
    Background,
    Orphan,
}

#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    pub grace_period_seconds: Option<i64>,
    pub propagation: Option<DeletionPropagation>,
    /// The deprecated form of `propagation`; if set, `propagation` was derived from it. With `false`, clients get a 202
    /// if the deletion has to wait.
    pub orphan_dependents: Option<bool>,
    pub uid: Option<String>,
    pub resource_version: Option<String>,
    /// Removes an object that cannot be decoded, bypassing admission and finalizers. Refused for readable objects.
    pub only_unreadable: bool,
    /// The client deletes a collection, and so has not named the object.
    pub is_of_collection: bool,
}

impl DeleteOptions {
    /// Returns true if there are no preconditions.
    pub fn is_open(&self) -> bool {
        self.uid.is_none() && self.resource_version.is_none()
    }
}

/// A request to admission.
pub struct AdmissionRequest<'a> {
    pub call: &'a WriteCall<'a>,
    pub operation: Operation,
    /// The object's name, from the path or, on create, from the body; empty if it has yet to be generated.
    pub name: &'a str,
    /// Set if the object is not of the resource's own kind.
    pub kind: Option<GroupVersionKind>,
    /// The options of a deletion.
    pub deletion: Option<&'a DeleteOptions>,
}

/// The admission chain, as the registry sees it. Objects are trees in the storage version.
#[async_trait]
pub trait AdmissionHook: Send + Sync {
    /// May change the object. `object` is `None` on delete and connect.
    async fn mutate(
        &self,
        review: &AdmissionRequest<'_>,
        object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> ApiResult<()>;
    /// Checks the final object. Only quotas come after this.
    async fn validate(
        &self,
        review: &AdmissionRequest<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> ApiResult<()>;
    /// Whether a written object needs its `managedFields` for admission.
    fn reads_managed_fields(&self) -> bool {
        false
    }
    /// Returns the quota changes for an object. Called again if a quota has changed before the commit.
    async fn charge(&self, _: &AdmissionRequest<'_>, _object: &Value, _old: Option<&Value>) -> ApiResult<QuotaCharge> {
        Ok(QuotaCharge::default())
    }
}

/// The quota changes of a write.
#[derive(Default)]
pub struct QuotaCharge {
    /// The ResourceQuotas as they were read, with their new status.
    pub quotas: Vec<Value>,
    /// Held until the write is done, so that concurrent writers wait instead of failing on each other's changes.
    pub turn: Option<Box<dyn Send + Sync>>,
}

/// A charge in the form of writes.
#[derive(Default)]
pub(crate) struct QuotaWrites {
    pub companions: Vec<CompanionWrite>,
    /// Released on drop.
    pub turn: Option<Box<dyn Send + Sync>>,
}

/// Accepts everything: for objects that the server itself writes.
pub struct NoAdmission;

#[async_trait]
impl AdmissionHook for NoAdmission {
    async fn mutate(&self, _: &AdmissionRequest<'_>, _: Option<&mut Value>, _: Option<&Value>) -> ApiResult<()> {
        Ok(())
    }

    async fn validate(&self, _: &AdmissionRequest<'_>, _: Option<&Value>, _: Option<&Value>) -> ApiResult<()> {
        Ok(())
    }
}

impl crate::Registry {
    /// Asks admission for the quota changes of a write.
    pub(crate) async fn charge(
        &self,
        review: &AdmissionRequest<'_>,
        object: &Value,
        old: Option<&Value>,
    ) -> ApiResult<QuotaWrites> {
        loop {
            let QuotaCharge { quotas, turn } = review.call.admission.charge(review, object, old).await?;
            let companions: Option<Vec<_>> = quotas.iter().map(|quota| self.companion(quota)).collect();
            if let Some(companions) = companions {
                return Ok(QuotaWrites { companions, turn });
            }
        }
    }

    /// A changed quota as part of a transaction; `None` if it is no longer in the state that was read.
    fn companion(&self, quota: &Value) -> Option<CompanionWrite> {
        let row = self.built_in.resource("", "resourcequotas")?;
        let seen = self.storage.get(&keys::object(row, quota.namespace(), quota.name()))?;
        let object = forms::encode_built_in(row, quota, None);
        (seen.revision().get().to_string() == quota.resource_version())
            .then_some(CompanionWrite::Replace { seen, object })
    }

    /// Runs admission for an object that is not stored itself: an Eviction or a Binding.
    pub async fn admit_create(
        &self,
        call: &WriteCall<'_>,
        kind: &GroupVersionKind,
        object: &mut Value,
    ) -> ApiResult<()> {
        if call.admission.reads_managed_fields() {
            self.own_unstored(call, kind, object);
        }
        let review = call.review_as(Operation::Create, kind.clone());
        call.admission.mutate(&review, Some(object), None).await?;
        call.admission.validate(&review, Some(object), None).await
    }
}
