//! The claims of a StatefulSet's pods and their owners, according to `persistentVolumeClaimRetentionPolicy`.

use client::Api;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::PostParams;
use volume_binding::Claim;

use super::plan;
use crate::pod::SlimPod;
use crate::skeleton::{Error, ignore_not_found, is_not_found, live};
use crate::template;

/// The ordinal of a claim's pod, and the pod if it exists.
#[derive(Clone, Copy)]
pub(super) struct ClaimOrdinal<'a> {
    pub ordinal: i32,
    pub pod: Option<&'a SlimPod>,
}

/// New owners for a claim.
#[derive(Debug, PartialEq)]
pub(super) struct ClaimOwnerRepair {
    pub owners: Vec<OwnerReference>,
    /// Somebody else controls the claim, so the policy does not apply to it.
    pub contested: bool,
}

fn policy(set: &StatefulSet) -> (bool, bool) {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    let deletes = |when: Option<&String>| when.is_some_and(|when| when == "Delete");
    (deletes(policy.and_then(|p| p.when_deleted.as_ref())), deletes(policy.and_then(|p| p.when_scaled.as_ref())))
}

/// The claims of the pod with this ordinal.
pub(super) fn claims(set: &StatefulSet, ordinal: i32) -> Vec<PersistentVolumeClaim> {
    let (goes_along, _) = policy(set);
    let claim = |template: &PersistentVolumeClaim| {
        let mut labels = template.metadata.labels.clone().unwrap_or_default();
        labels.extend(set.spec.selector.match_labels.clone().unwrap_or_default());
        PersistentVolumeClaim {
            metadata: ObjectMeta {
                name: Some(name(template, set, ordinal)),
                namespace: set.metadata.namespace.clone(),
                labels: Some(labels),
                annotations: template.metadata.annotations.clone(),
                finalizers: template.metadata.finalizers.clone(),
                owner_references: goes_along.then(|| vec![template::controller_ref(set)]),
                ..ObjectMeta::default()
            },
            spec: template.spec.clone(),
            status: None,
        }
    };
    set.spec.volume_claim_templates.iter().flatten().map(claim).collect()
}

fn name(template: &PersistentVolumeClaim, set: &StatefulSet, ordinal: i32) -> String {
    let text = |metadata: &ObjectMeta| metadata.name.clone().unwrap_or_default();
    format!("{}-{}-{ordinal}", text(&template.metadata), text(&set.metadata))
}

/// The names of the claims of the pod with this ordinal.
pub(super) fn names(set: &StatefulSet, ordinal: i32) -> impl Iterator<Item = String> {
    set.spec.volume_claim_templates.iter().flatten().map(move |template| name(template, set, ordinal))
}

/// The ordinal of the pod that a claim of this name belongs to, if it is one of the set's.
pub(super) fn ordinal(set: &StatefulSet, claim: &str) -> Option<i32> {
    let ordinal = claim.rsplit_once('-')?.1.parse().ok()?;
    names(set, ordinal).any(|name| name == claim).then_some(ordinal)
}

fn pod_ref(pod: &SlimPod) -> OwnerReference {
    OwnerReference {
        api_version: "v1".into(),
        kind: "Pod".into(),
        name: pod.name.to_string(),
        uid: pod.uid.to_string(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Recognizes references to the set or to the pod of the claim's ordinal, including earlier objects of those names.
struct ClaimOwnerMatcher<'a> {
    set: &'a StatefulSet,
    pod_name: String,
    pod_uid: &'a str,
}

impl<'a> ClaimOwnerMatcher<'a> {
    fn new(set: &'a StatefulSet, seat: ClaimOrdinal<'a>) -> Self {
        let pod_name = format!("{}-{}", set.metadata.name.as_deref().unwrap_or(""), seat.ordinal);
        Self { set, pod_name, pod_uid: seat.pod.map_or("", |pod| &pod.uid) }
    }

    fn is_set(&self, owner: &OwnerReference) -> bool {
        (owner.api_version.as_str(), owner.kind.as_str()) == ("apps/v1", "StatefulSet")
            && Some(&owner.name) == self.set.metadata.name.as_ref()
    }

    fn is_pod(&self, owner: &OwnerReference) -> bool {
        (owner.api_version.as_str(), owner.kind.as_str()) == ("v1", "Pod") && owner.name == self.pod_name
    }

    /// Whether the owner is an earlier object, now gone; then the garbage collector decides about the claim.
    fn is_stale(&self, owner: &OwnerReference) -> bool {
        self.is_set(owner) && Some(&owner.uid) != self.set.metadata.uid.as_ref()
            || self.is_pod(owner) && owner.uid != self.pod_uid
    }
}

/// Whether the claim will be deleted with an earlier pod of the ordinal, so that a new pod has to wait.
pub(super) fn is_leaving(claim: &Claim, set: &StatefulSet, ordinal: i32) -> bool {
    let own = ClaimOwnerMatcher::new(set, ClaimOrdinal { ordinal, pod: None });
    claim.is_deleting || policy(set).1 && claim.owners.iter().any(|owner| own.is_pod(owner))
}

/// The owners that a claim needs according to the policy; `None` if they are right, or not ours to change.
pub(super) fn repair(claim: &Claim, set: &StatefulSet, seat: ClaimOrdinal<'_>) -> Option<ClaimOwnerRepair> {
    let own = ClaimOwnerMatcher::new(set, seat);
    let owners = &claim.owners;
    if owners.iter().any(|owner| own.is_stale(owner)) {
        return None;
    }
    let (ours, others): (Vec<_>, Vec<_>) =
        owners.iter().cloned().partition(|owner| own.is_set(owner) || own.is_pod(owner));
    let (when_deleted, when_scaled) = policy(set);
    let contested = (when_deleted || when_scaled) && others.iter().any(|owner| owner.controller == Some(true));
    let end = plan::end(set);
    let scaled_down = !(plan::start(set)..end).contains(&seat.ordinal);
    let wanted = match seat.pod {
        _ if contested => None,
        Some(pod) if when_scaled && scaled_down => Some(pod_ref(pod)),
        // Claims of pods removed under a previous policy stay unchanged, unless they are to be retained now.
        None if scaled_down => (when_deleted && !ours.is_empty()).then(|| template::controller_ref(set)),
        _ => when_deleted.then(|| template::controller_ref(set)),
    };
    let same = |owner: &OwnerReference| owner.controller == Some(true) && wanted.iter().any(|w| w.uid == owner.uid);
    if ours.len() == wanted.iter().len() && ours.iter().all(same) {
        return None;
    }
    Some(ClaimOwnerRepair { owners: others.into_iter().chain(wanted).collect(), contested })
}

/// Sets a claim's owners, unless it has changed since it was examined.
pub(super) async fn set_owners(
    api: &Api<PersistentVolumeClaim>,
    claim: &Claim,
    owners: Vec<OwnerReference>,
) -> Result<(), Error> {
    let mut live = match live(api, &claim.name, &claim.resource_version).await {
        Err(Error::Client(error)) if is_not_found(&error) => return Ok(()),
        live => live?,
    };
    live.metadata.owner_references = (!owners.is_empty()).then_some(owners);
    Ok(ignore_not_found(api.replace(&claim.name, &PostParams::default(), &live).unread().await)?)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn set(when_deleted: &str, when_scaled: &str) -> StatefulSet {
        serde_json::from_value(json!({
            "metadata": { "name": "db", "namespace": "ns", "uid": "u" },
            "spec": { "replicas": 2, "serviceName": "s", "selector": { "matchLabels": { "app": "db" } }, "template": {},
                "persistentVolumeClaimRetentionPolicy": { "whenDeleted": when_deleted, "whenScaled": when_scaled },
                "volumeClaimTemplates": [{ "metadata": { "name": "data-x" }, "spec": {} }] }
        }))
        .unwrap()
    }

    fn owner(kind: &str, name: &str, uid: &str) -> Value {
        let version = if kind == "Pod" { "v1" } else { "apps/v1" };
        json!({ "apiVersion": version, "kind": kind, "name": name, "uid": uid, "controller": true, "blockOwnerDeletion": true })
    }

    fn claim(owners: &[Value]) -> Claim {
        serde_json::from_value(json!({ "metadata": { "name": "data-x-db-0", "ownerReferences": owners } })).unwrap()
    }

    /// The UIDs of a claim's owners after the repair, if one is needed.
    fn repaired(set: &StatefulSet, ordinal: i32, has_pod: bool, owners: &[Value]) -> Option<String> {
        let pod = SlimPod { name: format!("db-{ordinal}").into(), uid: "p".into(), ..SlimPod::default() };
        let repair = repair(&claim(owners), set, ClaimOrdinal { ordinal, pod: has_pod.then_some(&pod) })?;
        assert!(repair.owners.iter().all(|owner| owner.controller == Some(true)));
        Some(repair.owners.iter().map(|owner| owner.uid.as_str()).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn a_claim_goes_with_whom_the_policy_says() {
        let to_set = owner("StatefulSet", "db", "u");
        let to_pod = owner("Pod", "db-5", "p");
        let none: &[Value] = &[];
        let set_: &[Value] = &[to_set];
        let pod: &[Value] = &[to_pod];
        // Policy; the right owners for a pod that stays, and for one that is scaled away.
        for (deleted, scaled, staying, leaving) in [
            ("Retain", "Retain", "", ""),
            ("Delete", "Retain", "u", "u"),
            ("Retain", "Delete", "", "p"),
            ("Delete", "Delete", "u", "p"),
        ] {
            let set = set(deleted, scaled);
            for owners in [none, set_, pod] {
                let before = owners.iter().map(|o| o["uid"].as_str().unwrap()).collect::<String>();
                let after = |wanted: &str| (wanted != before).then(|| wanted.to_owned());
                assert_eq!(repaired(&set, 5, true, owners), after(leaving), "{deleted} {scaled} {before}");
                if before != "p" {
                    assert_eq!(repaired(&set, 0, true, owners), after(staying), "{deleted} {scaled} {before}");
                }
            }
        }
    }

    #[test]
    fn claims_without_a_pod_are_kept_when_they_are_to_be() {
        let owned = [owner("StatefulSet", "db", "u")];
        assert_eq!(repaired(&set("Retain", "Retain"), 5, false, &owned), Some(String::new()));
        assert_eq!(repaired(&set("Delete", "Delete"), 5, false, &owned), None);
        assert_eq!(repaired(&set("Delete", "Retain"), 5, false, &[]), None, "it outlived its pod");
        assert_eq!(repaired(&set("Delete", "Retain"), 1, false, &[]), Some("u".into()));
    }

    #[test]
    fn what_is_not_ours_is_left_alone() {
        let set = set("Delete", "Delete");
        assert_eq!(repaired(&set, 0, true, &[owner("StatefulSet", "db", "earlier")]), None);
        assert_eq!(repaired(&set, 0, true, &[owner("Database", "x", "o")]), None);
        let both = [owner("Database", "x", "o"), owner("StatefulSet", "db", "u")];
        assert_eq!(repaired(&set, 0, true, &both), Some("o".into()), "it has another controller");
        let mut loose = owner("StatefulSet", "db", "u");
        loose["controller"] = Value::Null;
        assert_eq!(repaired(&set, 0, true, &[loose]), Some("u".into()));
    }

    #[test]
    fn a_new_pod_waits_for_claims_that_leave() {
        let gone = claim(&[owner("Pod", "db-0", "earlier")]);
        assert!(is_leaving(&gone, &set("Retain", "Delete"), 0));
        assert!(!is_leaving(&claim(&[owner("StatefulSet", "db", "u")]), &set("Delete", "Delete"), 0));
        let mut deleting = claim(&[]);
        deleting.is_deleting = true;
        assert!(is_leaving(&deleting, &set("Retain", "Retain"), 0));
    }

    #[test]
    fn claims_are_known_by_their_names() {
        let set = set("Retain", "Retain");
        let found = ["data-x-db-0", "data-x-db-12", "data-x-db-01", "data-db-0", "x"].map(|name| ordinal(&set, name));
        assert_eq!(found, [Some(0), Some(12), None, None, None]);
        assert_eq!(claims(&set, 2)[0].metadata.name.as_deref(), Some("data-x-db-2"));
        assert_eq!(claims(&set, 2)[0].metadata.labels.as_ref().unwrap()["app"], "db");
    }
}
