//! The options of requests, from the query or, for deletions, the body.

use apimachinery::fields::FieldSelector;
use apimachinery::managed::MANAGER_LENGTH_MAX;
use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionKind, field};
use auth::RequestAttributes;
use auth::authz::Decision;
use registry::{DeleteOptions, DeletionPropagation, ListQuery, SelectionPredicate, VersionedResource, WatchQuery};
use serde_json::{Map, Value};

use crate::http::body::RequestBody;
use crate::state::{META, RequestContext};

use super::decode::{self, VALIDATIONS};

/// The error for invalid options of this kind.
pub fn invalid(kind: &str, error: field::Error) -> ApiError {
    ApiError::invalid(&GroupVersionKind::new(META, "v1", kind), "", &vec![error])
}

/// Validates the options of a create, update or patch request and reports all errors at once. Other verbs do not have
/// these options.
pub fn check_write(context: &RequestContext<'_>) -> ApiResult<()> {
    if !matches!(context.info.verb, "create" | "update" | "patch") {
        return Ok(());
    }
    let query = &context.query;
    let mut errors = manager_errors(query.get("fieldManager"));
    let dry_runs = dry_runs(context);
    if dry_runs.iter().any(|value| *value != "All") {
        errors.push(field::Error::not_supported(&field::Path::new("dryRun"), dry_runs, &["All"]));
    }
    let validation = query.get("fieldValidation");
    if !VALIDATIONS.iter().any(|(name, _)| *name == validation) {
        let path = field::Path::new("fieldValidation");
        errors.push(field::Error::not_supported(&path, validation, &VALIDATIONS.map(|(name, _)| name)));
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::invalid(&GroupVersionKind::new(META, "v1", context.options_kind()), "", &errors))
}

fn manager_errors(name: &str) -> field::ErrorList {
    let path = field::Path::new("fieldManager");
    let mut errors = field::ErrorList::new();
    if name.len() > MANAGER_LENGTH_MAX {
        errors.push(field::Error::too_long(&path, MANAGER_LENGTH_MAX));
    }
    let printable = |c: char| !c.is_control() && (c == ' ' || !c.is_whitespace());
    for (at, c) in name.char_indices().filter(|(_, c)| !printable(*c)) {
        let why = format!("invalid character U+{:04X} (at position {at})", u32::from(c));
        errors.push(field::Error::invalid(&path, name, why));
    }
    errors
}

fn selection(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<SelectionPredicate> {
    let labels = context.query.get("labelSelector");
    let fields = context.query.get("fieldSelector");
    if labels.is_empty() && fields.is_empty() {
        return Ok(SelectionPredicate::default());
    }
    Ok(SelectionPredicate::parse(found.resource, labels, fields)?.in_version(found.version.name))
}

pub fn list(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<ListQuery> {
    let query = &context.query;
    let limit = query.number("limit")?.unwrap_or(0);
    Ok(ListQuery {
        selection: selection(context, found)?,
        limit: usize::try_from(limit).unwrap_or(0),
        continue_token: query.get("continue").to_owned(),
        resource_version: query.get("resourceVersion").to_owned(),
        version_match: query.get("resourceVersionMatch").into(),
        initial_events: query.find("sendInitialEvents").is_some(),
        as_stored: false,
    })
}

pub fn watch(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<WatchQuery> {
    let query = &context.query;
    let send_initial_events = query.find("sendInitialEvents").map(|_| query.is_true("sendInitialEvents"));
    Ok(WatchQuery {
        selection: watched(context, found)?,
        resource_version: query.get("resourceVersion").to_owned(),
        version_match: query.get("resourceVersionMatch").into(),
        allow_bookmarks: query.is_true("allowWatchBookmarks"),
        send_initial_events,
        continues: !query.get("continue").is_empty(),
    })
}

/// The selection of a watch. The deprecated path `/watch/…/name` also selects an object.
fn watched(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<SelectionPredicate> {
    let selection = selection(context, found)?;
    let name = &*context.info.name;
    if name.is_empty() {
        return Ok(selection);
    }
    if context.query.get("fieldSelector").is_empty() {
        let named = FieldSelector::equals("metadata.name", name).to_string();
        let selection = SelectionPredicate::parse(found.resource, context.query.get("labelSelector"), &named)?;
        return Ok(selection.in_version(found.version.name));
    }
    if selection.single_name() != Some(name) {
        return Err(ApiError::bad_request("fieldSelector metadata.name doesn't match requested name"));
    }
    Ok(selection)
}

/// The options of a deletion, from the body or, without one, from the query. Also returns whether it is a dry run.
pub async fn delete(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<(DeleteOptions, bool)> {
    let bytes = body.read().await?;
    let tree = if bytes.is_empty() {
        delete_of_query(context)?
    } else {
        let kind = GroupVersionKind::new("", "v1", "DeleteOptions");
        let mut tree = decode::bare_tree(context, &kind, &bytes)?.object;
        // Also removes defaults that protobuf writes for unset fields.
        schema::conform(&kind, &mut tree).map_err(|error| ApiError::bad_request(error.0))?;
        let recorded = || {
            let mut options = tree.clone();
            // Upstream records its internal form.
            (options["kind"], options["apiVersion"]) = ("DeleteOptions".into(), "meta.k8s.io/__internal".into());
            Some(options)
        };
        context.trail.iter().for_each(|trail| trail.request_body(recorded));
        // With a body, upstream ignores the query. A client that sends `dryRun` does not want the object deleted, so it
        // applies here in any case.
        let asked = dry_runs(context);
        if !asked.is_empty() && tree.array_at("dryRun").is_empty() {
            object_mut(&mut tree).insert("dryRun".to_owned(), asked.into());
        }
        tree
    };
    let options = delete_of_tree(&tree)?;
    Ok((options, !tree.array_at("dryRun").is_empty()))
}

fn dry_runs<'c>(context: &'c RequestContext<'_>) -> Vec<&'c str> {
    context.query.all("dryRun").collect()
}

/// The query parameters as DeleteOptions.
fn delete_of_query(context: &RequestContext<'_>) -> ApiResult<Value> {
    let query = &context.query;
    let mut tree = Map::new();
    if let Some(seconds) = query.number("gracePeriodSeconds")? {
        tree.insert("gracePeriodSeconds".to_owned(), seconds.into());
    }
    if let Some(policy) = query.find("propagationPolicy").filter(|policy| !policy.is_empty()) {
        tree.insert("propagationPolicy".to_owned(), policy.into());
    }
    for flag in ["orphanDependents", IGNORE_READ_ERROR] {
        if query.find(flag).is_some_and(|value| !value.is_empty()) {
            tree.insert(flag.to_owned(), query.is_true(flag).into());
        }
    }
    let dry_runs = dry_runs(context);
    if !dry_runs.is_empty() {
        tree.insert("dryRun".to_owned(), dry_runs.into());
    }
    Ok(tree.into())
}

const IGNORE_READ_ERROR: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";
const POLICIES: [(&str, DeletionPropagation); 3] = [
    ("Foreground", DeletionPropagation::Foreground),
    ("Background", DeletionPropagation::Background),
    ("Orphan", DeletionPropagation::Orphan),
];

/// Parses DeleteOptions, and refuses contradictory ones.
pub fn delete_of_tree(tree: &Value) -> ApiResult<DeleteOptions> {
    let policy = tree.at("propagationPolicy").and_then(Value::as_str);
    let known = policy.and_then(|policy| POLICIES.iter().find(|(name, _)| *name == policy));
    let orphan = tree.get("orphanDependents").and_then(Value::as_bool);
    let mut errors = field::ErrorList::new();
    if let Some(policy) = policy {
        let path = field::Path::new("propagationPolicy");
        if orphan.is_some() {
            let why = "orphanDependents and deletionPropagation cannot be both set";
            errors.push(field::Error::invalid(&path, policy, why));
        }
        if known.is_none() {
            let supported = ["Foreground", "Background", "Orphan", "nil"];
            errors.push(field::Error::not_supported(&path, policy, &supported));
        }
    }
    let dry_runs = tree.array_at("dryRun");
    if dry_runs.iter().any(|value| value.as_str() != Some("All")) {
        errors.push(field::Error::not_supported(&field::Path::new("dryRun"), dry_runs.to_vec(), &["All"]));
    }
    errors.extend(unsafe_deletion_errors(tree));
    if !errors.is_empty() {
        return Err(ApiError::invalid(&GroupVersionKind::new(META, "v1", "DeleteOptions"), "", &errors));
    }
    let orphaning = |orphan| if orphan { DeletionPropagation::Orphan } else { DeletionPropagation::Background };
    let text = |path: &str| tree.at(path).and_then(Value::as_str).map(str::to_owned);
    Ok(DeleteOptions {
        grace_period_seconds: tree.i64_at("gracePeriodSeconds"),
        propagation: known.map(|(_, propagation)| *propagation).or_else(|| orphan.map(orphaning)),
        orphan_dependents: orphan,
        uid: text("preconditions/uid"),
        resource_version: text("preconditions/resourceVersion"),
        only_unreadable: ignores_read_error(tree),
        is_of_collection: false,
    })
}

fn ignores_read_error(tree: &Value) -> bool {
    tree.get(IGNORE_READ_ERROR).and_then(Value::as_bool) == Some(true)
}

/// The deletion of an unreadable object accepts no other options.
fn unsafe_deletion_errors(tree: &Value) -> field::ErrorList {
    if !ignores_read_error(tree) {
        return field::ErrorList::new();
    }
    let path = field::Path::new(IGNORE_READ_ERROR);
    ["dryRun", "propagationPolicy", "orphanDependents", "gracePeriodSeconds", "preconditions"]
        .into_iter()
        .filter(|other| tree.get(*other).is_some_and(|value| !value.is_null()))
        .map(|other| field::Error::invalid(&path, true, format!("cannot be set together with .{other}")))
        .collect()
}

/// Refuses to delete unreadable objects without permission, or several at once.
pub fn check_unsafe_deletion(context: &RequestContext<'_>, options: &DeleteOptions) -> ApiResult<()> {
    const VERB: &str = "unsafe-delete-ignore-read-errors";
    if !options.only_unreadable {
        return Ok(());
    }
    let info = &context.info;
    if info.verb == "deletecollection" {
        let why = "is not allowed with DELETECOLLECTION, try again after removing the option";
        return Err(invalid("DeleteOptions", field::Error::invalid(&field::Path::new(IGNORE_READ_ERROR), true, why)));
    }
    let wanted = RequestAttributes { verb: VERB, ..context.attributes(None) };
    match context.server.config.authorizer.authorize(&wanted) {
        Decision::Allow(_) => Ok(()),
        Decision::Deny(reason) | Decision::NoOpinion(reason) => {
            let why = format!("not permitted to do {VERB:?}, reason: {reason}");
            Err(ApiError::forbidden(&GroupResource::new(info.group, info.resource), &info.name, why))
        }
    }
}
