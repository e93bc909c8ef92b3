//! Creation: default, mutate, default, prepare, validate, validating admission, quota and commit.

use apimachinery::managed::OrderedTree;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, size};
use bytes::Bytes;
use model::Resource;
use serde_json::Value;
use storage::{NewObject, StorageError};

use crate::call::{Operation, QuotaWrites, WriteCall};
use crate::errors::from_storage;
use crate::metadata::DuplicateOwnerStage;
use crate::services::is_about_service;
use crate::{Registry, forms, keys, managed, metadata, names};

/// Who owns the fields of a written object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldOwnership {
    /// The caller owns the fields that it changed.
    Writer,
    /// The object already has its `managedFields`.
    Settled,
}

/// An object that is ready to be stored.
///
/// New `managedFields` are kept as text beside it: to build a tree that is serialized once and dropped
/// would take a tenth of the time of a pod's creation. The tree is built only for webhooks and policies.
pub(crate) struct PreparedObject {
    pub object: Value,
    /// `managedFields` as JSON text, unless they are in the object.
    pub managed_fields: Option<String>,
}

impl PreparedObject {
    /// An object that contains its `managedFields`, or has none.
    pub(crate) fn whole(object: Value) -> Self {
        Self { object, managed_fields: None }
    }

    /// Serializes the object.
    pub(crate) fn encode(&self, resource: &Resource) -> ApiResult<NewObject> {
        forms::encode(resource, &self.object, self.managed_fields.as_deref())
    }

    /// The result of a dry run: the serialized object, with `managedFields` inserted into the tree.
    pub(crate) fn dry_run(&mut self, resource: &Resource) -> ApiResult<Bytes> {
        self.make_whole();
        answer(resource, &self.object)
    }

    /// Moves `managedFields` into the tree.
    fn make_whole(&mut self) {
        if let Some(text) = self.managed_fields.take() {
            // Serialized by this process, so it is valid JSON.
            managed::put(&mut self.object, apimachinery::tree::parse_text(&text).ok());
        }
    }

    /// [`size::check`] of the object together with its `managedFields`.
    pub(crate) fn check_size(&mut self, old: &Value) -> ApiResult<()> {
        if self.managed_fields.as_ref().is_some_and(|text| size::has_room_for(&self.object, managed::FIELD, text)) {
            return Ok(());
        }
        self.make_whole();
        size::check(&self.object, Some(old))
    }

    /// Whether the object differs from `old` at most in the times of `managedFields`, which is not worth a write.
    pub(crate) fn is_unchanged(&mut self, old: &Value) -> bool {
        if !managed::has_same_values(&self.object, old) {
            return false;
        }

        self.make_whole();
        managed::has_same_owners(&self.object, old)
    }

    /// Drops `managedFields`; returns false if there are none.
    pub(crate) fn forget_owners(&mut self) -> bool {
        self.managed_fields.take().is_some() | managed::take(&mut self.object).is_some()
    }
}

impl Registry {
    /// Creates `object`, which is in the call's version. Returns the stored bytes, in the storage version.
    pub async fn create(&self, call: &WriteCall<'_>, mut object: Value) -> ApiResult<Bytes> {
        metadata::settle_namespace(call, &mut object)?;
        metadata::dedup_owners(call, &mut object, DuplicateOwnerStage::InRequest);
        let generated = object.name().is_empty() && !object.meta_str("generateName").is_empty();
        let mut built = self.prepare_create(call, object, generated, FieldOwnership::Writer).await?;
        for attempt in 1.. {
            match self.commit_create(call, &mut built).await {
                Err(error) if generated && error.reason() == "AlreadyExists" && attempt < names::ATTEMPTS => {
                    let name = names::generate(built.object.meta_str("generateName"));
                    built.object.metadata_mut().insert("name".to_owned(), name.into());
                }
                // The object may only be too large because of its `managedFields`.
                Err(error) if managed::is_too_large(&error) && built.forget_owners() => {}
                done => return done,
            }
        }
        unreachable!("the loop ends by returning")
    }

    /// All steps before the quotas.
    pub(crate) async fn prepare_create(
        &self,
        call: &WriteCall<'_>,
        mut object: Value,
        generated: bool,
        ownership: FieldOwnership,
    ) -> ApiResult<PreparedObject> {
        let strategy = &*call.resource.strategy;
        if call.resource.is_terminating {
            let why = "create not allowed while custom resource definition is terminating";
            return Err(ApiError::forbidden(&call.group_resource(), object.name(), why));
        }
        forms::to_judged(call.resource, call.version, &mut object)?;
        strategy.default(&mut object);
        size::check(&object, None)?;
        let mut managed_fields = match ownership {
            FieldOwnership::Writer => self.own_created(call, &mut object),
            FieldOwnership::Settled => None,
        };
        let is_shown = call.admission.reads_managed_fields();
        let show = |object: &mut Value, text: Option<&str>| {
            if let Some(text) = text.filter(|_| is_shown) {
                managed::put(object, apimachinery::tree::parse_text(text).ok());
            }
        };
        show(&mut object, managed_fields.as_deref());
        let name = object.name().to_owned();
        let review = call.review(Operation::Create, &name);
        call.admission.mutate(&review, Some(&mut object), None).await?;
        match managed::take(&mut object) {
            Some(list) if managed::is_spoilt(&list) => {
                call.warn(managed::SPOILT);
                managed_fields = self.own_created(call, &mut object);
            }
            Some(list) => managed_fields = Some(managed::text_of(&list)),
            None => {}
        }
        metadata::dedup_owners(call, &mut object, DuplicateOwnerStage::AfterAdmission);
        metadata::settle_namespace(call, &mut object)?;
        strategy.default(&mut object);
        size::check(&object, None)?;
        metadata::fill_system_fields(&mut object);
        metadata::tidy(&mut object);
        if generated && object.name().is_empty() {
            let name = names::generate(object.meta_str("generateName"));
            object.metadata_mut().insert("name".to_owned(), name.into());
        }
        // Warnings refer to the client's input, so they come before deprecated fields are converted.
        let warnings = strategy.warnings(&object, None);
        strategy.prepare_for_create(&mut object);
        self.services.settle_families(call, &mut object, None)?;
        strategy.fill_from_user(&mut object, call.user);
        if strategy.has_generation() {
            object.metadata_mut().insert("generation".to_owned(), 1.into());
        }
        let mut errors = metadata::validate(call.resource, &object);
        errors.extend(self.refused_by_namespace(call, &object, None));
        errors.extend(strategy.validate(&object));
        if !errors.is_empty() {
            return Err(ApiError::invalid(&call.kind(), object.name(), &errors));
        }
        for text in warnings {
            call.warn(text);
        }
        show(&mut object, managed_fields.as_deref());
        let review = call.review(Operation::Create, object.name());
        call.admission.validate(&review, Some(&object), None).await?;
        managed::take(&mut object);
        // Last, as upstream: a client that may not create the object learns that first.
        if object.resource_version().parse::<u64>().is_ok_and(|version| version != 0) {
            return Err(ApiError::new(500, "", "resourceVersion should not be set on objects to be created"));
        }
        Ok(PreparedObject { object, managed_fields })
    }

    /// Writes the object, its quota changes and its allocations in one transaction. Repeats if a quota has changed, or
    /// if another write has taken an address or a port.
    async fn commit_create(&self, call: &WriteCall<'_>, built: &mut PreparedObject) -> ApiResult<Bytes> {
        let key = keys::object(call.resource, call.namespace, built.object.name());
        let unallocated = is_about_service(call).then(|| built.object.clone());
        loop {
            let object = &mut built.object;
            let QuotaWrites { mut companions, turn } =
                self.charge(&call.review(Operation::Create, object.name()), object, None).await?;
            companions.extend(self.services.allocate(call, object, None).await?);
            if call.dry_run {
                return match self.storage.get(&key) {
                    Some(_) => Err(self.exists(call, &key, object)),
                    None => built.dry_run(call.resource),
                };
            }
            let created = self.storage.create_with(&key, built.encode(call.resource)?, companions).await;
            drop(turn);
            if let Some(unallocated) = &unallocated {
                built.object.clone_from(unallocated);
            }
            match created {
                Ok(Some(stored)) => return forms::current_body(call.resource, stored),
                Ok(None) => {}
                Err(StorageError::KeyExists { .. }) => return Err(self.exists(call, &key, &built.object)),
                Err(other) => return Err(from_storage(other)),
            }
        }
    }

    /// The error for a name that is taken. With a prefix as well, the name counts as generated.
    fn exists(&self, call: &WriteCall<'_>, key: &str, object: &Value) -> ApiError {
        let error = ApiError::already_exists(&call.group_resource(), object.name());
        let mut details = error.details().cloned().unwrap_or_default();
        let mut message = error.message().to_owned();
        if !object.meta_str("generateName").is_empty() {
            message.push_str(", the server was not able to generate a unique name for the object");
            details.retry_after_seconds = 1;
        }
        if self.storage.get(key).is_some_and(|stored| stored.decode().is_deleting()) {
            message.insert_str(0, "object is being deleted: ");
        }
        ApiError::new(error.code(), error.reason(), message).with_details(details)
    }
}

/// Serializes a checked object that is not stored.
pub(crate) fn answer(resource: &Resource, object: &Value) -> ApiResult<Bytes> {
    // A tree of strings, numbers and maps with string keys can always be serialized.
    Ok(serde_json::to_vec(&OrderedTree(&forms::stored_version(resource, object)?)).unwrap_or_default().into())
}
