//! The objects that an import leaves out: those that the new cluster makes itself, and the parts of k3s.

use std::collections::HashSet;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use serde_json::Value;

use crate::inventory::{Inventory, ResourceType, group_of};

pub const SYSTEM: &str = "kube-system";
pub const SYSTEM_PATH: &str = "/api/v1/namespaces/kube-system";
/// The files that k3s puts into its manifests directory.
const K3S_ADDONS: &str = "aggregated-metrics-reader auth-delegator auth-reader ccm coredns gateway-api-crd local-storage \
    metrics-apiservice metrics-server-deployment metrics-server-service resource-reader rolebindings runtimes traefik";
const PACKAGED_RELEASES: [&str; 2] = ["traefik", "traefik-crd"];
/// Their controllers would act on the machines as if those ran k3s, or Coracle defines the kinds itself.
const K3S_GROUPS: [&str; 3] = ["k3s.cattle.io", "helm.cattle.io", "upgrade.cattle.io"];
const OWN_CONFIG_MAPS: &str = "cluster-dns cluster-info extension-apiserver-authentication k3s-etcd-snapshots kubeadm-config \
    kube-apiserver-legacy-service-account-token-tracking kube-proxy kubelet-config local-path-config coredns";
/// Kubernetes' own controllers make the objects of these owners again.
const RECREATING: [&str; 9] =
    ["CronJob", "DaemonSet", "Deployment", "Endpoints", "Job", "Node", "Pod", "ReplicaSet", "ReplicationController"];
const DATA_KINDS: [&str; 5] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim", "Secret", "StorageClass"];

pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["annotations"][key])
}

pub fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["labels"][key])
}

pub fn controller_of(object: &Value) -> Option<&Value> {
    object.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)
}

fn has_word(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|one| one == word)
}

pub struct ObjectSelection<'a> {
    inventory: &'a Inventory,
    has_packaged_traefik: bool,
    /// The groups of which users have objects.
    used_groups: HashSet<&'a str>,
}

impl<'a> ObjectSelection<'a> {
    pub fn new(inventory: &'a Inventory) -> Self {
        let chart = inventory.get("helmcharts.helm.cattle.io", SYSTEM, "traefik");
        let has_packaged_traefik = chart.is_some_and(|chart| chart.str_at("spec/chart").contains("/static/charts/"));
        let mut selection = Self { inventory, has_packaged_traefik, used_groups: HashSet::new() };
        let of_users =
            inventory.all().filter(|(resource, object)| resource.is_custom && !selection.is_packaged(object));
        selection.used_groups = of_users.map(|(resource, _)| group_of(&resource.api_version)).collect();
        selection
    }

    /// Whether the object came with the old cluster's distribution.
    pub fn is_packaged(&self, object: &Value) -> bool {
        let is_packaged_release =
            |namespace, name| self.has_packaged_traefik && namespace == SYSTEM && PACKAGED_RELEASES.contains(&name);
        let owner = annotation(object, "objectset.rio.cattle.io/owner-gvk").rsplit('=').next();
        let is_of_k3s = match owner.unwrap_or_default() {
            "Addon" => has_word(K3S_ADDONS, annotation(object, "objectset.rio.cattle.io/owner-name")),
            "HelmChart" | "Service" => true,
            _ => false,
        };
        let release =
            ["meta.helm.sh/release-namespace", "meta.helm.sh/release-name"].map(|key| annotation(object, key));
        is_of_k3s
            || is_packaged_release(release[0], release[1])
            || (label(object, "owner") == "helm" && is_packaged_release(object.namespace(), label(object, "name")))
            || (object.namespace() == SYSTEM && ["kube-dns", "kube-proxy"].contains(&label(object, "k8s-app")))
            || !label(object, addons::helm::CHART_LABEL).is_empty()
    }

    pub fn is_imported(&self, resource: &ResourceType, object: &Value) -> bool {
        let namespace = self.inventory.get("namespaces", "", object.namespace());
        if object.is_deleting() || namespace.is_some_and(Value::is_deleting) || is_made_again(object) {
            return false;
        }
        match (group_of(&resource.api_version), object.kind()) {
            ("helm.cattle.io", _) => !self.is_packaged(object),
            (group, _) if K3S_GROUPS.contains(&group) => false,
            // The packaged Traefik has brought the definitions of objects that users wrote.
            (_, "CustomResourceDefinition") => {
                let group = object.str_at("spec/group");
                !K3S_GROUPS.contains(&group) && (!self.is_packaged(object) || self.used_groups.contains(group))
            }
            // That of the packaged Traefik has its certificates.
            ("", "PersistentVolumeClaim") => true,
            _ if resource.is_custom => !self.is_packaged(object),
            _ => !self.is_packaged(object) && !export::is_finished(object) && !self.is_of_control_plane(object),
        }
    }

    fn is_of_control_plane(&self, object: &Value) -> bool {
        let (namespace, name) = (object.namespace(), object.name());
        let is_system = [SYSTEM, "kube-public"].contains(&namespace);
        let is_marked = label(object, "kubernetes.io/bootstrapping") == "rbac-defaults"
            || annotation(object, "apf.kubernetes.io/autoupdate-spec") == "true"
            || !label(object, "kube-aggregator.kubernetes.io/automanaged").is_empty();
        is_marked
            || match object.kind() {
                "ConfigMap" => name == "kube-root-ca.crt" || (is_system && has_word(OWN_CONFIG_MAPS, name)),
                "Secret" => {
                    let is_of_k3s = name == "k3s-serving" || name.ends_with(".node-password.k3s");
                    is_system && (is_of_k3s || object["type"] == "bootstrap.kubernetes.io/token")
                }
                "ServiceAccount" => {
                    is_system
                        && self.inventory.get("clusterrolebindings", "", &format!("system:controller:{name}")).is_some()
                }
                "Service" | "Endpoints" | "EndpointSlice" if (namespace, name) == ("default", "kubernetes") => true,
                "Endpoints" => self
                    .inventory
                    .get("services", namespace, name)
                    .is_none_or(|service| service["spec"]["selector"].is_object()),
                "EndpointSlice" => {
                    label(object, "endpointslice.kubernetes.io/managed-by").ends_with("controller.k8s.io")
                }
                "PriorityClass" => name.starts_with("system-"),
                "ServiceCIDR" => name == "kubernetes",
                "ClusterTrustBundle" => object.str_at("spec/signerName").starts_with("kubernetes.io/"),
                "ControllerRevision" | "CSIStorageCapacity" | "LeaseCandidate" => true,
                kind => export::is_transient(kind),
            }
    }
}

/// The objects of an operator's custom resource come along: they may hold a password that it has made up.
fn is_made_again(object: &Value) -> bool {
    let is_recreating = |owner: &Value| {
        ["v1", "apps/v1", "batch/v1"].contains(&text(&owner["apiVersion"]))
            && RECREATING.contains(&text(&owner["kind"]))
    };
    let owners = object.array_at("metadata/ownerReferences");
    owners.iter().any(|owner| owner["kind"] == "Node" || owner["kind"] == "Pod")
        || controller_of(object).is_some_and(|owner| {
            object.kind() == "Pod"
                || (is_recreating(owner) && !DATA_KINDS.contains(&object.kind()) && object.kind() != "ConfigMap")
        })
}

/// Whether Git cannot have the object. With the record of a release, Flux would take its chart for installed.
pub fn is_data(resource: &ResourceType, object: &Value) -> bool {
    let is_derived = ["helm.sh/release.v1", "kubernetes.io/service-account-token"].contains(&text(&object["type"]))
        || controller_of(object)
            .is_some_and(|owner| owner["kind"] == "SealedSecret" || owner["kind"] == "ExternalSecret");
    !resource.is_custom && DATA_KINDS.contains(&object.kind()) && !is_derived
}
