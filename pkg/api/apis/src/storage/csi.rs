//! CSIDrivers, CSINodes and CSIStorageCapacities.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::is_qualified_name;
use apimachinery::validation::repeats;
use apimachinery::{Object, meta::ObjectExt};
use serde_json::{Value, json};

use super::GROUP;
use crate::cells::age;
use crate::check;
use crate::podspec::volume_sources::driver_name;
use crate::quantity::canonical_quantity;
use crate::resource::{KindFunctions, ResourceRow, TableColumn};
use crate::tree::{FillFields, JsonFields, spec_mut};

const fn boolean(name: &'static str, description: &'static str) -> TableColumn {
    TableColumn { type_: "boolean", ..TableColumn::text(name, description) }
}

pub const DRIVER: ResourceRow = ResourceRow {
    answers_deleted: true,
    columns: &[
        TableColumn::NAME,
        boolean("AttachRequired", "Whether volumes are attached before they are mounted."),
        boolean("PodInfoOnMount", "Whether the driver is told about the pod."),
        boolean("StorageCapacity", "Whether the scheduler minds its capacity."),
        TableColumn::text("TokenRequests", "Audiences of the tokens that the driver receives."),
        boolean("RequiresRepublish", "Whether volumes are published again and again."),
        TableColumn::text("Modes", "Supported life cycles of volumes."),
        TableColumn::AGE,
    ],
    cells: |o, now| {
        let spec = o.field("spec");
        let tokens: Vec<&str> = spec.list("tokenRequests").iter().map(|t| t.text("audience")).collect();
        let tokens = if tokens.is_empty() { "<unset>".to_owned() } else { tokens.join(",") };
        let modes: Vec<&str> = spec.texts("volumeLifecycleModes").collect();
        let modes = if modes.is_empty() { "<none>".to_owned() } else { modes.join(",") };
        vec![
            o.name().into(),
            spec.flag("attachRequired").into(),
            spec.flag("podInfoOnMount").into(),
            spec.flag("storageCapacity").into(),
            tokens.into(),
            spec.flag("requiresRepublish").into(),
            modes.into(),
            age(o, now),
        ]
    },
    strategy: KindFunctions {
        default: default_driver,
        validate: validate_driver,
        validate_update: |new, old| {
            let mut errors = validate_driver(new);
            let at = Path::new("spec");
            let spec = new.field("spec");
            let before = old.field("spec");
            if spec.field("attachRequired") != before.field("attachRequired") {
                // The path is upstream's.
                let value = spec.field("attachRequired").clone();
                errors.push(Error::invalid(&at.child("attachedRequired"), value, "field is immutable"));
            }
            check::immutable(&mut errors, &at, spec, before, "volumeLifecycleModes");
            errors
        },
        allow_unconditional_update: false,
        generation_changed: Some(crate::strategy::spec_changed),
        ..KindFunctions::PLAIN
    },
    ..ResourceRow::cluster(GROUP, "v1", "csidrivers", "csidriver", "CSIDriver")
};

fn default_driver(driver: &mut Object) {
    let Some(spec) = spec_mut(driver) else { return };
    spec.default_value("attachRequired", || true.into());
    for field in ["podInfoOnMount", "storageCapacity", "requiresRepublish", "seLinuxMount"] {
        spec.default_value(field, || false.into());
    }
    spec.default_value("fsGroupPolicy", || "ReadWriteOnceWithFSType".into());
    if spec.list("volumeLifecycleModes").is_empty() {
        spec.insert("volumeLifecycleModes".to_owned(), json!(["Persistent"]));
    }
}

fn validate_driver(driver: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec");
    let spec = driver.field("spec");
    let policies = &["File", "None", "ReadWriteOnceWithFSType"];
    check::optional_choice(&mut errors, &at, spec, "fsGroupPolicy", policies);
    token_requests(&mut errors, &at.child("tokenRequests"), spec.list("tokenRequests"));
    for mode in spec.texts("volumeLifecycleModes").filter(|m| !matches!(*m, "Persistent" | "Ephemeral")) {
        let known = &["Persistent", "Ephemeral"];
        errors.push(Error::not_supported(&at.child("volumeLifecycleModes"), mode, known));
    }
    if let Some(seconds) = spec.int("nodeAllocatableUpdatePeriodSeconds").filter(|s| *s < 10) {
        let why = "must be greater than or equal to 10 seconds";
        errors.push(Error::invalid(&at.child("nodeAllocatableUpdatePeriodSeconds"), seconds, why));
    }
    if spec.has("serviceAccountTokenInSecrets") && spec.list("tokenRequests").is_empty() {
        let why = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        let value = spec.field("serviceAccountTokenInSecrets").clone();
        errors.push(Error::invalid(&at.child("serviceAccountTokenInSecrets"), value, why));
    }
    errors
}

/// Checks for one request per audience.
fn token_requests(errors: &mut ErrorList, at: &Path, requests: &[Value]) {
    let is_repeated = repeats(requests.iter().map(|item| item.text("audience")));
    for (i, request) in requests.iter().enumerate() {
        let at = at.index(i);
        let audience = request.text("audience");
        if is_repeated[i] {
            errors.push(Error::duplicate(&at.child("audience"), audience));
            continue;
        }
        let why = match request.int("expirationSeconds") {
            Some(seconds) if seconds < 600 => "may not specify a duration less than 10 minutes",
            Some(seconds) if seconds > 1 << 32 => "may not specify a duration larger than 2^32 seconds",
            _ => continue,
        };
        errors.push(Error::invalid(&at.child("expirationSeconds"), request.field("expirationSeconds").clone(), why));
    }
}

pub const NODE: ResourceRow = ResourceRow {
    answers_deleted: true,
    columns: &[TableColumn::NAME, TableColumn::integer("Drivers", "Number of drivers on the node."), TableColumn::AGE],
    cells: |o, now| vec![o.name().into(), o.field("spec").list("drivers").len().into(), age(o, now)],
    strategy: KindFunctions {
        // Driver health is behind a gate that is off, so nobody writes the status.
        prepare_for_create: crate::strategy::drop_status,
        prepare_for_update: crate::strategy::keep_status,
        validate: validate_node,
        validate_update: |new, old| {
            let mut errors = validate_node(new);
            unchanged_drivers(&mut errors, new.field("spec").list("drivers"), old.field("spec").list("drivers"));
            errors
        },
        allow_unconditional_update: false,
        ..KindFunctions::PLAIN
    },
    ..ResourceRow::cluster(GROUP, "v1", "csinodes", "csinode", "CSINode")
};

/// For existing drivers, only the number of volumes can change.
fn unchanged_drivers(errors: &mut ErrorList, now: &[Value], before: &[Value]) {
    for old in before {
        for new in now.iter().filter(|new| new.text("name") == old.text("name")) {
            if ["nodeID", "topologyKeys"].iter().any(|f| new.field(f) != old.field(f)) {
                let mut shown = new.clone();
                apimachinery::meta::object_mut(&mut shown).remove("allocatable");
                errors.push(Error::invalid(&Path::new("spec").child("drivers"), shown, "field is immutable"));
            }
        }
    }
}

fn validate_node(node: &Object) -> ErrorList {
    const ID_MAX: usize = 256;
    let mut errors = ErrorList::new();
    let drivers = node.field("spec").list("drivers");
    let is_repeated = repeats(drivers.iter().map(|item| item.text("name")));
    for (i, driver) in drivers.iter().enumerate() {
        let at = Path::new("spec").child("drivers").index(i);
        driver_name(&mut errors, &at.child("name"), driver.text("name"));
        check::required(&mut errors, &at, driver, "nodeID");
        if driver.text("nodeID").len() > ID_MAX {
            let why = format!("must be {ID_MAX} characters or less");
            errors.push(Error::invalid(&at.child("nodeID"), driver.text("nodeID"), why));
        }
        check::nonnegative(&mut errors, &at.child("allocatable"), driver.field("allocatable"), "count");
        if is_repeated[i] {
            errors.push(Error::duplicate(&at.child("name"), driver.text("name")));
        }
        let keys: Vec<&str> = driver.texts("topologyKeys").collect();
        for (key, is_repeated) in keys.iter().zip(repeats(&keys)) {
            if key.is_empty() {
                errors.push(Error::required(&at, ""));
            }
            if is_repeated {
                errors.push(Error::duplicate(&at, *key));
            }
            errors.extend(is_qualified_name(key).into_iter().map(|e| Error::invalid(&at, *key, e)));
        }
    }
    errors
}

pub const CAPACITY: ResourceRow = ResourceRow {
    columns: &[
        TableColumn::NAME,
        TableColumn::text("StorageClassName", "Storage class of the capacity."),
        TableColumn::text("Capacity", "Available capacity."),
    ],
    cells: |o, _| {
        let capacity = o.field("capacity").as_str().unwrap_or("");
        vec![o.name().into(), o.text("storageClassName").into(), Value::from(capacity)]
    },
    strategy: KindFunctions {
        default: |o| {
            let root = apimachinery::meta::object_mut(o);
            canonical_quantity(root, "capacity");
            canonical_quantity(root, "maximumVolumeSize");
        },
        validate: validate_capacity,
        validate_update: |new, old| {
            let mut errors = validate_capacity(new);
            for field in ["nodeTopology", "storageClassName"] {
                check::immutable(&mut errors, &Path::default(), new, old, field);
            }
            errors
        },
        allow_unconditional_update: false,
        ..KindFunctions::PLAIN
    },
    ..ResourceRow::namespaced(GROUP, "v1", "csistoragecapacities", "csistoragecapacity", "CSIStorageCapacity")
};

fn validate_capacity(capacity: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    check::label_selector(&mut errors, &Path::new("nodeTopology"), capacity.field("nodeTopology"));
    check::subdomain(&mut errors, &Path::default(), "storageClassName", capacity.text("storageClassName"));
    check::nonnegative_quantity(&mut errors, &Path::new("capacity"), capacity.field("capacity"));
    errors
}
