//! Updates field ownership after a write, without I/O.

use std::borrow::Cow;
use std::sync::LazyLock;

use serde_json::Value;

use super::compare::FieldComparison;
use super::conflict::ApplyConflicts;
use super::element::ElementPath;
use super::entry::{FieldManagers, ManagerEntry};
use super::error::EntryError;
use super::filter::OwnershipFilter;
use super::set::FieldSet;
use super::shape::{MergeShape, TypedWalker};
use crate::meta::{ObjectExt as _, object_mut};
use crate::patch::{MergeSchema, TypeId};

/// Fields that nobody can own: the object's identity, and fields that only the server writes.
static STRIPPED: LazyLock<FieldSet> = LazyLock::new(|| {
    let of_metadata = [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ];
    let roots = ["apiVersion", "kind", "metadata"].map(|name| ElementPath::of_fields([name]));
    FieldSet::of(roots.into_iter().chain(of_metadata.map(|name| ElementPath::of_fields(["metadata", name]))))
});

/// The versions of one kind, and conversion between them.
pub trait VersionConverter: Sync {
    fn schema(&self) -> &dyn MergeSchema;
    /// The type of objects in `api_version`. `Some(None)` if their fields have to be deduced, `None` if the version no
    /// longer exists.
    fn root(&self, api_version: &str) -> Option<Option<TypeId>>;
    /// Converts `object` to another version that [`Self::root`] knows.
    fn convert(&self, object: &Value, api_version: &str) -> Value;
    /// The fields that writers through the current endpoint may own.
    fn filter(&self) -> OwnershipFilter;
}

/// An object with its current version.
#[derive(Clone, Copy)]
pub struct VersionedObject<'a> {
    pub object: &'a Value,
    pub api_version: &'a str,
}

/// Functions for the objects of one kind.
#[derive(Clone, Copy)]
pub struct ManagedFieldsUpdater<'a> {
    versions: &'a dyn VersionConverter,
}

impl<'a> ManagedFieldsUpdater<'a> {
    pub fn new(versions: &'a dyn VersionConverter) -> Self {
        Self { versions }
    }

    pub(super) fn types(self) -> TypedWalker<'a> {
        TypedWalker { schema: self.versions.schema() }
    }

    /// The shape of objects in a version; `None` if the version no longer exists.
    pub(super) fn shape(self, api_version: &str) -> Option<MergeShape<'a>> {
        self.versions.root(api_version).map(|root| self.types().root(root))
    }

    /// `object` in `api_version`, converted if necessary.
    fn convert<'o>(self, from: VersionedObject<'o>, api_version: &str) -> Cow<'o, Value> {
        if from.api_version == api_version {
            return Cow::Borrowed(from.object);
        }
        Cow::Owned(self.versions.convert(from.object, api_version))
    }

    /// The fields that somebody who applies `object` owns. `None` if the version no longer exists.
    pub fn fields_of(self, object: &Value, api_version: &str) -> Option<FieldSet> {
        Some(self.owned(self.types().collect(self.shape(api_version)?, object)))
    }

    /// The part of an object that consists of `fields` and its identity, which is what their owner applied.
    pub fn extract(self, object: &Value, api_version: &str, fields: &FieldSet) -> Option<Value> {
        let mut part = self.types().extract(self.shape(api_version)?, object, fields).unwrap_or_default();
        for name in ["apiVersion", "kind"] {
            object_mut(&mut part).insert(name.to_owned(), object.get(name).cloned().unwrap_or_default());
        }
        for name in ["name", "namespace"] {
            if let Some(value) = object.get("metadata").and_then(|metadata| metadata.get(name)) {
                part.metadata_mut().insert(name.to_owned(), value.clone());
            }
        }
        Some(part)
    }

    /// The differences in fields that this endpoint can write. `None` if the version no longer exists.
    pub(super) fn compare(self, old: &Value, new: &Value, api_version: &str) -> Option<FieldComparison> {
        let comparison = self.types().compare(self.shape(api_version)?, old, new);
        Some(FieldComparison {
            added: self.owned(comparison.added),
            modified: self.owned(comparison.modified),
            removed: self.owned(comparison.removed),
        })
    }

    /// The fields that the author of a new object owns. `None` if the version no longer exists.
    pub(super) fn claims(self, new: &Value, api_version: &str) -> Option<FieldSet> {
        Some(self.owned(self.types().claims(self.shape(api_version)?, new)))
    }

    /// Reads `metadata.managedFields`, and updates all sets to the current schema.
    pub(super) fn managers(self, list: Option<&Value>) -> Result<FieldManagers, EntryError> {
        let mut managers = FieldManagers::decode(list)?;
        for entry in &mut managers.0 {
            if let Some(shape) = self.shape(&entry.api_version) {
                entry.fields = self.types().up_to_date(shape, std::mem::take(&mut entry.fields));
            }
        }
        Ok(managers)
    }

    /// The part of `set` that the endpoint does not reset.
    pub(super) fn settable(self, set: FieldSet) -> FieldSet {
        self.versions.filter().apply(set)
    }

    /// The part of `set` that a writer through this endpoint may own: without fields that the endpoint resets or the
    /// server sets.
    pub(super) fn owned(self, set: FieldSet) -> FieldSet {
        self.settable(set.difference(&STRIPPED))
    }

    /// Removes changed and deleted fields from all managers except `own`, according to `comparison`. Entries in other
    /// versions are compared in their own version. Without `force`, changing somebody's field is a conflict, and
    /// nothing is removed.
    pub(super) fn take(
        self,
        old: VersionedObject<'_>,
        new: &Value,
        comparison: &FieldComparison,
        managers: &mut FieldManagers,
        own: Option<&ManagerEntry>,
        force: bool,
    ) -> Result<(), ApplyConflicts> {
        let mut conflicts = ApplyConflicts::default();
        let mut others: Vec<(String, Option<FieldComparison>)> = Vec::new();
        let mut changed_of = |entry: &ManagerEntry| {
            if own.is_some_and(|own| own.is_same_manager(entry)) {
                return Some((FieldSet::default(), FieldSet::default()));
            }
            let comparison = if entry.api_version == old.api_version {
                comparison
            } else {
                self.comparison_in(old, new, &entry.api_version, &mut others)?
            };
            let changed = entry.fields.intersection(&comparison.modified);
            let changed = changed.union(entry.fields.intersection(&comparison.added));
            let removed = entry.fields.intersection(&comparison.removed);
            if !force && !changed.is_empty() {
                conflicts.push(entry, changed.clone());
            }
            Some((changed, removed))
        };
        let lost: Vec<_> = managers.0.iter().map(&mut changed_of).collect();
        if !conflicts.is_empty() {
            return Err(conflicts);
        }
        let entries = std::mem::take(&mut managers.0).into_iter().zip(lost);
        managers.0 = entries
            .filter_map(|(entry, lost)| {
                let (changed, removed) = lost?;
                let fields = entry.fields.difference(&changed).difference(&removed);
                Some(ManagerEntry { fields, ..entry })
            })
            .filter(|entry| !entry.fields.is_empty())
            .collect();
        Ok(())
    }

    fn comparison_in<'c>(
        self,
        old: VersionedObject<'_>,
        new: &Value,
        api_version: &str,
        known: &'c mut Vec<(String, Option<FieldComparison>)>,
    ) -> Option<&'c FieldComparison> {
        if let Some(at) = known.iter().position(|(version, _)| version == api_version) {
            return known[at].1.as_ref();
        }
        let comparison = self.shape(api_version).and_then(|_| {
            let before = self.convert(old, api_version);
            let after = self.convert(VersionedObject { object: new, ..old }, api_version);
            self.compare(&before, &after, api_version)
        });
        known.push((api_version.to_owned(), comparison));
        known.last().and_then(|(_, comparison)| comparison.as_ref())
    }

    /// False if [`Self::prune`] is sure to remove nothing, as for most applies: they name the same fields again.
    pub(super) fn may_prune(self, merged: &Value, managers: &FieldManagers, last: &ManagerEntry) -> bool {
        let (Some(shape), Some(own)) = (self.shape(&last.api_version), managers.find(last)) else { return true };

        // An applied `{}` can go together with the unowned fields in it, and a conversion can lose any field.
        managers.0.iter().any(|entry| entry.api_version != last.api_version)
            || !last.fields.is_subset(&own.fields)
            || !own.fields.has_only_leaves_of(&self.types().collect(shape, merged))
    }

    /// Removes from `merged` what the applier owned `last` time and no longer names, unless somebody owns it.
    /// `managers` already contains the applier's new entry.
    pub(super) fn prune(
        self,
        merged: Value,
        api_version: &str,
        managers: &FieldManagers,
        last: &ManagerEntry,
    ) -> Value {
        let (Some(shape), false) = (self.shape(&last.api_version), last.fields.is_empty()) else { return merged };
        let merged_then = self.convert(VersionedObject { object: &merged, api_version }, &last.api_version);
        let last_set = self.types().ensure_named(shape, &last.fields);
        let pruned = self.types().remove(shape, &merged_then, &last_set).unwrap_or(Value::Null);
        let pruned = self.add_back_owned(&merged_then, pruned, &last.api_version, managers);
        // Only fields that the applier owned may be removed.
        let here = VersionedObject { object: &merged_then, api_version: &last.api_version };
        let gone = self.missing(here, &pruned, shape).intersection(&last_set);
        let kept = self.types().remove(shape, &merged_then, &gone).unwrap_or(Value::Null);
        self.convert(VersionedObject { object: &kept, api_version: &last.api_version }, api_version).into_owned()
    }

    /// Restores fields that any manager owns, in the versions of all managers, the current one first.
    fn add_back_owned(self, merged: &Value, pruned: Value, api_version: &str, managers: &FieldManagers) -> Value {
        let mut versions: Vec<&str> = managers.0.iter().map(|entry| entry.api_version.as_str()).collect();
        versions.sort_by_key(|version| (*version != api_version, *version));
        versions.dedup();
        let mut pruned = pruned;
        for version in versions {
            let Some(shape) = self.shape(version) else { continue };
            let owned = managers.0.iter().filter(|entry| entry.api_version == version);
            let owned = owned.fold(FieldSet::default(), |all, entry| all.union(entry.fields.clone()));
            let owned = self.types().ensure_named(shape, &owned);
            let all = self.convert(VersionedObject { object: merged, api_version }, version);
            let left = self.convert(VersionedObject { object: &pruned, api_version }, version);
            let gone =
                self.missing(VersionedObject { object: &all, api_version: version }, &left, shape).difference(&owned);
            let kept = self.types().remove(shape, &all, &gone).unwrap_or(Value::Null);
            pruned = self.convert(VersionedObject { object: &kept, api_version: version }, api_version).into_owned();
        }
        pruned
    }

    /// Fields that `all` has and `rest` does not.
    fn missing(self, all: VersionedObject<'_>, rest: &Value, shape: MergeShape<'_>) -> FieldSet {
        let named = |value: &Value| self.types().ensure_named(shape, &self.types().collect(shape, value));
        named(all.object).difference(&named(rest))
    }
}
