//! The definition of a row, with everything specific to one built-in resource, known at compile time. `built_in`
//! converts rows for the generic code. To add a kind, add a row with its [`KindFunctions`]; nothing else changes.
//!
//! Objects are untyped trees here, so that unknown fields survive and there is only one form of each object. Validation
//! therefore reads trees through small accessors.

use apimachinery::compact::FieldProjection;
use apimachinery::managed::OwnershipFilter;
use apimachinery::{GroupVersionKind, Object, UserInfo, field::ErrorList};
pub use model::{Subresource, SubresourceUpdate, Verbs};
use serde_json::Value;

pub use crate::cells::TableColumn;
use crate::reset_fields;

/// The label of a field for field selectors, and its reader.
pub type SelectableField = (&'static str, fn(&Object) -> String);

/// One resource of one group, with all its served versions.
#[derive(Clone, Copy)]
pub struct ResourceRow {
    /// `""` for the core group.
    pub group: &'static str,
    /// Plural, lower-case: `deployments`.
    pub plural: &'static str,
    pub singular: &'static str,
    pub kind: &'static str,
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    pub namespaced: bool,
    /// Served versions, preferred first. The first stable one is stored.
    pub versions: &'static [&'static str],
    /// The version in which objects are stored; one of `versions`, unless `storage_group` is another group.
    pub storage_version: &'static str,
    /// The group under which objects are stored. It equals `group` except for `events.k8s.io`, which is another version
    /// of the core group's events. Key, stored apiVersion and watch feed follow this group, and `Functions::convert`
    /// converts between both.
    pub storage_group: &'static str,
    pub verbs: Verbs,
    pub subresources: &'static [Subresource],
    pub strategy: KindFunctions,
    pub columns: &'static [TableColumn],
    /// The cells of one object, in the order of `columns`. `now` is Unix time in seconds, for ages.
    pub cells: fn(&Object, now: i64) -> Vec<Value>,
    /// The fields that `cells` reads. A table parses no others.
    pub cell_fields: FieldProjection,
    /// Field selectors besides `metadata.name` and `metadata.namespace`: label and reader.
    pub selectable: &'static [SelectableField],
    /// This group's other names for selectable fields: alias, label in `selectable`.
    pub selector_aliases: &'static [(&'static str, &'static str)],
    /// Not stored: a request that is only answered (TokenReview, SubjectAccessReview, …).
    pub virtual_resource: bool,
    /// Whether deleting such an object returns the object instead of a Status.
    pub answers_deleted: bool,
}

impl ResourceRow {
    /// A namespaced row with no short names, name and age columns and all verbs; rows specify differences.
    pub const fn namespaced(
        group: &'static str,
        version: &'static str,
        plural: &'static str,
        singular: &'static str,
        kind: &'static str,
    ) -> Self {
        Self {
            group,
            plural,
            singular,
            kind,
            short_names: &[],
            categories: &[],
            namespaced: true,
            versions: match version.as_bytes() {
                b"v2" => &["v2"],
                _ => &["v1"],
            },
            storage_version: version,
            storage_group: group,
            verbs: Verbs::ALL,
            subresources: &[],
            strategy: KindFunctions::PLAIN,
            columns: crate::cells::NAME_AGE,
            cells: crate::cells::name_age,
            cell_fields: crate::cell_fields::ANY,
            selectable: &[],
            selector_aliases: &[],
            virtual_resource: false,
            answers_deleted: false,
        }
    }

    /// The same for a cluster-scoped kind.
    pub const fn cluster(
        group: &'static str,
        version: &'static str,
        plural: &'static str,
        singular: &'static str,
        kind: &'static str,
    ) -> Self {
        Self { namespaced: false, ..Self::namespaced(group, version, plural, singular, kind) }
    }

    /// A request that is answered but not stored: supports only `create`.
    pub const fn review(self) -> Self {
        Self { verbs: Verbs::CREATE, virtual_resource: true, ..self }
    }
}

/// Validates an object (and for updates the previous one) against its Namespace.
pub type ValidateInNamespace = fn(new: &Object, old: Option<&Object>, namespace: &Object) -> ErrorList;

/// The behaviour of a kind. Objects are trees in the storage version. All functions are pure.
#[derive(Clone, Copy)]
pub struct KindFunctions {
    /// Sets declared and computed defaults. Idempotent.
    pub default: fn(&mut Object),
    /// Drops fields that clients cannot set at creation (status) and sets initial values, except for `generation`,
    /// which the registry sets. Called after defaults and mutating admission, when name, UID and creation time are set,
    /// because some kinds use them.
    pub prepare_for_create: fn(&mut Object),
    /// Resets fields in `new` that this endpoint cannot change (status).
    pub prepare_for_update: fn(new: &mut Object, old: &Object),
    /// The fields that writers through the main endpoint cannot set, and so never own. See `reset_fields`.
    pub reset_fields: OwnershipFilter,
    /// The same for the status endpoint: resets the spec; the registry resets the metadata.
    pub prepare_for_status_update: fn(new: &mut Object, old: &Object),
    /// Like `reset_fields`, for the status endpoint. A row whose subresource has `owned` overrides it.
    pub status_reset_fields: OwnershipFilter,
    /// Changes an object when it is first marked for deletion.
    pub prepare_for_deletion: fn(&mut Object),
    /// Validates everything except `metadata`, which the registry checks for all kinds, and the name (`validate_name`).
    pub validate: fn(&Object) -> ErrorList,
    /// Validates an update. Includes the checks of `validate` that apply to existing objects, so the registry calls
    /// only this.
    pub validate_update: fn(new: &Object, old: &Object) -> ErrorList,
    pub validate_status_update: fn(new: &Object, old: &Object) -> ErrorList,
    /// Errors that depend on the object's namespace; `old` is `None` at creation. They come before the kind's other
    /// errors. `None` for most kinds, which do not depend on it.
    pub validate_in_namespace: Option<ValidateInNamespace>,
    /// Why `name` is invalid; empty if it is valid.
    pub validate_name: fn(name: &str, generate: bool) -> Vec<String>,
    /// Warning headers.
    pub warnings: fn(new: &Object, old: Option<&Object>) -> Vec<String>,
    /// Whether a change increments `metadata.generation`. `None` if the kind has no generation.
    pub generation_changed: Option<fn(new: &Object, old: &Object) -> bool>,
    /// The grace period for deletion in seconds, given the requested one. `None` if objects are deleted immediately.
    pub grace_period_seconds: Option<fn(&Object, requested: Option<i64>) -> i64>,
    /// Records the requesting user in a new object. `None` for most kinds.
    pub fill_from_user: Option<fn(&mut Object, &UserInfo)>,
    /// Whether PUT creates an object that does not exist.
    pub allow_create_on_update: bool,
    /// Whether PUT without a resourceVersion overwrites the object.
    pub allow_unconditional_update: bool,
    /// Converts an object in place to `api_version` (`autoscaling/v1`, `v1`), another served version or the storage
    /// version. If all versions are equal, this only sets apiVersion.
    pub convert: fn(&mut Object, api_version: &str),
    /// The default for dependents of a deleted object: true means orphan (an old default of some kinds), otherwise
    /// background.
    pub orphan_by_default: bool,
}

impl KindFunctions {
    /// For kinds without status, defaults and validation.
    pub const PLAIN: Self = Self {
        default: crate::strategy::nothing,
        prepare_for_create: crate::strategy::nothing,
        prepare_for_update: crate::strategy::keep_nothing,
        reset_fields: OwnershipFilter::NONE,
        prepare_for_status_update: crate::strategy::keep_all_but_status,
        status_reset_fields: reset_fields::SPEC,
        prepare_for_deletion: crate::strategy::nothing,
        validate: crate::strategy::valid,
        validate_update: crate::strategy::valid_update,
        validate_status_update: crate::strategy::valid_update,
        validate_in_namespace: None,
        validate_name: crate::strategy::subdomain_name,
        warnings: crate::strategy::no_warnings,
        generation_changed: None,
        grace_period_seconds: None,
        fill_from_user: None,
        allow_create_on_update: false,
        allow_unconditional_update: true,
        convert: crate::strategy::set_api_version,
        orphan_by_default: false,
    };

    /// For kinds with a `status`, which can only be written through its endpoint, and a generation that counts changes
    /// of `spec`.
    pub const SPEC_STATUS: Self = Self {
        prepare_for_create: crate::strategy::drop_status,
        prepare_for_update: crate::strategy::keep_status,
        reset_fields: reset_fields::STATUS,
        generation_changed: Some(crate::strategy::spec_changed),
        ..Self::PLAIN
    };
}

impl ResourceRow {
    /// `apiVersion` of stored objects.
    pub fn storage_api_version(&self) -> String {
        if self.storage_group.is_empty() {
            self.storage_version.to_owned()
        } else {
            format!("{}/{}", self.storage_group, self.storage_version)
        }
    }

    pub fn gvk(&self, version: &str) -> GroupVersionKind {
        GroupVersionKind::new(self.group, version, self.kind)
    }

    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }
}
