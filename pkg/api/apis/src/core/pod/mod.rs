//! Pods: their row, differences from pod templates, and life cycle.

mod affinity_keys;
mod app_armor;
mod cells;
mod container_status;
mod defaults;
mod resize;
mod status;
mod update;

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::managed::Pattern;
use apimachinery::{Object, meta::ObjectExt};
use pod_rules::PodResources;
use serde_json::json;

use crate::podspec::annotations::{self, MIRROR};
use crate::podspec::container::trimmed_image;
use crate::podspec::volume::tokens_need_account;
use crate::podspec::{PodSpecScope, validate_pod_spec};
use crate::resource::{KindFunctions, ResourceRow, SelectableField, Subresource, SubresourceUpdate, Verbs};
use crate::strategy::keep_status;
use crate::tree::JsonFields;

/// The fields that `resize` changes.
const RESIZED: &[Pattern] = &[
    &["spec", "containers", "*", "resources"],
    &["spec", "containers", "*", "resizePolicy"],
    &["spec", "initContainers", "*", "resources"],
    &["spec", "initContainers", "*", "resizePolicy"],
    &["spec", "resources"],
];

pub const ROW: ResourceRow = ResourceRow {
    answers_deleted: true,
    short_names: &["po"],
    categories: &["all"],
    columns: cells::COLUMNS,
    cells: cells::cells,
    cell_fields: crate::cell_fields::POD,
    selectable: SELECTABLE,
    // The first is what clients sent before v1.
    selector_aliases: &[("spec.host", "spec.nodeName"), ("spec.nodeName", "spec.nodeName")],
    subresources: &[
        Subresource::core("attach", "PodAttachOptions", super::CONNECT),
        Subresource::core("binding", "Binding", &["create"]),
        Subresource::part(
            "ephemeralcontainers",
            Verbs::STATUS.0,
            &[&["spec", "ephemeralContainers"]],
            SubresourceUpdate { prepare: update::prepare_ephemeral, validate: update::validate_ephemeral },
        ),
        Subresource {
            name: "eviction",
            kind: Some(("policy", "v1", "Eviction")),
            verbs: Verbs::CREATE,
            update: None,
            owned: None,
        },
        Subresource::core("exec", "PodExecOptions", super::CONNECT),
        Subresource { name: "log", kind: None, verbs: Verbs(&["get"]), update: None, owned: None },
        Subresource::core("portforward", "PodPortForwardOptions", super::CONNECT),
        Subresource::core("proxy", "PodProxyOptions", super::PROXY),
        Subresource::part(
            "resize",
            Verbs::STATUS.0,
            RESIZED,
            SubresourceUpdate { prepare: resize::prepare, validate: resize::validate },
        ),
        Subresource::STATUS.without(&[&["spec"], &["metadata", "deletionTimestamp"], &["metadata", "ownerReferences"]]),
    ],
    strategy: KindFunctions {
        default: defaults::default,
        prepare_for_create,
        prepare_for_update: keep_status,
        prepare_for_status_update: status::prepare,
        validate,
        validate_update: update::validate,
        validate_status_update: status::validate,
        grace_period_seconds: Some(grace_period_seconds),
        warnings: crate::podspec::warnings::pod_warnings,
        ..KindFunctions::SPEC_STATUS
    },
    ..ResourceRow::namespaced("", "v1", "pods", "pod", "Pod")
};

const SELECTABLE: &[SelectableField] = &[
    ("spec.nodeName", |o| o.str_at("spec/nodeName").to_owned()),
    ("spec.restartPolicy", |o| o.str_at("spec/restartPolicy").to_owned()),
    ("spec.schedulerName", |o| o.str_at("spec/schedulerName").to_owned()),
    ("spec.serviceAccountName", |o| o.str_at("spec/serviceAccountName").to_owned()),
    ("spec.hostNetwork", |o| o.field("spec").flag("hostNetwork").to_string()),
    ("status.phase", |o| o.str_at("status/phase").to_owned()),
    ("status.podIP", |o| match o.array_at("status/podIPs").first() {
        Some(first) => first.text("ip").to_owned(),
        None => o.str_at("status/podIP").to_owned(),
    }),
    ("status.nominatedNodeName", |o| o.str_at("status/nominatedNodeName").to_owned()),
];

/// A new pod is Pending, and its QoS class never changes.
fn prepare_for_create(pod: &mut Object) {
    affinity_keys::merge(pod);
    app_armor::fill_fields(pod);
    let mut status = json!({ "phase": "Pending", "qosClass": PodResources::from_json(pod).qos_class().as_str() });
    if !pod.field("spec").list("schedulingGates").is_empty() {
        status["conditions"] = json!([{
            "type": "PodScheduled",
            "status": "False",
            "lastTransitionTime": apimachinery::time::now_rfc3339(),
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }
    apimachinery::meta::object_mut(pod).insert("status".to_owned(), status);
}

fn validate(pod: &Object) -> ErrorList {
    let mut errors = validate_common(pod);
    let spec = pod.field("spec");
    let at = Path::new("spec");
    if !spec.list("ephemeralContainers").is_empty() {
        errors.push(Error::forbidden(&at.child("ephemeralContainers"), "cannot be set on create"));
    }
    if !spec.text("nodeName").is_empty() && !spec.list("schedulingGates").is_empty() {
        let why = "cannot be set until all schedulingGates have been cleared";
        errors.push(Error::forbidden(&at.child("nodeName"), why));
    }
    annotations::match_fields(&mut errors, &at, pod.field("metadata").field("annotations"), spec);
    errors
}

/// Rules for creation and for every change.
fn validate_common(pod: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec");
    let spec = pod.field("spec");
    let annotations = pod.field("metadata").field("annotations");
    if !annotations.is_null() {
        annotations::validate(&mut errors, &annotations_path(), annotations, spec);
    }
    let scope = PodSpecScope { is_pod: true, pod_name: pod.name(), is_mirror: annotations.has(MIRROR) };
    validate_pod_spec(&mut errors, &at, spec, scope);
    tokens_need_account(&mut errors, &at, spec);
    for list in ["containers", "initContainers"] {
        for (i, container) in spec.list(list).iter().enumerate() {
            trimmed_image(&mut errors, || at.child(list).index(i), container);
        }
    }
    errors
}

fn annotations_path() -> Path {
    Path::new("metadata").child("annotations")
}

/// A pod that is not assigned to a node, or has ended, is deleted immediately.
fn grace_period_seconds(pod: &Object, requested: Option<i64>) -> i64 {
    let spec = pod.field("spec");
    let ended = matches!(pod.field("status").text("phase"), "Succeeded" | "Failed");
    if spec.text("nodeName").is_empty() || ended {
        return 0;
    }
    match requested.or_else(|| spec.int("terminationGracePeriodSeconds")).unwrap_or(0) {
        // A negative period means as fast as possible, but the node still has to confirm.
        negative if negative < 0 => 1,
        seconds => seconds,
    }
}

#[cfg(test)]
mod tests;
