//! Admin access to devices that others may be using. Only claims in specially labelled namespaces can have it.

use apimachinery::Object;
use apimachinery::field::{Error, ErrorList, Path};
use serde_json::Value;

use crate::tree::JsonFields;

/// Label of a namespace whose claims can request admin access.
const LABEL: &str = "resource.kubernetes.io/admin-access";

/// Checks the requests of a claim or template at creation; they cannot change afterwards.
pub fn check_requests(spec: &Value, namespace: &Object) -> ErrorList {
    let requests = spec.field("devices").list("requests");
    // Alternatives of a request cannot have admin access.
    let asked = requests.iter().position(|request| request.field("exactly").flag("adminAccess"));
    // Upstream reports this path for templates, too.
    let at = |i| Path::new("spec").child("devices").child("requests").index(i);
    refuse(asked.map(at), namespace)
}

/// Checks the devices allocated to a claim. An existing allocation does not change, so it is not checked again.
pub fn check_results(new: &Object, old: &Object, namespace: &Object) -> ErrorList {
    let granted = |claim: &Object| {
        let allocation = claim.field("status").field("allocation");
        allocation.field("devices").list("results").iter().position(|result| result.flag("adminAccess"))
    };
    let at = |i| Path::new("status").child("allocation").child("devices").child("results").index(i);
    refuse(granted(new).filter(|_| granted(old).is_none()).map(at), namespace)
}

fn refuse(at: Option<Path>, namespace: &Object) -> ErrorList {
    let error = at.filter(|_| namespace.field("metadata").field("labels").text(LABEL) != "true").map(|at| {
        let why = format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
        Error::forbidden(&at.child("adminAccess"), why)
    });
    error.into_iter().collect()
}
