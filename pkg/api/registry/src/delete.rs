//! Deletion: at once, after a grace period, or after the last finalizer is removed.

use std::sync::{Mutex, PoisonError};

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionKind, field};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use serde_json::Value;
use storage::{StoredObject, UpdateOutcome};

use crate::call::{AdmissionRequest, DeleteOptions, DeletionPropagation, Operation, WriteCall};
use crate::create::answer;
use crate::errors::flatten;
use crate::list::{ListError, ListPage, ListQuery};
use crate::services::ServiceAllocations;
use crate::{Registry, forms, keys, metadata};

/// How many objects of a collection are deleted concurrently.
const COLLECTION_WORKERS: usize = 16;

/// The result of a deletion.
pub struct DeleteOutcome {
    /// The last state of the object, in the storage version.
    pub body: Bytes,
    /// False if the object is only marked, and waits for its grace period or finalizers.
    pub gone: bool,
}

type Check<'a> = dyn Fn(&mut Value) -> ApiResult<()> + Send + Sync + 'a;

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

impl Registry {
    pub async fn delete(&self, call: &WriteCall<'_>, options: &DeleteOptions) -> ApiResult<DeleteOutcome> {
        self.delete_changed(call, options, &|_| Ok(())).await
    }

    /// Like [`Self::delete`]. `check` sees the current object before each attempt, and may refuse the deletion or
    /// change the object.
    pub(crate) async fn delete_changed(
        &self,
        call: &WriteCall<'_>,
        options: &DeleteOptions,
        check: &Check<'_>,
    ) -> ApiResult<DeleteOutcome> {
        let (first, next) = self.delete_step(call, options, check, None).await?;
        let DeleteAction::MarkAndRemove { uid } = next else { return Ok(first) };
        match self.delete_step(call, options, &|_| Ok(()), Some(&uid)).await {
            // Others may remove a marked pod too.
            Err(error) if error.reason() == "NotFound" => Ok(DeleteOutcome { gone: true, ..first }),
            second => second.map(|(deleted, _)| deleted),
        }
    }

    /// One write. `marked` is the UID of the object if the step before has marked it.
    async fn delete_step(
        &self,
        call: &WriteCall<'_>,
        options: &DeleteOptions,
        check: &Check<'_>,
        marked: Option<&str>,
    ) -> ApiResult<(DeleteOutcome, DeleteAction)> {
        let key = keys::object(call.resource, call.namespace, call.name);
        let step = DeleteAttempt {
            services: &self.services,
            call,
            options,
            check,
            marked,
            decided: Mutex::new((DeleteAction::Remove, None)),
        };
        let writing = self.storage.guaranteed_update(&key, |current| Box::pin(step.attempt(current)));
        let outcome = writing.await.map_err(flatten)?;
        let (next, dry) = step.decided.into_inner().unwrap_or_else(PoisonError::into_inner);
        if let Some(body) = dry {
            return Ok((DeleteOutcome { body, gone: next != DeleteAction::Mark }, DeleteAction::Remove));
        }
        let (stored, gone) = match outcome {
            UpdateOutcome::Deleted(stored) => (stored, true),
            UpdateOutcome::Put(stored) | UpdateOutcome::Unchanged(Some(stored)) => (stored, false),
            UpdateOutcome::Unchanged(None) => return Err(call.not_found()),
        };
        Ok((DeleteOutcome { body: forms::current_body(call.resource, stored)?, gone }, next))
    }

    /// Deletes all objects that `query` selects, or one page if it has a limit. Returns the list.
    pub async fn delete_collection(
        &self,
        call: &WriteCall<'_>,
        query: &ListQuery,
        options: &DeleteOptions,
    ) -> Result<ListPage, ListError> {
        let scope = (call.resource.namespaced && !call.namespace.is_empty()).then_some(call.namespace);
        self.reach_list(query).await?;
        let page = self.list(call.resource, scope, query)?;
        let options = &DeleteOptions { is_of_collection: true, ..options.clone() };
        let deletions: Vec<BoxFuture<'_, ApiResult<()>>> =
            page.items.iter().map(|stored| Box::pin(self.delete_listed(call, stored, options)) as _).collect();
        let mut running = stream::iter(deletions).buffer_unordered(COLLECTION_WORKERS);
        let mut failed = None;
        while let Some(outcome) = running.next().await {
            failed = failed.or(outcome.err());
        }
        drop(running);
        failed.map_or(Ok(page), |error| Err(error.into()))
    }

    async fn delete_listed(
        &self,
        call: &WriteCall<'_>,
        stored: &StoredObject,
        options: &DeleteOptions,
    ) -> ApiResult<()> {
        let (namespace, name) = keys::split(call.resource, stored.key());
        let one = WriteCall { namespace, name, subresource: "", warnings: Mutex::default(), ..*call };
        match self.delete(&one, options).await {
            // Another client has deleted it already.
            Err(error) if error.reason() == "NotFound" => Ok(()),
            other => other.map(drop),
        }
    }
}

struct DeleteAttempt<'a> {
    services: &'a ServiceAllocations,
    call: &'a WriteCall<'a>,
    options: &'a DeleteOptions,
    check: &'a Check<'a>,
    marked: Option<&'a str>,
    /// The decision of the last attempt, and the object if it is a dry run.
    decided: Mutex<(DeleteAction, Option<Bytes>)>,
}

impl DeleteAttempt<'_> {
    async fn attempt(&self, current: Option<StoredObject>) -> ApiResult<storage::UpdateChange> {
        let Self { call, options, .. } = *self;
        let Some(stored) = current else { return Err(call.not_found()) };
        if options.only_unreadable {
            return if is_readable(&stored) { Err(readable(call)) } else { Ok(storage::UpdateChange::Delete) };
        }
        let old = forms::judged(call.resource, call.version, &stored)?;
        match self.marked {
            Some(uid) if uid != old.uid() => return Err(call.not_found()),
            Some(_) => {}
            None => check_preconditions(call, options, &old)?,
        }
        let settled = settled(call, options, &old);
        let review = AdmissionRequest { deletion: Some(&settled), ..call.review(Operation::Delete, call.name) };
        call.admission.mutate(&review, None, Some(&old)).await?;
        call.admission.validate(&review, None, Some(&old)).await?;
        let mut new = old.clone();
        (self.check)(&mut new)?;
        let next = decide(call, options, &mut new);
        let (change, dry) = match next {
            _ if call.dry_run => (storage::UpdateChange::Keep, Some(answer(call.resource, &new)?)),
            DeleteAction::Remove => (self.services.removal(call.resource, &old), None),
            _ if new == old => (storage::UpdateChange::Keep, None),
            _ => (storage::UpdateChange::Put(forms::encode(call.resource, &new, None)?), None),
        };
        *self.decided.lock().unwrap_or_else(PoisonError::into_inner) = (next, dry);
        Ok(change)
    }
}

/// The options as admission sees them: with a pod's grace period, and with the UID of a namespace.
fn settled(call: &WriteCall<'_>, options: &DeleteOptions, object: &Value) -> DeleteOptions {
    let grace = call.resource.strategy.grace_period_seconds(object, options.grace_period_seconds);
    let uid = options.uid.clone().or_else(|| is_namespace(object).then(|| object.uid().to_owned()));
    DeleteOptions { grace_period_seconds: grace.or(options.grace_period_seconds), uid, ..options.clone() }
}

/// Whether a finalizer delays the object's removal.
pub(crate) fn is_held(object: &Value) -> bool {
    !object.finalizers().is_empty() || (is_namespace(object) && !object.array_at("spec/finalizers").is_empty())
}

fn is_namespace(object: &Value) -> bool {
    object.kind() == "Namespace" && object.api_version() == "v1"
}

fn is_readable(stored: &StoredObject) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(stored.body()).is_ok()
}

/// The error for `ignoreStoreReadErrorWithClusterBreakingPotential` on a readable object.
pub(crate) fn readable(call: &WriteCall<'_>) -> ApiError {
    let path = field::Path::new("ignoreStoreReadErrorWithClusterBreakingPotential");
    let why = "is exclusively used to delete corrupt object(s), try again by removing this option";
    // Upstream puts the resource here where other errors have the kind.
    let kind = GroupVersionKind::new(call.resource.group, call.version.name, call.resource.plural);
    ApiError::invalid(&kind, call.name, &vec![field::Error::invalid(&path, true, why)])
}

fn check_preconditions(call: &WriteCall<'_>, options: &DeleteOptions, old: &Value) -> ApiResult<()> {
    // Upstream puts the kind here where other conflicts have the resource.
    let kind = GroupResource::new(call.resource.group, call.resource.kind);
    let refuse = |why: String| Err(ApiError::conflict(&kind, call.name, why));
    match &options.uid {
        Some(uid) if uid != old.uid() => {
            let actual = old.uid();
            return refuse(format!(
                "the UID in the precondition ({uid}) does not match the UID in record ({actual}). The object might have \
                 been deleted and then recreated"
            ));
        }
        _ => {}
    }
    match &options.resource_version {
        Some(version) if version != old.resource_version() => refuse(format!(
            "the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record ({}). The \
             object might have been modified",
            old.resource_version()
        )),
        _ => Ok(()),
    }
}

#[derive(PartialEq, Eq)]
enum DeleteAction {
    Remove,
    Mark,
    /// As on Kubernetes, watchers see the end of a pod's grace period before they see its removal.
    MarkAndRemove {
        uid: String,
    },
}

impl DeleteAction {
    /// The step for an object that has just been marked with a grace period of `seconds`.
    fn after_mark(object: &Value, seconds: i64, held: bool) -> Self {
        if seconds == 0 && !held { Self::MarkAndRemove { uid: object.uid().to_owned() } } else { Self::Mark }
    }
}

/// Marks `object` for deletion if it has to wait, and returns the next step.
fn decide(call: &WriteCall<'_>, options: &DeleteOptions, object: &mut Value) -> DeleteAction {
    if !object.is_deleting() {
        call.resource.strategy.prepare_for_deletion(object);
    }
    set_propagation(call, options, object);
    // A negative period counts as the shortest one.
    let requested = options.grace_period_seconds.map(|seconds| if seconds < 0 { 1 } else { seconds });
    let grace = call.resource.strategy.grace_period_seconds(object, requested);
    let seconds = grace.unwrap_or(0).max(0);
    let held = is_held(object);
    if object.is_deleting() {
        return mark_again(object, grace.is_some(), requested, seconds, held);
    }
    if grace.is_none() && !held {
        return DeleteAction::Remove;
    }
    // A pod may ask for any grace period, but times end in the year 9999.
    let now = jiff::Timestamp::now();
    let seconds = seconds.min(jiff::Timestamp::MAX.as_second() - now.as_second() - 1);
    let due = now + jiff::SignedDuration::from_secs(seconds);
    stamp(object, due, seconds);
    let generation = object.generation();
    if generation > 0 {
        object.metadata_mut().insert("generation".to_owned(), (generation + 1).into());
    }
    if is_namespace(object) {
        object["status"]["phase"] = "Terminating".into();
        object.metadata_mut().remove("deletionGracePeriodSeconds");
    }
    DeleteAction::after_mark(object, seconds, held)
}

/// A second deletion can only shorten the grace period.
fn mark_again(object: &mut Value, graceful: bool, requested: Option<i64>, seconds: i64, held: bool) -> DeleteAction {
    let before = object.i64_at("metadata/deletionGracePeriodSeconds").unwrap_or(0);
    let shorter = if graceful { requested.map(|_| seconds) } else { Some(0) };
    match shorter {
        Some(wanted) if wanted < before => {
            let old: Option<jiff::Timestamp> = object.meta_str("deletionTimestamp").parse().ok();
            let due = old.unwrap_or_else(jiff::Timestamp::now) - jiff::SignedDuration::from_secs(before - wanted);
            stamp(object, due, wanted);
            DeleteAction::after_mark(object, wanted, held)
        }
        _ if before == 0 && !held => DeleteAction::Remove,
        _ => DeleteAction::Mark,
    }
}

fn stamp(object: &mut Value, due: jiff::Timestamp, seconds: i64) {
    let text = due.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let metadata = object.metadata_mut();
    metadata.insert("deletionTimestamp".to_owned(), text.into());
    metadata.insert("deletionGracePeriodSeconds".to_owned(), seconds.into());
}

/// Sets or removes the two finalizers that the garbage collector handles.
fn set_propagation(call: &WriteCall<'_>, options: &DeleteOptions, object: &mut Value) {
    let before: Vec<&str> = object.finalizers();
    let already = before.iter().find(|f| **f == ORPHAN || **f == FOREGROUND).copied();
    let wanted = match options.propagation {
        Some(DeletionPropagation::Orphan) => Some(ORPHAN),
        Some(DeletionPropagation::Foreground) => Some(FOREGROUND),
        Some(DeletionPropagation::Background) => None,
        None if already.is_some() => already,
        None if call.resource.strategy.orphans_by_default() => Some(ORPHAN),
        None => None,
    };
    if wanted == already {
        return;
    }
    let kept = before.iter().filter(|f| **f != ORPHAN && **f != FOREGROUND).copied();
    let finalizers: Vec<Value> = kept.chain(wanted).map(Value::from).collect();
    object.metadata_mut().insert("finalizers".to_owned(), finalizers.into());
    metadata::tidy(object);
}
