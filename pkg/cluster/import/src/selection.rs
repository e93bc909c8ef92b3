//! The objects that an import leaves out: those of [`export::omission`], and the parts of k3s.

use std::collections::HashSet;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use export::controller_of;
use serde_json::Value;

use crate::inventory::{Inventory, ResourceType, group_of};

pub const SYSTEM: &str = "kube-system";
pub const SYSTEM_PATH: &str = "/api/v1/namespaces/kube-system";
/// The type of the Secrets in which an import notes its objects.
pub const RECORD_TYPE: &str = "coracle.io/import";
/// The files that k3s puts into its manifests directory.
const K3S_ADDONS: &str = "aggregated-metrics-reader auth-delegator auth-reader ccm coredns gateway-api-crd local-storage \
    metrics-apiservice metrics-server-deployment metrics-server-service resource-reader rolebindings runtimes traefik";
const PACKAGED_RELEASES: [&str; 2] = ["traefik", "traefik-crd"];
/// Their controllers would act on the machines as if those ran k3s, or Coracle defines the kinds itself.
const K3S_GROUPS: [&str; 3] = ["k3s.cattle.io", "helm.cattle.io", "upgrade.cattle.io"];
const OWN_CONFIG_MAPS: &str = "cluster-dns cluster-info extension-apiserver-authentication k3s-etcd-snapshots kubeadm-config \
    kube-apiserver-legacy-service-account-token-tracking kube-proxy kubelet-config local-path-config coredns";
const DATA_KINDS: [&str; 5] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim", "Secret", "StorageClass"];

pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["annotations"][key])
}

pub fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["labels"][key])
}

fn has_word(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|one| one == word)
}

/// `name` is that of a manifest, without its directory and ending.
pub fn is_k3s_addon(name: &str) -> bool {
    has_word(K3S_ADDONS, name)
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
            "Addon" => is_k3s_addon(annotation(object, "objectset.rio.cattle.io/owner-name")),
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
        let omission = export::omission(object, || self.inventory.get("services", object.namespace(), object.name()));
        if object.is_deleting() || namespace.is_some_and(Value::is_deleting) || omission.is_some() {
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
            _ => !self.is_packaged(object) && !self.is_of_old_cluster(object),
        }
    }

    /// Whether the object describes the old cluster, or lets machines join it.
    fn is_of_old_cluster(&self, object: &Value) -> bool {
        let name = object.name();
        match object.kind() {
            _ if ![SYSTEM, "kube-public"].contains(&object.namespace()) => false,
            "ConfigMap" => has_word(OWN_CONFIG_MAPS, name),
            "Secret" => {
                let is_of_k3s = name == "k3s-serving" || name.ends_with(".node-password.k3s");
                is_of_k3s || object["type"] == "bootstrap.kubernetes.io/token" || object["type"] == RECORD_TYPE
            }
            "ServiceAccount" => {
                self.inventory.get("clusterrolebindings", "", &format!("system:controller:{name}")).is_some()
            }
            _ => false,
        }
    }
}

/// Whether Git cannot have the object. With the record of a release, Flux would take its chart for installed.
pub fn is_data(resource: &ResourceType, object: &Value) -> bool {
    let is_derived = ["helm.sh/release.v1", "kubernetes.io/service-account-token"].contains(&text(&object["type"]))
        || controller_of(object)
            .is_some_and(|owner| owner["kind"] == "SealedSecret" || owner["kind"] == "ExternalSecret");
    !resource.is_custom && DATA_KINDS.contains(&object.kind()) && !is_derived
}
