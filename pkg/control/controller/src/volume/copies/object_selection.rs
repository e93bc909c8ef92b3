//! Decides which objects go with a backup, and whether they still belong to a PVC's application.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::json;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use pod_rules::references::{ReferenceKind, pod_references};
use serde_json::Value;
use volume_api::backup_objects::ClaimUsage;
use volume_api::keys;

use super::helm::{self, RecordLabels};
use crate::discovery::DiscoveredResource;

/// Resources that describe the running cluster, or that a controller fills again.
const TRANSIENT: [&str; 8] = [
    "controllerrevisions.apps",
    "csistoragecapacities.storage.k8s.io",
    "events",
    "events.events.k8s.io",
    "leasecandidates.coordination.k8s.io",
    "leases.coordination.k8s.io",
    "podcertificaterequests.certificates.k8s.io",
    "volumeoperations.coracle.io",
];
/// Cluster-wide resources whose objects any application may need. A recovery picks those that it does need.
const SHARED: [&str; 11] = [
    "apiservices.apiregistration.k8s.io",
    "clusterrolebindings.rbac.authorization.k8s.io",
    "clusterroles.rbac.authorization.k8s.io",
    "gatewayclasses.gateway.networking.k8s.io",
    "ingressclasses.networking.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "priorityclasses.scheduling.k8s.io",
    "runtimeclasses.node.k8s.io",
    "storageclasses.storage.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "volumeattributesclasses.storage.k8s.io",
];

/// Such as `secrets` or `deployments.apps`.
pub fn full_name(resource: &DiscoveredResource) -> String {
    if resource.group.is_empty() { resource.plural.clone() } else { format!("{}.{}", resource.plural, resource.group) }
}

pub fn is_saved_resource(resource: &DiscoveredResource) -> bool {
    resource.can("list") && resource.can("create") && !TRANSIENT.contains(&full_name(resource).as_str())
}

pub fn is_shared_resource(resource: &DiscoveredResource) -> bool {
    SHARED.contains(&full_name(resource).as_str())
}

fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["labels"][key])
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["annotations"][key])
}

fn controller_of(object: &Value) -> Option<&Value> {
    object.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)
}

/// Leaves out what the cluster makes again by itself, and the key that seals the file.
pub fn is_saved(object: &Value) -> bool {
    match (object.api_version(), object.kind()) {
        ("v1", "Pod") | ("apps/v1", "ReplicaSet") => controller_of(object).is_none(),
        ("v1", "Secret") => (object.namespace(), object.name()) != (keys::NAMESPACE, keys::SECRET),
        ("discovery.k8s.io/v1", _) => {
            !label(object, "endpointslice.kubernetes.io/managed-by").ends_with("controller.k8s.io")
        }
        ("apiregistration.k8s.io/v1", _) => label(object, "kube-aggregator.kubernetes.io/automanaged").is_empty(),
        ("rbac.authorization.k8s.io/v1", _) => {
            let is_reserved = ["system:", "coracle:"].iter().any(|prefix| object.name().starts_with(prefix));
            !is_reserved || label(object, "kubernetes.io/bootstrapping") != "rbac-defaults"
        }
        _ => true,
    }
}

/// The last record of each Helm release, and its last deployed one.
#[derive(Default)]
pub struct LastRecords(BTreeMap<(String, bool), (RecordLabels, Value)>);

impl LastRecords {
    pub fn offer(&mut self, record: Value) {
        let labels: RecordLabels = json::from_value(&record["metadata"]["labels"]).unwrap_or_default();
        let key = (labels.name.clone(), labels.is_deployed());
        if self.0.get(&key).is_none_or(|(known, _)| known.revision() < labels.revision()) {
            self.0.insert(key, (labels, record));
        }
    }

    fn is_last(&self, labels: &RecordLabels) -> bool {
        self.0
            .get(&(labels.name.clone(), !labels.is_deployed()))
            .is_none_or(|(it, _)| it.revision() < labels.revision())
    }

    /// Also tells `users` of the releases that are being uninstalled.
    pub fn chosen(&self, users: &mut ClaimUsers) -> Vec<&Value> {
        let mut chosen = Vec::new();
        for (labels, record) in self.0.values().filter(|(labels, _)| labels.is_deployed() || self.is_last(labels)) {
            if labels.is_uninstalled() {
                users.uninstalled.insert(labels.name.clone());
            }
            chosen.push(record);
        }
        chosen
    }
}

/// An object whose pods mount PVCs.
struct ClaimUser {
    usage: ClaimUsage,
    release: String,
    claims: Vec<String>,
    /// The names of a StatefulSet's PVCs, without their numbers.
    prefixes: Vec<String>,
}

/// The uses of a namespace's PVCs, according to its objects.
#[derive(Default)]
pub struct ClaimUsers {
    users: Vec<ClaimUser>,
    /// The PVCs that are not being deleted, each with its release.
    claims: BTreeMap<String, String>,
    uninstalled: BTreeSet<String>,
    is_terminating: bool,
}

/// How a pod with a controller of this kind uses its PVCs.
pub fn usage_by_pod(controller: Option<&str>) -> ClaimUsage {
    if matches!(controller, None | Some("Job")) { ClaimUsage::Occasional } else { ClaimUsage::Workload }
}

/// The pod or pod template in an object, which may be a custom resource.
fn pod_in(object: &Value) -> Option<(&Value, ClaimUsage)> {
    match (object.kind(), controller_of(object)) {
        // Such a pod outlives its workload for a moment, so only that workload counts.
        ("Pod" | "ReplicaSet", Some(owner)) if owner.api_version() == "apps/v1" => None,
        ("Pod", owner) => Some((object, usage_by_pod(owner.map(|it| it.kind())))),
        ("Job", _) => Some((object.at("spec/template")?, ClaimUsage::Occasional)),
        ("CronJob", _) => Some((object.at("spec/jobTemplate/spec/template")?, ClaimUsage::Occasional)),
        _ => Some((object.at("spec/template")?, ClaimUsage::Workload)),
    }
}

impl ClaimUsers {
    /// Takes the Namespace, and each object in it.
    pub fn note(&mut self, object: &Value) {
        let release = annotation(object, helm::RELEASE_NAME).to_owned();
        match (object.api_version(), object.kind()) {
            ("v1", "Namespace") => self.is_terminating = object.is_deleting(),
            _ if object.is_deleting() => {}
            ("v1", "PersistentVolumeClaim") => drop(self.claims.insert(object.name().to_owned(), release)),
            _ => {
                let Some((pod, usage)) = pod_in(object) else { return };
                let references = pod_references(pod).into_iter().filter(|it| matches!(it.kind, ReferenceKind::Claim));
                let claims = references.map(|it| it.name.into_owned()).collect();
                let templates = object.array_at("spec/volumeClaimTemplates").iter();
                let prefixes = templates.map(|template| format!("{}-{}-", template.name(), object.name())).collect();
                self.users.push(ClaimUser { usage, release, claims, prefixes });
            }
        }
    }

    /// `None` if the PVC is going away: by itself, with its release or with its namespace.
    pub fn usage_of(&self, claim: &str) -> Option<ClaimUsage> {
        self.claims.get(claim).filter(|release| !self.is_terminating && !self.uninstalled.contains(*release))?;
        let users = self.users.iter().filter(|user| user.mounts(claim) && !self.uninstalled.contains(&user.release));
        Some(users.map(|user| user.usage).max().unwrap_or_default())
    }
}

impl ClaimUser {
    fn mounts(&self, claim: &str) -> bool {
        let mut endings = self.prefixes.iter().filter_map(|prefix| claim.strip_prefix(prefix.as_str()));
        self.claims.iter().any(|name| name == claim) || endings.any(|number| number.parse::<u32>().is_ok())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ClaimUsage::{Occasional, Unused, Workload};
    use super::*;

    const CLAIM: &str = "data-db-0";

    fn record(revision: u32, status: &str) -> Value {
        json!({"metadata": {"labels": {"name": "wiki", "version": revision.to_string(), "status": status}}})
    }

    fn usage(objects: &[&Value], status: &str) -> Option<ClaimUsage> {
        let mut users = ClaimUsers::default();
        objects.iter().for_each(|object| users.note(object));
        let mut records = LastRecords::default();
        records.offer(record(1, status));
        records.chosen(&mut users);
        users.usage_of(CLAIM)
    }

    #[test]
    fn the_leftovers_of_an_application_do_not_count_as_its_workload() {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}});
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "annotations": {helm::RELEASE_NAME: "wiki"}},
            "spec": {"template": {}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]},
        });
        let spec = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": CLAIM}}]});
        let hook = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": spec}}});
        let pod_of = |api_version: &str, kind: &str| {
            let owner = json!({"apiVersion": api_version, "kind": kind, "controller": true});
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"ownerReferences": [owner]}, "spec": spec})
        };
        let ending =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}});

        assert_eq!(usage(&[&claim, &set, &hook], "deployed"), Some(Workload));
        assert_eq!(usage(&[&claim, &set, &hook], "uninstalling"), Some(Occasional));
        assert_eq!(usage(&[&claim, &pod_of("apps/v1", "StatefulSet")], "deployed"), Some(Unused));
        assert_eq!(usage(&[&claim, &pod_of("example.com/v1", "Cluster")], "deployed"), Some(Workload));
        assert_eq!([usage(&[&set], "deployed"), usage(&[&claim, &set, &ending], "deployed")], [None, None]);
    }

    #[test]
    fn a_release_keeps_its_last_record_and_its_last_deployed_one() {
        for (statuses, expected) in
            [(["deployed", "failed", "failed"], &[3, 1][..]), (["failed", "failed", "deployed"], &[3])]
        {
            let mut records = LastRecords::default();
            for revision in [2, 3, 1] {
                records.offer(record(revision, statuses[revision as usize - 1]));
            }
            let chosen = records.chosen(&mut ClaimUsers::default());
            assert!(chosen.iter().map(|it| label(it, "version")).eq(expected.iter().map(u32::to_string)), "{chosen:?}");
        }
    }

    #[test]
    fn the_key_of_the_volumes_is_never_saved() {
        let secret = |name| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": "kube-system", "name": name}});
        assert_eq!([keys::SECRET, "other"].map(|name| is_saved(&secret(name))), [false, true]);
    }
}
