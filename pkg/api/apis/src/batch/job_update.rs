//! Checks which parts of a job's spec may change.

use apimachinery::Object;
use apimachinery::field::{Error, ErrorList, Path};
use serde_json::{Map, Value};

use super::{job_spec, job_status};
use crate::check;
use crate::tree::{FillFields, JsonFields};

pub fn validate(new: &Object, old: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec");
    let spec = new.field("spec");
    let before = old.field("spec");
    job_spec::validate(&mut errors, &at, spec);
    completions(&mut errors, &at, spec, before);
    check::immutable(&mut errors, &at, spec, before, "selector");
    template(&mut errors, &at, spec, old);
    for field in ["completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"] {
        check::immutable(&mut errors, &at, spec, before, field);
    }
    errors
}

/// An indexed job can be scaled as long as it runs all its indexes concurrently.
fn completions(errors: &mut ErrorList, at: &Path, spec: &Value, before: &Value) {
    if spec.text("completionMode") != "Indexed" {
        check::immutable(errors, at, spec, before, "completions");
        return;
    }
    let now = spec.field("completions");
    // A missing number has already been reported.
    if now != before.field("completions") && !now.is_null() && now != spec.field("parallelism") {
        let why = "can only be modified in tandem with spec.parallelism";
        errors.push(Error::invalid(&at.child("completions"), now.clone(), why));
    }
}

/// Whether a job is suspended and has no pods.
fn is_at_rest(job: &Object) -> bool {
    let status = job.field("status");
    let noted = !status.has("startTime") || job_status::holds(status, "Suspended");
    job.field("spec").flag("suspend") && noted && status.int("active").unwrap_or(0) == 0
}

/// While a job is suspended, the placement and resources of its pods may change.
fn template(errors: &mut ErrorList, at: &Path, spec: &Value, old: &Object) {
    let after = spec.field("template");
    let before = old.field("spec").field("template");
    if after == before {
        return;
    }
    let at = at.child("template");
    if !is_at_rest(old) {
        errors.push(Error::invalid(&at, after.clone(), "field is immutable"));
        return;
    }
    let after = after.field("spec");
    let mut allowed = before.field("spec").clone();
    if let Some(pod) = allowed.as_object_mut() {
        copy(pod, after, &["nodeSelector", "tolerations", "schedulingGates"]);
        node_affinity(pod, after.field("affinity"));
        resources(pod, after);
    }
    if after != &allowed {
        errors.push(Error::invalid(&at.child("spec"), after.clone(), "field is immutable"));
    }
}

fn copy(to: &mut Map<String, Value>, from: &Value, fields: &[&str]) {
    for field in fields {
        match from.get(field) {
            Some(value) => to.insert((*field).to_owned(), value.clone()),
            None => to.remove(*field),
        };
    }
}

/// Only the node affinity may change.
fn node_affinity(pod: &mut Map<String, Value>, after: &Value) {
    copy(pod.sub_or_new("affinity"), after, &["nodeAffinity"]);
    if after.is_null() && pod.sub("affinity").is_some_and(|affinity| affinity.is_empty()) {
        pod.remove("affinity");
    }
}

fn resources(pod: &mut Map<String, Value>, after: &Value) {
    for list in ["containers", "initContainers"] {
        let mut after = after.list(list).iter();
        pod.each(list, |container| copy(container, after.next().unwrap_or(&Value::Null), &["resources"]));
    }
}
