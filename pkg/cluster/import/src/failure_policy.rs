//! Tells a `failurePolicy: reinstall` that a user wrote from the one that k3s fills in. Only the user's choice may uninstall a
//! failed release.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::selection::annotation;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Whether a HelmChart or HelmChartConfig has the policy `reinstall` without proof that a user wrote it.
pub fn is_dropped(object: &Value) -> bool {
    object.api_version() == "helm.cattle.io/v1" && reinstalls(object) && !is_written(object)
}

fn reinstalls(object: &Value) -> bool {
    object["spec"]["failurePolicy"] == "reinstall"
}

/// Only an apply is proof, because the manager of a create or an update also gets the fields that have defaults.
fn is_written(object: &Value) -> bool {
    let mut applies = object.array_at("metadata/managedFields").iter().filter(|entry| entry["operation"] == "Apply");
    applies.any(|entry| entry["fieldsV1"]["f:spec"]["f:failurePolicy"].is_object())
        || serde_json::from_str(annotation(object, LAST_APPLIED)).is_ok_and(|applied: Value| reinstalls(&applied))
}
