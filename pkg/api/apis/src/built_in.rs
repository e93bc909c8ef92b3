//! Converts rows to the resources that the generic code uses.

use std::sync::Arc;

use apimachinery::compact::FieldProjection;
use apimachinery::decode::TypeError;
use apimachinery::patch::MergeSchema;
use apimachinery::{ApiResult, Object, UserInfo, field::ErrorList};
use model::{Resource, ScalePaths, ServedVersion, Strategy, Subresource};
use schema::{BuiltinSchema, Type};
use serde_json::Value;

use crate::resource::{KindFunctions, ResourceRow, TableColumn};

/// Every built-in resource.
pub fn resources() -> Vec<Arc<Resource>> {
    crate::all().iter().map(|row| Arc::new(resource(row))).collect()
}

/// The same, with those of optional versions such as `scheduling.k8s.io/v1beta1`.
pub fn resources_with(versions: &[String]) -> Vec<Arc<Resource>> {
    let mut rows: Vec<&ResourceRow> = crate::all().iter().collect();
    for (_, wanted) in crate::optional().filter(|(version, _)| versions.contains(version)) {
        match rows.iter_mut().find(|row| (row.group, row.plural) == (wanted.group, wanted.plural)) {
            Some(row) => *row = wanted,
            None => rows.push(wanted),
        }
    }
    rows.into_iter().map(|row| Arc::new(resource(row))).collect()
}

fn resource(row: &'static ResourceRow) -> Resource {
    let selectable = row.selectable.iter().map(|(label, read)| (*label, Box::new(read) as model::ReadField));
    Resource {
        group: row.group,
        plural: row.plural,
        singular: row.singular,
        kind: row.kind,
        list_kind: model::name(&format!("{}List", row.kind)),
        short_names: row.short_names.to_vec(),
        categories: row.categories.to_vec(),
        namespaced: row.namespaced,
        versions: row.versions.iter().map(|name| version(row, name)).collect(),
        storage_version: row.storage_version,
        storage_group: row.storage_group,
        verbs: row.verbs,
        is_terminating: false,
        selectable: selectable.collect(),
        selector_aliases: row.selector_aliases,
        virtual_resource: row.virtual_resource,
        answers_deleted: row.answers_deleted,
        owned: row.strategy.reset_fields,
        form: None,
        strategy: Box::new(BuiltIn(row)),
    }
}

fn version(row: &ResourceRow, name: &'static str) -> ServedVersion {
    let with_owned = |sub: &Subresource| {
        let owned = (sub.name == "status").then_some(row.strategy.status_reset_fields);
        Subresource { owned: sub.owned.or(owned), ..*sub }
    };
    ServedVersion {
        name,
        root: schema::type_of(&row.gvk(name)),
        subresources: row.subresources.iter().map(with_owned).collect(),
        scale: ScalePaths::default(),
        columns: row.columns.iter().map(column).collect(),
        deprecation: None,
    }
}

fn column(column: &TableColumn) -> model::TableColumn {
    let TableColumn { name, type_, format, description, priority } = *column;
    model::TableColumn {
        name: name.into(),
        type_: type_.into(),
        format: format.into(),
        description: description.into(),
        priority,
    }
}

/// The behaviour of a row, implemented by its functions.
struct BuiltIn(&'static ResourceRow);

impl BuiltIn {
    fn functions(&self) -> &'static KindFunctions {
        &self.0.strategy
    }
}

impl Strategy for BuiltIn {
    fn types(&self) -> &(dyn MergeSchema + Sync) {
        &BuiltinSchema
    }

    fn conform(&self, version: &ServedVersion, object: &mut Object) -> Result<Vec<String>, TypeError> {
        let type_ = version.root.map(Type::numbered);
        type_.map_or_else(|| Ok(Vec::new()), |type_| schema::conform_to(type_, object))
    }

    fn default(&self, object: &mut Object) {
        (self.functions().default)(object);
    }

    fn prepare_for_create(&self, object: &mut Object) {
        (self.functions().prepare_for_create)(object);
    }

    fn prepare_for_update(&self, new: &mut Object, old: &Object) {
        (self.functions().prepare_for_update)(new, old);
    }

    fn prepare_for_status_update(&self, new: &mut Object, old: &Object) {
        (self.functions().prepare_for_status_update)(new, old);
    }

    fn prepare_for_deletion(&self, object: &mut Object) {
        (self.functions().prepare_for_deletion)(object);
    }

    fn validate(&self, object: &Object) -> ErrorList {
        (self.functions().validate)(object)
    }

    fn validate_update(&self, new: &Object, old: &Object) -> ErrorList {
        (self.functions().validate_update)(new, old)
    }

    fn validate_status_update(&self, new: &Object, old: &Object) -> ErrorList {
        (self.functions().validate_status_update)(new, old)
    }

    fn asks_namespace(&self) -> bool {
        self.functions().validate_in_namespace.is_some()
    }

    fn validate_in_namespace(&self, new: &Object, old: Option<&Object>, namespace: &Object) -> ErrorList {
        self.functions().validate_in_namespace.map_or_else(ErrorList::new, |check| check(new, old, namespace))
    }

    fn validate_name(&self, name: &str, generate: bool) -> Vec<String> {
        (self.functions().validate_name)(name, generate)
    }

    fn warnings(&self, new: &Object, old: Option<&Object>) -> Vec<String> {
        let mut warnings = (self.functions().warnings)(new, old);
        if let Some(type_) = Type::lookup(self.0.group, self.0.storage_version, self.0.kind) {
            crate::support::warn(type_, new, &mut warnings);
        }
        warnings
    }

    fn has_generation(&self) -> bool {
        self.functions().generation_changed.is_some()
    }

    fn generation_changed(&self, new: &Object, old: &Object) -> bool {
        self.functions().generation_changed.is_some_and(|changed| changed(new, old))
    }

    fn grace_period_seconds(&self, object: &Object, requested: Option<i64>) -> Option<i64> {
        self.functions().grace_period_seconds.map(|grace| grace(object, requested))
    }

    fn fill_from_user(&self, object: &mut Object, user: &UserInfo) {
        if let Some(fill) = self.functions().fill_from_user {
            fill(object, user);
        }
    }

    fn allows_create_on_update(&self) -> bool {
        self.functions().allow_create_on_update
    }

    fn allows_unconditional_update(&self) -> bool {
        self.functions().allow_unconditional_update
    }

    fn orphans_by_default(&self) -> bool {
        self.functions().orphan_by_default
    }

    fn convert(&self, object: &mut Object, api_version: &str) -> ApiResult<()> {
        (self.functions().convert)(object, api_version);
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        if let Some(type_) = Type::lookup(group, version, self.0.kind) {
            schema::complete_converted(type_, object);
        }
        Ok(())
    }

    fn cells(&self, _: &ServedVersion, object: &Object, now: i64) -> Vec<Value> {
        (self.0.cells)(object, now)
    }

    fn cell_fields(&self) -> FieldProjection {
        self.0.cell_fields
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::managed::OwnershipFilter;
    use apimachinery::meta::ObjectExt as _;
    use serde_json::json;

    use super::*;
    use crate::reset_fields::{SPEC, SPEC_AND_LABELS, SPEC_AND_METADATA, STATUS};

    /// The fields that a kind's own functions reset, found out with an object that sets all of them.
    fn reset_by(prepare: fn(&mut Object, &Object)) -> OwnershipFilter {
        let old = json!({ "metadata": {}, "spec": {}, "status": {} });
        let mut new = json!({
            "metadata": { "labels": { "a": "1" }, "annotations": { "a": "1" } }, "spec": {}, "status": { "a": "1" },
        });
        prepare(&mut new, &old);
        let sets_status = new["status"]["a"] == "1";
        match (sets_status, new.labels().is_some(), new.annotations().is_some()) {
            (false, ..) => STATUS,
            (true, false, false) => SPEC_AND_METADATA,
            (true, false, true) => SPEC_AND_LABELS,
            _ => SPEC,
        }
    }

    #[test]
    fn all_kinds_declare_the_fields_that_their_functions_reset() {
        let mut wrong = Vec::new();
        for row in crate::all() {
            let functions = &row.strategy;
            let mut compare = |endpoint: &str, declared: OwnershipFilter, actual: OwnershipFilter| {
                if declared != actual {
                    wrong.push(format!("{}/{}{endpoint}: {declared:?}, resets {actual:?}", row.group, row.plural));
                }
            };
            let Some(status) = row.subresource("status") else {
                compare("", functions.reset_fields, OwnershipFilter::NONE);
                continue;
            };
            compare("", functions.reset_fields, reset_by(functions.prepare_for_update));
            if status.owned.is_none() {
                let actual = reset_by(functions.prepare_for_status_update);
                compare("/status", functions.status_reset_fields, actual);
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn endpoints_reset_what_upstream_resets() {
        let all = model::ResourceCatalogue::new(resources());
        let of_pods = OwnershipFilter::Without(&[
            &["spec"],
            &["metadata", "deletionTimestamp"],
            &["metadata", "ownerReferences"],
        ]);
        for (group, plural, subresource, expected) in [
            ("", "configmaps", "", OwnershipFilter::NONE),
            ("", "services", "", STATUS),
            ("", "services", "status", SPEC),
            ("", "namespaces", "finalize", OwnershipFilter::Only(&[&["spec", "finalizers"]])),
            ("apps", "deployments", "status", SPEC_AND_LABELS),
            ("apps", "statefulsets", "status", SPEC),
            ("storage.k8s.io", "volumeattachments", "status", SPEC_AND_METADATA),
            ("flowcontrol.apiserver.k8s.io", "flowschemas", "status", SPEC_AND_METADATA),
            ("apiregistration.k8s.io", "apiservices", "status", SPEC_AND_METADATA),
            ("", "pods", "status", of_pods),
        ] {
            let found = all.newest(group, plural).unwrap_or_else(|| panic!("{plural} are served"));
            assert_eq!(found.resource.owned_through(found.version, subresource), expected, "{plural}/{subresource}");
        }
    }
}
