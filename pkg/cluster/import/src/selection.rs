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
/// The files that k3s puts into its manifests directory. A user's file may have the same name, so each comes with words of
/// which its objects have one in their name or kind.
const K3S_ADDONS: [(&str, &str); 14] = [
    ("aggregated-metrics-reader", "metrics-reader"),
    ("auth-delegator", "metrics-server"),
    ("auth-reader", "metrics-server"),
    ("ccm", "k3s-cloud-controller"),
    ("coredns", "coredns kube-dns"),
    ("gateway-api-crd", "gateway"),
    ("local-storage", "local-path"),
    ("metrics-apiservice", "metrics.k8s.io"),
    ("metrics-server-deployment", "metrics-server"),
    ("metrics-server-service", "metrics-server"),
    ("resource-reader", "metrics-server"),
    ("rolebindings", "k3s kube-apiserver clustercidrs"),
    ("runtimes", "RuntimeClass"),
    ("traefik", "HelmChart"),
];
const RELEASE: &str = "meta.helm.sh/release-name";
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
    K3S_ADDONS.iter().any(|(file, _)| *file == name)
}

fn is_of_k3s_addon(object: &Value) -> bool {
    let owner = annotation(object, "objectset.rio.cattle.io/owner-name");
    let mut words = K3S_ADDONS.iter().filter(|(file, _)| *file == owner).flat_map(|(_, words)| words.split(' '));
    words.any(|word| object.name().contains(word) || object.kind() == word)
        && (object.kind() != "HelmChart" || is_static_chart(object))
}

fn is_static_chart(chart: &Value) -> bool {
    chart.str_at("spec/chart").contains("/static/charts/")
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
        let has_packaged_traefik = chart.is_some_and(is_static_chart);
        let mut selection = Self { inventory, has_packaged_traefik, used_groups: HashSet::new() };
        let of_users =
            inventory.all().filter(|(resource, object)| resource.is_custom && !selection.is_packaged(object));
        selection.used_groups = of_users.map(|(resource, _)| group_of(&resource.api_version)).collect();
        selection
    }

    /// Whether the object came with the old cluster's distribution.
    pub fn is_packaged(&self, object: &Value) -> bool {
        let name = object.name();
        let owner = annotation(object, "objectset.rio.cattle.io/owner-gvk");
        let runs_helm = !label(object, addons::helm::CHART_LABEL).is_empty()
            && ["helm-", "helm:", "chart-"].iter().any(|start| name.starts_with(start));
        let is_load_balancer = owner == "/v1, Kind=Service" && name.starts_with("svclb-");
        if runs_helm || is_load_balancer || owner == "helm.cattle.io/v1, Kind=HelmChart" {
            return true;
        }
        // Labels and annotations come along when a user copies an object.
        if !["", SYSTEM].contains(&object.namespace()) {
            return false;
        }

        let is_packaged_release =
            |namespace, name| self.has_packaged_traefik && namespace == SYSTEM && PACKAGED_RELEASES.contains(&name);
        match annotation(object, RELEASE) {
            _ if owner == "k3s.cattle.io/v1, Kind=Addon" => is_of_k3s_addon(object),
            "" if label(object, "owner") == "helm" => is_packaged_release(object.namespace(), label(object, "name")),
            // kubeadm installs these.
            "" => matches!(
                (export::built_in_kind(object), name, label(object, "k8s-app")),
                ("Deployment", "coredns", "kube-dns")
                    | ("Service", "kube-dns", "kube-dns")
                    | ("DaemonSet", "kube-proxy", "kube-proxy")
            ),
            release => is_packaged_release(annotation(object, "meta.helm.sh/release-namespace"), release),
        }
    }

    /// Whether the new cluster makes the object itself, or has no use for it.
    pub fn is_made_again(&self, object: &Value) -> bool {
        export::omission(object, || self.inventory.get("services", object.namespace(), object.name())).is_some()
    }

    pub fn is_imported(&self, resource: &ResourceType, object: &Value) -> bool {
        let namespace = self.inventory.get("namespaces", "", object.namespace());

        if object.is_deleting() || namespace.is_some_and(Value::is_deleting) || self.is_made_again(object) {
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
            "ConfigMap" => has_word(OWN_CONFIG_MAPS, name) && annotation(object, RELEASE).is_empty(),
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
