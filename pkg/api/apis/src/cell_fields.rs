//! The fields that the cells of tables read. Pod specs and field owners are most of an object, and columns show little
//! of them.

use apimachinery::compact::FieldProjection::{self, All, Only, With};

const METADATA: (&str, FieldProjection) = ("metadata", With(&[("managedFields", Only(&[]))]));
const BRIEF_METADATA: (&str, FieldProjection) =
    ("metadata", Only(&[("name", All), ("creationTimestamp", All), ("deletionTimestamp", All)]));

const CONTAINERS: FieldProjection = Only(&[("name", All), ("image", All)]);
const TEMPLATE: FieldProjection = Only(&[("spec", Only(&[("containers", CONTAINERS), ("nodeSelector", All)]))]);
const TEMPLATE_SPEC: FieldProjection = With(&[("template", TEMPLATE)]);

/// Everything but the field owners.
pub const ANY: FieldProjection = With(&[METADATA]);

/// For kinds with `spec.template`.
pub const WORKLOAD: FieldProjection = Only(&[BRIEF_METADATA, ("spec", TEMPLATE_SPEC), ("status", All)]);

pub const CRON_JOB: FieldProjection =
    Only(&[BRIEF_METADATA, ("spec", With(&[("jobTemplate", Only(&[("spec", TEMPLATE_SPEC)]))])), ("status", All)]);

const POD_SPEC: FieldProjection = Only(&[
    ("containers", Only(&[])),
    ("initContainers", Only(&[("name", All), ("restartPolicy", All)])),
    ("nodeName", All),
    ("readinessGates", All),
]);
const CONTAINER_STATUS: FieldProjection =
    Only(&[("name", All), ("ready", All), ("started", All), ("restartCount", All), ("state", All), ("lastState", All)]);
const POD_STATUS: FieldProjection = With(&[
    ("conditions", Only(&[("type", All), ("status", All), ("reason", All)])),
    ("containerStatuses", CONTAINER_STATUS),
    ("initContainerStatuses", CONTAINER_STATUS),
]);

pub const POD: FieldProjection = Only(&[BRIEF_METADATA, ("spec", POD_SPEC), ("status", POD_STATUS)]);
