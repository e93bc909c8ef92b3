//! The views of GatewayClasses and Gateways. Follows <https://gateway-api.sigs.k8s.io/>.

use std::net::IpAddr;
use std::ops::Deref;

use apimachinery::json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::meta::{Condition, DetailedMeta, StringMap};

pub const GROUP: &str = "gateway.networking.k8s.io";
/// Classes with this controller belong to the cluster's own gateway, whatever their names.
pub const CONTROLLER: &str = "coracle.dev/gateway-controller";
/// The annotations by which MetalLB and kube-vip let users choose addresses, separated by commas.
pub const ADDRESS_ANNOTATIONS: [&str; 3] =
    ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs", "kube-vip.io/loadbalancerIPs"];

/// The addresses that the user chose for a Gateway; none for any. Other controllers copy the annotations of its
/// infrastructure and its own to a Service, so these count too, in this order.
pub fn chosen_addresses<'a>(listed: &'a [GatewayAddress], annotations: [&'a StringMap; 2]) -> Vec<&'a str> {
    let listed = Vec::from_iter(listed.iter().map(|address| address.value.as_str()).filter(|value| !value.is_empty()));
    let texts = annotations.into_iter().flat_map(|all| ADDRESS_ANNOTATIONS.iter().filter_map(|name| all.get(*name)));
    let annotated = texts.map(|text| Vec::from_iter(text.split(',').map(str::trim).filter(|one| !one.is_empty())));
    std::iter::once(listed).chain(annotated).find(|chosen| !chosen.is_empty()).unwrap_or_default()
}

/// A specification. One that cannot be read counts as empty, so that it does not keep others from being served.
#[derive(Clone, Debug, Default)]
pub struct Specification<T> {
    value: T,
    pub error: Option<String>,
}

impl<T> Deref for Specification<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<'de, T: Default + DeserializeOwned> Deserialize<'de> for Specification<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match json::from_value(&Value::deserialize(deserializer)?) {
            Ok(value) => Self { value, error: None },
            Err(error) => Self { value: T::default(), error: Some(error.to_string()) },
        })
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayClass {
    pub metadata: DetailedMeta,
    pub spec: Specification<GatewayClassSpec>,
    pub status: GatewayClassStatus,
}

client::cached!(GatewayClass, "gateway.networking.k8s.io", "v1", "gatewayclasses", at metadata);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewayClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<Value>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct GatewayClassStatus {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub conditions: Vec<Condition>,
    /// Null where the definitions are too old to have the field.
    #[serde(rename = "supportedFeatures")]
    pub supported_features: Value,
}

/// A Gateway as the owner of addresses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Gateway {
    pub metadata: DetailedMeta,
    pub spec: GatewaySpec,
    status: GatewayStatus,
}

client::cached!(Gateway, "gateway.networking.k8s.io", "v1", "gateways", at metadata);

impl Gateway {
    /// The addresses in the status. `None` stands for a host name.
    pub fn assigned_addresses(&self) -> impl Iterator<Item = Option<IpAddr>> {
        self.status.addresses.iter().map(|address| address.value.parse().ok())
    }

    /// The addresses that the user chose; none for any.
    pub fn chosen_addresses(&self) -> impl Iterator<Item = &str> {
        let annotations = [&self.spec.infrastructure.annotations, &self.metadata.annotations];
        chosen_addresses(&self.spec.addresses, annotations).into_iter()
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewaySpec {
    pub gateway_class_name: String,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub addresses: Vec<GatewayAddress>,
    #[serde(deserialize_with = "client::null_as_empty")]
    infrastructure: Infrastructure,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Infrastructure {
    #[serde(deserialize_with = "client::null_as_empty")]
    annotations: StringMap,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct GatewayStatus {
    #[serde(deserialize_with = "client::null_as_empty")]
    addresses: Vec<GatewayAddress>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct GatewayAddress {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub value: String,
}
