//! The fields of Gateway API objects that the gateway reads. What users have not set is empty.

use component_helpers::gateways::{GatewayAddress, Specification};
use component_helpers::meta::{Condition, DetailedMeta, StringMap};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::unread::UnreadFields;

/// A second view of Gateways, with the listeners. One that cannot be read here still keeps its addresses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Gateway {
    pub metadata: DetailedMeta,
    pub spec: Specification<GatewaySpec>,
    pub status: GatewayStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewaySpec {
    pub gateway_class_name: String,
    pub listeners: Vec<Listener>,
    pub addresses: Vec<GatewayAddress>,
    pub infrastructure: Infrastructure,
    pub tls: GatewayTls,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Infrastructure {
    pub parameters_ref: Option<Value>,
    pub annotations: StringMap,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GatewayTls {
    /// Demands certificates from clients.
    pub frontend: Option<Value>,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Listener {
    pub name: String,
    pub hostname: String,
    pub port: u16,
    pub protocol: String,
    pub tls: ListenerTls,
    pub allowed_routes: AllowedRoutes,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerTls {
    pub mode: String,
    pub certificate_refs: Vec<Reference>,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct AllowedRoutes {
    pub namespaces: RouteNamespaces,
    pub kinds: Vec<GroupKind>,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RouteNamespaces {
    pub from: String,
    pub selector: Option<Value>,
    #[serde(flatten)]
    pub unread: UnreadFields,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct GroupKind {
    pub group: Option<String>,
    pub kind: String,
}

/// A reference to an object. Which kind is meant if it is missing depends on the place.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Reference {
    pub group: Option<String>,
    pub kind: Option<String>,
    pub namespace: Option<String>,
    pub name: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct GatewayStatus {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub addresses: Vec<GatewayAddress>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub conditions: Vec<Condition>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub listeners: Vec<ListenerStatus>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerStatus {
    pub name: String,
    pub supported_kinds: Vec<GroupKind>,
    pub attached_routes: usize,
    pub conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrant {
    pub metadata: DetailedMeta,
    pub spec: Specification<ReferenceGrantSpec>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReferenceGrantSpec {
    pub from: Vec<GrantFrom>,
    pub to: Vec<GrantTo>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GrantFrom {
    pub group: String,
    pub kind: String,
    pub namespace: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct GrantTo {
    pub group: String,
    pub kind: String,
    /// Empty for all objects of the kind.
    pub name: String,
}

client::cached!(Gateway, "gateway.networking.k8s.io", "v1", "gateways", at metadata);
client::cached!(ReferenceGrant, "gateway.networking.k8s.io", "v1beta1", "referencegrants", at metadata);
