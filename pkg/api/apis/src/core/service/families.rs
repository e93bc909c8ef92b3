//! The address families of Services. Only the registry knows those of the cluster, so it calls [`settle`] between the
//! preparation of a Service and its validation.

use std::net::IpAddr;

use ::families::{Family, HasFamily as _};
use apimachinery::Object;
use apimachinery::field::{Error, ErrorList, Path};
use serde_json::{Map, Value};

use super::validate::{self, contradictions};
use crate::addresses::sloppy_ip;
use crate::tree::{FillFields, JsonFields, spec_mut};

/// Whether it has no address and no selector, so that somebody else creates the endpoints.
fn is_by_hand(spec: &impl JsonFields) -> bool {
    spec.text("clusterIP") == "None" && spec.field("selector").as_object().is_none_or(Map::is_empty)
}

/// Sets `ipFamilyPolicy` and `ipFamilies`. `old` is the Service before an update, and `served` has the families of the
/// cluster, the primary one first. Returns the errors of a Service that the cluster cannot serve; previously accepted
/// values may stay, so that it can still be changed.
pub fn settle(service: &mut Object, old: Option<&Object>, served: &[Family]) -> ErrorList {
    let old = old.map_or(&Value::Null, |old| old.field("spec"));
    let Some(spec) = spec_mut(service) else { return ErrorList::new() };
    // An unchanged Service keeps its families, even if those of the cluster have changed.
    let is_same = |field: &&str| old.has(field) && spec.field(field) == old.field(field);
    let is_settled =
        is_by_hand(spec) == is_by_hand(old) && ["ipFamilyPolicy", "ipFamilies", "clusterIPs"].iter().all(is_same);
    if spec.text("type") == "ExternalName" || is_settled {
        return ErrorList::new();
    }
    prepare(spec, old);
    let at = Path::new("spec");
    let mut faults = ErrorList::new();
    validate::cluster_ips(&mut faults, &at, service.field("spec"), old);
    if !faults.is_empty() {
        // Validation reports them, with all others.
        return ErrorList::new();
    }
    match choose(&at, service.field("spec"), old, served) {
        Ok(families) => {
            let names = families.into_iter().map(|family| family.name().into()).collect();
            spec_mut(service).map(|spec| spec.insert("ipFamilies".to_owned(), Value::Array(names)));
            ErrorList::new()
        }
        Err(errors) => errors,
    }
}

/// Sets a missing policy, and drops the secondary address and family if the new policy is `SingleStack`.
fn prepare(spec: &mut Map<String, Value>, old: &Value) {
    if spec.field("ipFamilies") == old.field("ipFamilies") && contradictions(old).next().is_some() {
        spec.remove("ipFamilies");
    }
    let default = if is_by_hand(spec) { "RequireDualStack" } else { "SingleStack" };
    spec.default_value("ipFamilyPolicy", || match old.field("ipFamilyPolicy") {
        Value::Null => default.into(),
        kept => kept.clone(),
    });
    if spec.text("ipFamilyPolicy") != "SingleStack" {
        return;
    }
    for field in ["clusterIPs", "ipFamilies"] {
        if spec.field(field) == old.field(field)
            && let Some(Value::Array(list)) = spec.get_mut(field)
        {
            list.truncate(1);
        }
    }
}

/// The families of a Service with a policy and consistent addresses.
fn choose(at: &Path, spec: &Value, old: &Value, served: &[Family]) -> Result<Vec<Family>, ErrorList> {
    let is_single = spec.text("ipFamilyPolicy") == "SingleStack";
    let mut errors = check_policy(at, spec, old);
    let mut families: Vec<Family> = spec.texts("ipFamilies").filter_map(Family::from_name).collect();
    let addresses = spec.texts("clusterIPs").map_while(sloppy_ip).enumerate();
    for (i, family) in addresses.map(|(i, ip): (usize, IpAddr)| (i, ip.family())).skip(families.len()) {
        if served.contains(&family) {
            families.push(family);
        } else {
            let why = format!("{family} is not configured on this cluster");
            errors.push(Error::invalid(
                &at.child("clusterIPs").index(i),
                crate::check::excerpt(spec.field("clusterIPs")),
                why,
            ));
        }
    }
    if errors.is_empty() && !is_by_hand(spec) {
        errors = check_served(at, spec, old, served);
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    if families.is_empty() {
        families.extend(served.first());
    }
    // Endpoints that somebody else creates can use both families in every cluster.
    if let [only] = families[..]
        && !is_single
        && (served.len() == 2 || is_by_hand(spec))
    {
        families.push(only.other());
    }
    Ok(families)
}

/// Compares the policy with the number of addresses and families.
fn check_policy(at: &Path, spec: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let policy = spec.text("ipFamilyPolicy");
    for (field, one, several) in
        [("clusterIPs", "cluster IP", "cluster IPs"), ("ipFamilies", "IP family", "IP families")]
    {
        let now = spec.list(field).len();
        let before = old.list(field).len();
        let why = match policy {
            "SingleStack" if now == 2 => {
                format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {several} are specified")
            }
            "SingleStack" => continue,
            _ if 0 < now && now < before => format!("must be 'SingleStack' to release the secondary {one}"),
            _ => continue,
        };
        errors.push(Error::invalid(&at.child("ipFamilyPolicy"), policy, why));
    }
    errors
}

/// Refuses families that the cluster does not serve.
fn check_served(at: &Path, spec: &Value, old: &Value, served: &[Family]) -> ErrorList {
    let mut errors = ErrorList::new();
    let is_kept = |field: &str| !is_by_hand(old) && spec.field(field) == old.field(field);
    let policy = spec.text("ipFamilyPolicy");
    if policy == "RequireDualStack" && served.len() < 2 && !is_kept("ipFamilyPolicy") {
        let why = "this cluster is not configured for dual-stack services";
        errors.push(Error::invalid(&at.child("ipFamilyPolicy"), policy, why));
    }
    let is_foreign = |name: &str| Family::from_name(name).is_none_or(|family| !served.contains(&family));
    for (i, family) in spec.texts("ipFamilies").enumerate().filter(|(_, name)| is_foreign(name)) {
        if !is_kept("ipFamilies") {
            errors.push(Error::invalid(&at.child("ipFamilies").index(i), family, "not configured on this cluster"));
        }
    }
    errors
}
