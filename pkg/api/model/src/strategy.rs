//! The behaviour of a kind.

use apimachinery::compact::FieldProjection;
use apimachinery::decode::TypeError;
use apimachinery::patch::{MergeSchema, TypeId};
use apimachinery::{ApiResult, Object, UserInfo, field::ErrorList};
use serde_json::Value;

use crate::ServedVersion;

/// The behaviour of a kind. Built-in kinds see objects in the storage version, custom kinds in the version of the
/// request, because schemas of versions differ. All functions except [`Self::convert`] are pure.
pub trait Strategy: Send + Sync {
    /// The types of all versions.
    fn types(&self) -> &(dyn MergeSchema + Sync);
    /// The type of a version that need not be served. Field managers keep the version of their last write.
    fn root(&self, _version: &str) -> Option<TypeId> {
        None
    }
    /// Brings a decoded object into canonical form. Returns the paths of unknown fields, which it removes, or an error
    /// if the object does not fit the kind.
    fn conform(&self, version: &ServedVersion, object: &mut Object) -> Result<Vec<String>, TypeError>;
    /// Brings a stored object of an earlier form into the current one. Only custom kinds have several forms.
    fn refresh(&self, _: &mut Object) {}
    /// Sets declared and computed defaults. Idempotent.
    fn default(&self, object: &mut Object);
    /// Removes fields that clients cannot set on creation (status), and sets initial values. The registry sets
    /// `generation`. Called after defaulting and mutating admission, when name, UID and creation time are set, because
    /// some kinds use them.
    fn prepare_for_create(&self, object: &mut Object);
    /// Restores the fields that the main endpoint may not change (status).
    fn prepare_for_update(&self, new: &mut Object, old: &Object);
    /// Restores the fields that the status endpoint may not change (spec). The registry restores the metadata.
    fn prepare_for_status_update(&self, new: &mut Object, old: &Object);
    /// Changes an object when it is first marked for deletion.
    fn prepare_for_deletion(&self, _: &mut Object) {}
    /// Validates everything except `metadata` and the name; the registry validates `metadata` for all kinds.
    fn validate(&self, object: &Object) -> ErrorList;
    /// Validates an update. It includes those checks of `validate` that also apply to old objects, so the registry does
    /// not call both.
    fn validate_update(&self, new: &Object, old: &Object) -> ErrorList;
    fn validate_status_update(&self, new: &Object, old: &Object) -> ErrorList;
    /// Returns true if [`Self::validate_in_namespace`] must be called.
    fn asks_namespace(&self) -> bool {
        false
    }
    /// Validates an object against its Namespace; `old` is `None` on creation. These errors come before the others.
    fn validate_in_namespace(&self, _new: &Object, _old: Option<&Object>, _namespace: &Object) -> ErrorList {
        ErrorList::new()
    }
    /// Returns the reasons why `name` is invalid; empty if it is valid.
    fn validate_name(&self, name: &str, generate: bool) -> Vec<String>;
    /// Texts for Warning headers.
    fn warnings(&self, _new: &Object, _old: Option<&Object>) -> Vec<String> {
        Vec::new()
    }
    /// Returns true if objects have a `metadata.generation`.
    fn has_generation(&self) -> bool;
    /// Returns true if a change from `old` to `new` increments the generation.
    fn generation_changed(&self, new: &Object, old: &Object) -> bool;
    /// The grace period of a deletion in seconds, given the requested one. `None`: deleted at once.
    fn grace_period_seconds(&self, _: &Object, _requested: Option<i64>) -> Option<i64> {
        None
    }
    /// Records the requesting user in a new object.
    fn fill_from_user(&self, _: &mut Object, _: &UserInfo) {}
    /// A PUT to a missing name creates the object.
    fn allows_create_on_update(&self) -> bool {
        false
    }
    /// A PUT without a resourceVersion overwrites the object.
    fn allows_unconditional_update(&self) -> bool {
        false
    }
    /// Returns true if a deletion without a propagation policy orphans the dependents instead of deleting them.
    fn orphans_by_default(&self) -> bool {
        false
    }
    /// Converts in place to `api_version`, another served version or the storage version. Fails only for kinds that a
    /// webhook converts.
    fn convert(&self, object: &mut Object, api_version: &str) -> ApiResult<()>;
    /// The cells of an object, in the order of the version's columns. `now` is in Unix seconds, for ages.
    fn cells(&self, version: &ServedVersion, object: &Object, now: i64) -> Vec<Value>;
    /// The fields that [`Self::cells`] reads. A table parses no others.
    fn cell_fields(&self) -> FieldProjection {
        FieldProjection::All
    }
}
