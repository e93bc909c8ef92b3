//! Updates: PUT and PATCH of objects and their subresources, retried after conflicts.

use std::sync::{Mutex, PoisonError};

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupVersionKind, size};
use bytes::Bytes;
use model::SubresourceUpdate;
use serde_json::Value;
use storage::{StoredObject, UpdateOutcome};

use crate::call::{Operation, QuotaWrites, WriteCall};
use crate::create::{FieldOwnership, PreparedObject};
use crate::errors::{check_uid, flatten};
use crate::managed::{self, ApplyRequest, Check};
use crate::metadata::DuplicateOwnerStage;
use crate::{Registry, forms, keys, metadata, renewals};

/// The change of an object.
#[derive(Clone, Copy)]
pub enum ObjectChange<'a> {
    /// Replaces it with an object in the call's version.
    Replace(ReplacementObject<'a>),
    /// Computes the new object from the current one, both in the call's version. Called again if the object has changed
    /// in the meantime.
    Patch(&'a (dyn Fn(Value) -> ApiResult<Value> + Send + Sync)),
    /// Like `Patch`, but the result already has its `managedFields`.
    Settled(&'a (dyn Fn(Value) -> ApiResult<Value> + Send + Sync)),
    /// Server-side apply. Creates the object if it does not exist.
    Apply(ApplyRequest<'a>),
}

/// The body of a PUT request.
#[derive(Clone, Copy)]
pub struct ReplacementObject<'a> {
    pub object: &'a Value,
    pub check: &'a Check<'a>,
}

/// The result of an update.
pub struct WrittenObject {
    /// The object in the storage version.
    pub body: Bytes,
    pub created: bool,
}

/// Whether `managedFields` are stored with the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ManagedFieldsMode {
    Kept,
    Dropped,
}

/// Data of one attempt that is needed after the commit.
#[derive(Default)]
struct UpdateAttempt {
    charged: QuotaWrites,
    /// The result of a dry run.
    dry: Option<Bytes>,
    created: bool,
    /// It only renews a Lease.
    may_wait: bool,
}

impl Registry {
    /// Updates the object or subresource that the call names. Writes nothing if nothing changes.
    pub async fn update(&self, call: &WriteCall<'_>, change: ObjectChange<'_>) -> ApiResult<WrittenObject> {
        if let ObjectChange::Replace(ReplacementObject { object, .. }) = change {
            // A body that does not match the path is refused, whether the object exists or not.
            metadata::check_name(call, object)?;
        }
        match self.update_with(call, change, ManagedFieldsMode::Kept).await {
            // The object may only be too large because of its `managedFields`. Server-side apply cannot work without
            // them.
            Err(error) if managed::is_too_large(&error) && !matches!(change, ObjectChange::Apply(_)) => {
                self.update_with(call, change, ManagedFieldsMode::Dropped).await
            }
            done => done,
        }
    }

    async fn update_with(
        &self,
        call: &WriteCall<'_>,
        change: ObjectChange<'_>,
        owners: ManagedFieldsMode,
    ) -> ApiResult<WrittenObject> {
        let key = keys::object(call.resource, call.namespace, call.name);
        let attempt = Mutex::new(UpdateAttempt::default());
        let slot = &attempt;
        let outcome = self
            .storage
            .guaranteed_update(&key, |current| Box::pin(self.update_once(call, change, owners, current, slot)))
            .await;
        let attempt = attempt.into_inner().unwrap_or_else(PoisonError::into_inner);
        let outcome = outcome.map_err(flatten)?;
        if let Some(body) = attempt.dry {
            return Ok(WrittenObject { body, created: attempt.created });
        }
        let stored = match outcome {
            UpdateOutcome::Put(stored) | UpdateOutcome::Unchanged(Some(stored)) | UpdateOutcome::Deleted(stored) => {
                stored
            }
            UpdateOutcome::Unchanged(None) => return Err(call.not_found()),
        };
        Ok(WrittenObject { body: forms::current_body(call.resource, stored)?, created: attempt.created })
    }

    async fn update_once(
        &self,
        call: &WriteCall<'_>,
        change: ObjectChange<'_>,
        owners: ManagedFieldsMode,
        current: Option<StoredObject>,
        slot: &Mutex<UpdateAttempt>,
    ) -> Result<storage::UpdateChange, ApiError> {
        // An earlier attempt may hold the turn at the quotas, and this one would wait for it.
        let has_waited = std::mem::take(&mut *slot.lock().unwrap_or_else(PoisonError::into_inner)).may_wait;
        let mut attempt = UpdateAttempt::default();
        let next = match current {
            Some(stored) => self.update_existing(call, change, owners, &stored, &mut attempt).await?,
            None => self.update_absent(call, change, &mut attempt).await?,
        };
        if attempt.may_wait && !has_waited {
            renewals::wait_for_others().await;
        }
        *slot.lock().unwrap_or_else(PoisonError::into_inner) = attempt;
        Ok(next)
    }

    /// A write to a missing name: creates the object if the kind allows it, or for server-side apply.
    async fn update_absent(
        &self,
        call: &WriteCall<'_>,
        change: ObjectChange<'_>,
        attempt: &mut UpdateAttempt,
    ) -> ApiResult<storage::UpdateChange> {
        if !call.subresource.is_empty() {
            return Err(call.not_found());
        }
        let (mut object, ownership) = match change {
            ObjectChange::Replace(replacement) => (replacing_nothing(call, replacement)?, FieldOwnership::Writer),
            ObjectChange::Apply(application) => (self.applied_anew(call, application)?, FieldOwnership::Settled),
            ObjectChange::Patch(_) | ObjectChange::Settled(_) => return Err(call.not_found()),
        };
        metadata::settle_namespace(call, &mut object)?;
        metadata::check_name(call, &object)?;
        metadata::dedup_owners(call, &mut object, DuplicateOwnerStage::InRequest);
        let mut built = self.prepare_create(call, object, false, ownership).await?;
        // The key has the name of the path, whatever a webhook has set.
        metadata::check_name(call, &built.object)?;
        attempt.created = true;
        attempt.charged = self.charge(&call.review(Operation::Create, call.name), &built.object, None).await?;
        attempt.charged.companions.extend(self.services.allocate(call, &mut built.object, None).await?);
        finish(call, built, attempt)
    }

    /// The configuration as a new object, without fields that the server sets.
    fn applied_anew(&self, call: &WriteCall<'_>, application: ApplyRequest<'_>) -> ApiResult<Value> {
        let mut object = self.apply(call, None, application)?;
        let uid = object.uid();
        if !uid.is_empty() {
            let why =
                format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
            return Err(ApiError::conflict(&call.group_resource(), call.name, why));
        }
        object.metadata_mut().remove("resourceVersion");
        Ok(object)
    }

    /// Applies `change` to `old`, in the version of `old`.
    fn changed(
        &self,
        call: &WriteCall<'_>,
        change: ObjectChange<'_>,
        old: &Value,
    ) -> ApiResult<(Value, FieldOwnership)> {
        let view = || {
            let mut view = old.clone();
            call.resource.to_version(&mut view, call.version.name).map(|()| view)
        };
        Ok(match change {
            ObjectChange::Replace(ReplacementObject { object, check }) => {
                check_uid(call, object, old)?;
                check(object, Some(old))?;
                (object.clone(), FieldOwnership::Writer)
            }
            ObjectChange::Patch(patch) => (patch(view()?)?, FieldOwnership::Writer),
            ObjectChange::Settled(patch) => (patch(view()?)?, FieldOwnership::Settled),
            ObjectChange::Apply(application) if old.api_version() == managed::api_version(call) => {
                (self.apply(call, Some(old), application)?, FieldOwnership::Settled)
            }
            ObjectChange::Apply(application) => {
                (self.apply(call, Some(&view()?), application)?, FieldOwnership::Settled)
            }
        })
    }

    async fn update_existing(
        &self,
        call: &WriteCall<'_>,
        change: ObjectChange<'_>,
        owners: ManagedFieldsMode,
        stored: &StoredObject,
        attempt: &mut UpdateAttempt,
    ) -> ApiResult<storage::UpdateChange> {
        let strategy = &*call.resource.strategy;
        let old = forms::judged(call.resource, call.version, stored)?;
        let (mut new, ownership) = self.changed(call, change, &old)?;
        metadata::settle_namespace(call, &mut new)?;
        metadata::check_name(call, &new)?;
        check_version(call, &new, &old)?;
        if matches!(change, ObjectChange::Replace(_)) {
            metadata::dedup_owners(call, &mut new, DuplicateOwnerStage::InRequest);
        }
        forms::to_judged(call.resource, call.version, &mut new)?;
        strategy.default(&mut new);
        size::check(&new, Some(&old))?;

        let mut built = self.mutate_update(call, new, &old, ownership).await?;
        if owners == ManagedFieldsMode::Dropped {
            built.forget_owners();
        }

        let new = &mut built.object;
        // Endpoints that write a part of the object restore the rest, except for `managedFields`.
        let list = managed::take(new);
        self.prepare_update(call, new, &old)?;
        managed::put(new, list);
        let review = call.review(Operation::Update, call.name);
        call.admission.validate(&review, Some(new), Some(&old)).await?;
        if is_finished(new) {
            if call.dry_run {
                return finish(call, built, attempt);
            }
            return Ok(self.services.removal(call.resource, &old));
        }

        attempt.may_wait = renewals::may_wait(call, &old, new);
        attempt.charged = self.charge(&review, new, Some(&old)).await?;
        attempt.charged.companions.extend(self.services.allocate(call, new, Some(&old)).await?);
        if built.is_unchanged(&old) && !forms::needs_migration(call.resource, stored) {
            attempt.dry = call.dry_run.then(|| forms::current_body(call.resource, stored.clone())).transpose()?;
            return Ok(storage::UpdateChange::Keep);
        }
        finish(call, built, attempt)
    }

    /// Finds the owners of the changed fields, runs mutating admission and completes its result.
    async fn mutate_update(
        &self,
        call: &WriteCall<'_>,
        new: Value,
        old: &Value,
        ownership: FieldOwnership,
    ) -> ApiResult<PreparedObject> {
        let mut built = PreparedObject::whole(new);
        let new = &mut built.object;
        if ownership == FieldOwnership::Writer
            && let Some(managers) = self.own_changed(call, old, new)
        {
            // Conversion webhooks see the list too.
            if call.admission.reads_managed_fields() || !managed::is_in_storage_version(call) {
                managed::put(new, managers.encode());
            } else {
                built.managed_fields = managers.to_json();
            }
        }

        call.admission.mutate(&call.review(Operation::Update, call.name), Some(new), Some(old)).await?;
        if let Some(list) = new.at("metadata/managedFields") {
            built.managed_fields = None;
            if managed::is_spoilt(list) {
                call.warn(managed::SPOILT);
                if let Some(managers) = self.own_changed(call, old, new) {
                    managed::put(new, managers.encode());
                }
            }
        }

        metadata::dedup_owners(call, new, DuplicateOwnerStage::AfterAdmission);
        metadata::settle_namespace(call, new)?;
        call.resource.strategy.default(new);
        built.check_size(old)?;
        Ok(built)
    }

    /// Restores protected fields of `new` and validates it.
    fn prepare_update(&self, call: &WriteCall<'_>, new: &mut Value, old: &Value) -> ApiResult<()> {
        let strategy = &*call.resource.strategy;
        metadata::keep_system_fields(new, old);
        metadata::tidy(new);
        match call.subresource {
            "" => {
                strategy.prepare_for_update(new, old);
                self.services.settle_families(call, new, Some(old))?;
            }
            "status" => {
                metadata::keep_for_status(new, old);
                strategy.prepare_for_status_update(new, old);
            }
            other => (part(call, other)?.prepare)(new, old),
        }
        if call.subresource != "status" && strategy.generation_changed(new, old) {
            let generation = old.generation() + 1;
            new.metadata_mut().insert("generation".to_owned(), generation.into());
        }
        let mut errors = metadata::validate(call.resource, new);
        errors.extend(metadata::validate_update(new, old));
        errors.extend(self.refused_by_namespace(call, new, Some(old)));
        errors.extend(match call.subresource {
            "" => strategy.validate_update(new, old),
            "status" => strategy.validate_status_update(new, old),
            other => (part(call, other)?.validate)(new, old),
        });
        if !errors.is_empty() {
            return Err(ApiError::invalid(&call.kind(), call.name, &errors));
        }
        for text in strategy.warnings(new, Some(old)) {
            call.warn(text);
        }
        Ok(())
    }
}

/// A PUT to a missing name, if the kind allows it.
fn replacing_nothing(
    call: &WriteCall<'_>,
    ReplacementObject { object, check }: ReplacementObject<'_>,
) -> ApiResult<Value> {
    if !call.resource.strategy.allows_create_on_update() {
        return Err(call.not_found());
    }
    check_uid(call, object, &Value::Null)?;
    if !object.resource_version().is_empty() {
        return Err(call.not_found());
    }
    check(object, None)?;
    Ok(object.clone())
}

/// The rules of an endpoint that writes a part of the object.
fn part(call: &WriteCall<'_>, name: &str) -> ApiResult<SubresourceUpdate> {
    call.version.subresource(name).and_then(|s| s.update).ok_or_else(|| call.not_found())
}

/// If the client sent a resourceVersion, it must be the current one.
fn check_version(call: &WriteCall<'_>, new: &Value, old: &Value) -> ApiResult<()> {
    let version = new.resource_version();
    if matches!(version, "" | "0") {
        if call.resource.strategy.allows_unconditional_update() {
            return Ok(());
        }
        let path = apimachinery::field::Path::new("metadata").child("resourceVersion");
        let error = apimachinery::field::Error::invalid(&path, 0, "must be specified for an update");
        // Upstream puts the resource here where other errors have the kind.
        let kind = GroupVersionKind::new(call.resource.group, call.version.name, call.resource.plural);
        return Err(ApiError::invalid(&kind, call.name, &vec![error]));
    }
    if version == old.resource_version() { Ok(()) } else { Err(ApiError::modified(&call.group_resource(), call.name)) }
}

/// Returns true if nothing delays the deletion of a marked object any longer.
fn is_finished(object: &Value) -> bool {
    object.is_deleting()
        && object.i64_at("metadata/deletionGracePeriodSeconds").unwrap_or(0) == 0
        && !crate::delete::is_held(object)
}

fn finish(
    call: &WriteCall<'_>,
    mut built: PreparedObject,
    attempt: &mut UpdateAttempt,
) -> ApiResult<storage::UpdateChange> {
    if call.dry_run {
        attempt.dry = Some(built.dry_run(call.resource)?);
        return Ok(storage::UpdateChange::Keep);
    }
    let new = built.encode(call.resource)?;
    // `attempt` keeps the turn until the write is done.
    Ok(storage::UpdateChange::PutWith(new, std::mem::take(&mut attempt.charged.companions)))
}
