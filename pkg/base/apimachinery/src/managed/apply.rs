//! Server-side apply of one configuration.

use serde_json::{Map, Value, json};

use super::entry::{FieldManagers, ManagerEntry, ManagerOperation};
use super::track::{WritingManager, add_update};
use super::updater::{ManagedFieldsUpdater, VersionedObject};
use super::{last_applied, shape::MergeShape};
use crate::gvk::GroupVersionKind;
use crate::meta::ObjectExt as _;
use crate::status::{ApiError, ApiResult};

/// Owner of the fields that an object had before they were tracked.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// A configuration to apply.
#[derive(Clone, Copy, Debug)]
pub struct AppliedConfiguration<'a> {
    /// As the client wrote it; other fields are left alone.
    pub config: &'a Value,
    pub kind: &'a GroupVersionKind,
    pub writer: WritingManager<'a>,
    /// Takes over fields that others own.
    pub force: bool,
}

/// Merges a configuration into `live` (`None` if there is no object yet) and returns the object with its new
/// `metadata.managedFields`. Fields that the applier owned and no longer names are removed, unless somebody else owns
/// them. Values stay as the configuration wrote them; the caller converts them to canonical form.
///
/// Fails with 409 and upstream's message if fields of others would change and `force` is not set.
pub fn apply(
    updater: ManagedFieldsUpdater<'_>,
    live: Option<&Value>,
    applied: AppliedConfiguration<'_>,
) -> ApiResult<Value> {
    let AppliedConfiguration { config, kind, writer, .. } = applied;
    check_identity(config, kind)?;
    let new = json!({ "apiVersion": writer.api_version, "kind": kind.kind, "metadata": {} });
    let live = live.unwrap_or(&new);
    let failed = |what: &str, why: &dyn std::fmt::Display| ApiError::new(500, "", format!("{what}: {why}"));
    let list = live.get("metadata").and_then(|metadata| metadata.get("managedFields"));
    let mut managers = updater.managers(list).map_err(|why| failed("failed to decode managed fields", &why))?;
    let shape = updater.shape(writer.api_version).unwrap_or(MergeShape::Deduced);
    if managers.is_empty() {
        own_all(updater, live, writer, &mut managers);
    }
    updater.types().check(shape, config).map_err(|why| {
        let namespace = config.namespace();
        let name = config.name();
        failed(&format!("failed to create typed patch object ({namespace}/{name}; {})", shown(kind)), &why)
    })?;
    let (mut object, managers) = merge(updater, shape, live, applied, managers)?;
    last_applied::keep_up(&mut object, config, writer.manager);
    let metadata = object.metadata_mut();
    match managers.encode() {
        Some(list) => metadata.insert("managedFields".to_owned(), list),
        None => metadata.remove("managedFields"),
    };
    Ok(object)
}

fn check_identity(config: &Value, kind: &GroupVersionKind) -> ApiResult<()> {
    let version = config.api_version();
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let given = GroupVersionKind::new(group, version, config.kind());
    if given != *kind {
        return Err(ApiError::bad_request(format!("invalid object type: {}", shown(&given))));
    }
    if config.get("metadata").and_then(|metadata| metadata.get("managedFields")).is_some_and(|list| !list.is_null()) {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    Ok(())
}

/// `apps/v1, Kind=Deployment`.
fn shown(kind: &GroupVersionKind) -> String {
    format!("{}/{}, Kind={}", kind.group, kind.version, kind.kind)
}

/// Assigns all existing fields to a placeholder owner, so that an apply does not take them over silently.
fn own_all(updater: ManagedFieldsUpdater<'_>, live: &Value, writer: WritingManager<'_>, managers: &mut FieldManagers) {
    let nothing = Value::Object(Map::new());
    let Some(comparison) = updater.compare(&nothing, live, writer.api_version) else { return };
    let writer = WritingManager { manager: BEFORE_FIRST_APPLY, ..writer };
    add_update(managers, writer, comparison.added.union(comparison.modified));
}

fn merge(
    updater: ManagedFieldsUpdater<'_>,
    shape: MergeShape<'_>,
    live: &Value,
    applied: AppliedConfiguration<'_>,
    mut managers: FieldManagers,
) -> ApiResult<(Value, FieldManagers)> {
    let AppliedConfiguration { config, writer, force, .. } = applied;
    let types = updater.types();
    let set = updater.settable(types.collect(shape, config));
    let own = writer.entry(ManagerOperation::Apply, set);
    let last = managers.put(own.clone());
    let merged = types.merge(shape, live.clone(), config);
    let object = match &last {
        Some(last) if updater.may_prune(&merged, &managers, last) => {
            updater.prune(merged, writer.api_version, &managers, last)
        }
        _ => merged,
    };
    let from = VersionedObject { object: live, api_version: writer.api_version };
    let comparison = updater.compare(live, &object, writer.api_version).unwrap_or_default();
    let taken = updater.take(from, &object, &comparison, &mut managers, Some(&own), force);
    if let Err(conflicts) = taken {
        let rest = last_applied::remaining(updater, conflicts, live, writer.manager, writer.api_version);
        if !rest.is_empty() {
            return Err(rest.into_error());
        }
        // All remaining conflicts are with fields that kubectl itself set before.
        let _ = updater.take(from, &object, &comparison, &mut managers, Some(&own), true);
    }
    managers.0.retain(|entry| !entry.is_same_manager(&own));
    let fields = updater.owned(own.fields);
    if !fields.is_empty() {
        // As upstream, an apply that changes no value keeps the previous time, if there was one.
        let time = if object == *live { last.and_then(|last| last.time) } else { own.time.clone() };
        managers.put(ManagerEntry { fields, time, ..own });
    }
    Ok((object, managers))
}
