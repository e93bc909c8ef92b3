//! The schemas of one custom kind, applied to its objects.

use std::sync::Arc;

use apimachinery::decode::TypeError;
use apimachinery::field::{Error, ErrorKind, ErrorList, Path};
use apimachinery::patch::TypeId;
use apimachinery::tree::JsonFields;
use serde_json::Value;

use crate::embedded::{self, Metadata};
use crate::lists::duplicates;
use crate::object_meta::OBJECT_META;
use crate::prune::prune;
use crate::read::{SchemaPosition, SchemaReader};
use crate::rules::{RuleFindings, RulePrograms, evaluate};
use crate::scale::ScalePaths;
use crate::table::{SchemaFlags, SchemaId, SchemaTable, type_id};

/// The schemas of all versions of a kind in one compact table, built once per version of its definition.
#[derive(Debug)]
pub struct CrdSchemas {
    table: Arc<SchemaTable>,
    versions: Vec<VersionSchema>,
    object_meta: SchemaId,
}

/// The schema of one version.
#[derive(Debug)]
pub struct VersionSchema {
    name: Box<str>,
    table: Arc<SchemaTable>,
    root: Option<SchemaId>,
    scale: Option<ScalePaths>,
    /// Whether it contains embedded objects.
    embeds: bool,
    programs: RulePrograms,
}

/// Errors of these kinds prevent the evaluation of rules.
const BLOCKING: [ErrorKind; 5] =
    [ErrorKind::NotSupported, ErrorKind::Required, ErrorKind::TooLong, ErrorKind::TooMany, ErrorKind::TypeInvalid];

impl CrdSchemas {
    /// `spec` of a CustomResourceDefinition (v1).
    pub fn new(spec: &Value) -> Self {
        let mut reader = SchemaReader::default();
        let object_meta = reader.read(&OBJECT_META, SchemaPosition::default());
        let place = SchemaPosition { is_root: true, is_open: false };
        let read = |version: &Value| {
            let schema = version.field("schema").field("openAPIV3Schema");
            (
                version.text("name").into(),
                schema.is_object().then(|| reader.read(schema, place)),
                ScalePaths::of(version.field("subresources")),
            )
        };
        let versions: Vec<_> = spec.list("versions").iter().map(read).collect();
        let table = Arc::new(reader.finish());
        let embeds = table.nodes.iter().any(|node| node.is(SchemaFlags::EMBEDDED));
        let version = |(name, root, scale)| VersionSchema {
            name,
            table: Arc::clone(&table),
            root,
            scale,
            embeds,
            programs: RulePrograms::default(),
        };
        Self { versions: versions.into_iter().map(version).collect(), table, object_meta }
    }

    pub fn version(&self, name: &str) -> Option<&VersionSchema> {
        self.versions.iter().find(|version| &*version.name == name)
    }

    pub(crate) fn table(&self) -> &SchemaTable {
        &self.table
    }

    pub(crate) fn object_meta(&self) -> SchemaId {
        self.object_meta
    }
}

impl VersionSchema {
    /// The type of whole objects for [`apimachinery::patch::MergeSchema`].
    pub fn root(&self) -> Option<TypeId> {
        self.root.map(type_id)
    }

    /// Converts a decoded object to the form that upstream's decoding produces. Returns the paths of unknown fields
    /// (`spec.foo`, `spec.list[0].x`), which are removed. The caller handles the object's own `metadata`, and provides
    /// the conversion for that of embedded objects. Fails if a value cannot be decoded at all.
    pub fn prune(&self, object: &mut Value, metadata: &Metadata<'_>) -> Result<Vec<String>, TypeError> {
        let Some(root) = self.root else { return Ok(Vec::new()) };
        let mut unknown = prune(&self.table, root, object);
        if self.embeds {
            unknown.extend(embedded::conform(&self.table, root, object, metadata)?);
        }
        Ok(unknown)
    }

    /// Applies declared defaults, also to nulls where null is not a valid value.
    pub fn default(&self, object: &mut Value) {
        if let Some(root) = self.root {
            self.table.fill(root, object);
        }
    }

    /// All errors in an object, except in its own metadata; `old` is the object before an update.
    pub fn validate(&self, new: &Value, old: Option<&Value>) -> ErrorList {
        self.check(new, old).errors
    }

    /// Like [`Self::validate`], with warnings for faults that are ignored because they existed before.
    pub fn check(&self, new: &Value, old: Option<&Value>) -> RuleFindings {
        let Some(root) = self.root else { return RuleFindings::default() };
        let mut errors = self.table.faults(root, &Path::default(), new, old);
        if let Some(scale) = &self.scale {
            scale.check_spec(&mut errors, new);
            scale.check_status(&mut errors, new);
        }
        if self.embeds {
            errors.extend(embedded::faults(&self.table, root, new));
        }
        self.lists_and_rules(errors, root, new, old)
    }

    /// Like [`Self::validate`], for a write to the status endpoint.
    pub fn validate_status(&self, new: &Value, old: &Value) -> ErrorList {
        self.check_status(new, old).errors
    }

    /// Like [`Self::check`], for a write to the status endpoint.
    pub fn check_status(&self, new: &Value, old: &Value) -> RuleFindings {
        let Some(root) = self.root else { return RuleFindings::default() };
        let status = self.table.property(self.table.node(root), "status");
        let mut errors = match (status, new.get("status")) {
            (Some(id), Some(value)) => self.table.faults(id, &Path::new("status"), value, old.get("status")),
            _ => ErrorList::new(),
        };
        if let Some(scale) = &self.scale {
            scale.check_status(&mut errors, new);
        }
        self.lists_and_rules(errors, root, new, Some(old))
    }

    fn lists_and_rules(&self, mut errors: ErrorList, root: SchemaId, new: &Value, old: Option<&Value>) -> RuleFindings {
        let repeated = duplicates(&self.table, root, new);
        // Objects that already had duplicates may keep them.
        if !repeated.is_empty() && old.is_none_or(|old| duplicates(&self.table, root, old).is_empty()) {
            errors.extend(repeated);
        }
        let mut found = RuleFindings { errors, ..RuleFindings::default() };
        if !self.table.node(root).is(SchemaFlags::RULES) {
            return found;
        }
        // Rules require values with the right types and sizes.
        if found.errors.iter().any(|error| BLOCKING.contains(&error.kind)) {
            let why = "some validation rules were not checked because the object was invalid; correct the existing errors to \
                       complete validation";
            found.errors.push(Error::invalid(&Path::default(), Value::Null, why));
            return found;
        }
        let rules = evaluate(&self.table, &self.programs, root, new, old);
        found.errors.extend(rules.errors);
        found.warnings = rules.warnings;
        found
    }
}
