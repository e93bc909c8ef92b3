//! The fields of Services that matter for load balancers, with the owners of the status.

use std::collections::BTreeMap;

use client::ObjectKey;
use component_helpers::gateways::ADDRESS_ANNOTATIONS;
use component_helpers::meta::DetailedMeta;
use component_helpers::services::{ANNOUNCED_LOCALLY, LoadBalancer};
use families::Family;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;
use serde_json::{Value, json};

use super::MANAGER;
use super::host::HostPort;
use super::pool::{AddressClaim, AddressSharing};

/// A second view of Services, with the selector and the detailed metadata, which the caches of nodes leave out.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    pub metadata: DetailedMeta,
    pub spec: ServiceSpec,
    pub status: ServiceStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    #[serde(rename = "type")]
    pub kind: String,
    pub load_balancer_class: Option<String>,
    #[serde(rename = "loadBalancerIP")]
    pub load_balancer_ip: String,
    pub external_traffic_policy: String,
    pub ip_families: Vec<String>,
    pub ports: Vec<ServicePort>,
    pub selector: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ServicePort {
    pub protocol: String,
    pub port: u16,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceStatus {
    pub load_balancer: LoadBalancer,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub conditions: Vec<Value>,
}

/// MetalLB's annotations for the key of Services that share an address.
const SHARING: [&str; 2] = ["metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];

/// The starts of the annotations of other load balancers for own machines.
const BALANCERS: [&str; 7] = [
    "metallb.io/",
    "metallb.universe.tf/",
    "kube-vip.io/",
    "svccontroller.k3s.cattle.io/",
    "lbipam.cilium.io/",
    "io.cilium/lb-ipam",
    "purelb.io/",
];
/// The ends of those that these programs write themselves.
const RECORDS: [&str; 4] = ["/ip-allocated-from-pool", "/vipHost", "/allocated-by", "/allocated-from"];

client::cached!(Service, "", "v1", "services", at metadata);

impl ServiceStatus {
    /// The addresses that nodes with a pod answer for, separated by commas.
    pub fn announced_locally(&self) -> Option<&str> {
        self.conditions.iter().find(|condition| condition["type"] == ANNOUNCED_LOCALLY)?["message"].as_str()
    }

    /// All conditions, with another value for [`Self::announced_locally`].
    pub fn conditions_with(&self, addresses: Option<String>, now: Time) -> Vec<Value> {
        let own = addresses.map(|addresses| {
            json!({
                "type": ANNOUNCED_LOCALLY, "status": "True", "reason": "LocalTrafficPolicy",
                "message": addresses, "lastTransitionTime": now,
            })
        });
        self.conditions.iter().filter(|condition| condition["type"] != ANNOUNCED_LOCALLY).cloned().chain(own).collect()
    }

    /// The order of age. Of objects of the same second, those with an address come first, so that they keep it.
    pub fn age<'a>(&self, metadata: &'a DetailedMeta) -> (&'a str, bool, ObjectKey) {
        (&metadata.creation_timestamp, self.load_balancer.ingress.is_empty(), metadata.key())
    }
}

impl Service {
    /// Whether the Service has load balancer addresses or may get some.
    pub fn matters(&self) -> bool {
        self.spec.kind == "LoadBalancer"
            || self.status.announced_locally().is_some()
            || !self.status.load_balancer.ingress.is_empty()
    }

    /// Whether the Service gets its addresses from this controller.
    pub fn is_balanced(&self) -> bool {
        self.spec.kind == "LoadBalancer"
            && self.spec.load_balancer_class.is_none()
            && self.metadata.deletion_timestamp.is_none()
            && !self.is_foreign()
    }

    /// Whether another controller has set the addresses. They are left to it, so MetalLB works without a class.
    pub fn is_foreign(&self) -> bool {
        !self.status.load_balancer.ingress.is_empty() && !self.metadata.has_status_manager(MANAGER)
    }

    pub fn is_local(&self) -> bool {
        self.spec.external_traffic_policy == "Local"
    }

    pub fn has_family(&self, family: Family) -> bool {
        let families = &self.spec.ip_families;
        families.iter().any(|one| one == family.name()) || (families.is_empty() && family == Family::V4)
    }

    /// What the Service wants from the pool.
    pub fn claim(&self) -> AddressClaim {
        let families = Family::BOTH.into_iter().filter(|family| self.has_family(*family));
        let key = SHARING.iter().find_map(|name| self.metadata.annotations.get(*name)).filter(|key| !key.is_empty());
        AddressClaim {
            owner: format!("Service {}", self.metadata.key()),
            has: self.status.load_balancer.addresses().flatten().collect(),
            chosen: self.chosen().into_iter().map(str::to_owned).collect(),
            families: families.collect(),
            sharing: key.map(|key| AddressSharing {
                key: key.clone(),
                ports: self.ports().collect(),
                local_pods: self.is_local().then(|| (self.metadata.namespace.clone(), self.spec.selector.clone())),
            }),
        }
    }

    /// The addresses that the user chose; empty for any.
    pub fn chosen(&self) -> Vec<&str> {
        let (_, chosen) = self.choices().next().unwrap_or_default();
        chosen.split(',').map(str::trim).filter(|address| !address.is_empty()).collect()
    }

    /// The settings that choose addresses, with their values. The first one counts.
    fn choices(&self) -> impl Iterator<Item = (&str, &str)> {
        let annotated =
            ADDRESS_ANNOTATIONS.iter().filter_map(|name| Some((*name, self.metadata.annotations.get(*name)?.trim())));
        annotated
            .chain([("spec.loadBalancerIP", self.spec.load_balancer_ip.as_str())])
            .filter(|(_, text)| !text.is_empty())
    }

    /// Describes each setting for a load balancer that has no effect.
    pub fn ignored_settings(&self) -> impl Iterator<Item = String> {
        let is_unknown = |key: &&String| {
            BALANCERS.iter().any(|start| key.starts_with(start))
                && !ADDRESS_ANNOTATIONS.iter().chain(&SHARING).chain(&RECORDS).any(|known| key.ends_with(known))
        };
        let unknown = self.metadata.annotations.keys().filter(is_unknown);
        let (first, chosen) = self.choices().next().unwrap_or_default();
        let overruled =
            self.choices().filter(move |(_, text)| !chosen.split(',').any(|one| one == *text) && *text != chosen);
        unknown.map(|key| format!("the load balancer does not implement the annotation {key}")).chain(
            overruled.map(move |(name, _)| format!("{first} chooses other addresses than {name}, and comes first")),
        )
    }

    pub fn ports(&self) -> impl Iterator<Item = HostPort> + '_ {
        self.spec.ports.iter().map(|port| HostPort::new(port.port, &port.protocol))
    }
}
