//! The behaviour of custom kinds: their schemas, and upstream's rules for all of them.

use std::mem;

use apimachinery::decode::TypeError;
use apimachinery::field::ErrorList;
use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::patch::{MergeSchema, TypeId};
use apimachinery::validation::{is_dns1123_subdomain, mask_trailing_dash};
use apimachinery::{ApiResult, Object};
use model::{ServedVersion, Strategy};
use serde_json::{Map, Value};
use structural::CrdSchemas;

use crate::columns::PrinterColumnCell;
use crate::conversion::ConversionStrategy;
use crate::warnings;

/// The behaviour of one custom kind.
pub(crate) struct CustomResourceStrategy {
    pub schemas: CrdSchemas,
    pub conversion: ConversionStrategy,
    /// All versions of the definition, served or not.
    pub versions: Vec<VersionDetails>,
}

/// The properties of a version in addition to its schema.
pub(crate) struct VersionDetails {
    pub name: &'static str,
    pub has_status: bool,
    /// Its schema has validation rules.
    pub has_rules: bool,
    pub cells: Vec<PrinterColumnCell>,
}

impl CustomResourceStrategy {
    /// The version in the object's `apiVersion`.
    fn details(&self, object: &Object) -> Option<&VersionDetails> {
        let version = version_of(object);
        self.versions.iter().find(|details| details.name == version)
    }

    fn has_status(&self, object: &Object) -> bool {
        self.details(object).is_some_and(|details| details.has_status)
    }

    fn schema(&self, object: &Object) -> Option<&structural::VersionSchema> {
        self.schemas.version(version_of(object))
    }

    /// Removes fields that the schema does not have. `metadata` has the schema of all objects.
    fn prune(&self, schema: Option<&structural::VersionSchema>, object: &mut Object) -> Result<Vec<String>, TypeError> {
        let mut metadata = object_mut(object).remove("metadata").unwrap_or_default();
        let mut unknown = match &metadata {
            Value::Null => Vec::new(),
            _ => conform_metadata(&mut metadata)?.into_iter().map(|path| format!("metadata.{path}")).collect(),
        };
        let pruned = schema.map(|schema| schema.prune(object, &conform_metadata)).transpose();
        object_mut(object).insert("metadata".to_owned(), metadata);
        unknown.extend(pruned?.unwrap_or_default());
        Ok(unknown)
    }
}

fn version_of(object: &Object) -> &str {
    object.api_version().rsplit('/').next().unwrap_or_default()
}

/// Brings metadata into canonical form.
fn conform_metadata(metadata: &mut Value) -> Result<Vec<String>, TypeError> {
    let type_ = schema::Type::by_name("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
    type_.map_or_else(|| Ok(Vec::new()), |type_| schema::conform_to(type_, metadata))
}

/// All but `metadata`.
fn contents(object: &Object) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(name, _)| *name != "metadata")
}

impl Strategy for CustomResourceStrategy {
    fn types(&self) -> &(dyn MergeSchema + Sync) {
        &self.schemas
    }

    fn root(&self, version: &str) -> Option<TypeId> {
        self.schemas.version(version)?.root()
    }

    fn conform(&self, version: &ServedVersion, object: &mut Object) -> Result<Vec<String>, TypeError> {
        self.prune(self.schemas.version(version.name), object)
    }

    fn refresh(&self, object: &mut Object) {
        let schema = self.schema(object);
        // An object that does not fit the schema is returned as it is.
        let _ = self.prune(schema, object);
        self.default(object);
    }

    fn default(&self, object: &mut Object) {
        if let Some(schema) = self.schema(object) {
            schema.default(object);
        }
    }

    fn prepare_for_create(&self, object: &mut Object) {
        if self.has_status(object) {
            object_mut(object).remove("status");
            // The status may have defaults.
            self.default(object);
        }
    }

    fn prepare_for_update(&self, new: &mut Object, old: &Object) {
        if !self.has_status(new) {
            return;
        }
        match old.get("status") {
            Some(status) => object_mut(new).insert("status".to_owned(), status.clone()),
            None => object_mut(new).remove("status"),
        };
        self.default(new);
    }

    /// Also restores the metadata.
    fn prepare_for_status_update(&self, new: &mut Object, old: &Object) {
        let mut kept = old.as_object().cloned().unwrap_or_else(Map::new);
        let status = object_mut(new).remove("status");
        match status {
            Some(status) => kept.insert("status".to_owned(), status),
            None => kept.remove("status"),
        };
        drop(mem::replace(new, Value::Object(kept)));
    }

    fn validate(&self, object: &Object) -> ErrorList {
        self.schema(object).map(|schema| schema.validate(object, None)).unwrap_or_default()
    }

    fn validate_update(&self, new: &Object, old: &Object) -> ErrorList {
        self.schema(new).map(|schema| schema.validate(new, Some(old))).unwrap_or_default()
    }

    fn validate_status_update(&self, new: &Object, old: &Object) -> ErrorList {
        self.schema(new).map(|schema| schema.validate_status(new, old)).unwrap_or_default()
    }

    fn validate_name(&self, name: &str, generate: bool) -> Vec<String> {
        is_dns1123_subdomain(&mask_trailing_dash(name, generate))
    }

    fn warnings(&self, new: &Object, old: Option<&Object>) -> Vec<String> {
        let mut told: Vec<String> = warnings::of_finalizers(new, old).collect();
        // Only rules can produce warnings, for violations that the old object already had.
        let judges = old.is_some() && self.details(new).is_some_and(|details| details.has_rules);
        let found = self.schema(new).filter(|_| judges).map(|schema| schema.check(new, old));
        told.extend(found.iter().flat_map(|found| &found.warnings).map(ToString::to_string));
        told
    }

    fn has_generation(&self) -> bool {
        true
    }

    fn generation_changed(&self, new: &Object, old: &Object) -> bool {
        !contents(new).eq(contents(old))
    }

    fn convert(&self, object: &mut Object, api_version: &str) -> ApiResult<()> {
        self.conversion.convert(object, api_version)?;
        if matches!(self.conversion, ConversionStrategy::Webhook { .. }) {
            self.prune(self.schema(object), object).map_err(apimachinery::ApiError::internal)?;
        }
        Ok(())
    }

    fn cells(&self, version: &ServedVersion, object: &Object, now: i64) -> Vec<Value> {
        let details = self.versions.iter().find(|details| details.name == version.name);
        let cells = details.into_iter().flat_map(|details| &details.cells).map(|cell| cell.of(object, now));
        std::iter::once(object.name().into()).chain(cells).collect()
    }
}
