//! The fields of API objects that the gateway reads.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_helpers::ingress_classes::GATEWAY_MANAGER;
use component_helpers::meta::{DetailedMeta, ObjectMeta};
use component_helpers::services::{ServicePort, ServiceSpec, ServiceStatus};
use k8s_openapi::ByteString;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;

use crate::protections::{SHARED_WITH, is_of_controller};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Ingress {
    pub metadata: DetailedMeta,
    pub spec: IngressSpec,
    /// It has the form of a Service's.
    pub status: ServiceStatus,
}

impl Ingress {
    /// The name of its class. The annotation is the older way to give it.
    pub fn class(&self) -> Option<&String> {
        self.metadata.annotations.get("kubernetes.io/ingress.class").or(self.spec.ingress_class_name.as_ref())
    }

    /// Whether somebody else has set the addresses. They stay.
    pub fn has_foreign_status(&self) -> bool {
        !self.status.load_balancer.ingress.is_empty() && !self.metadata.has_status_manager(GATEWAY_MANAGER)
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct IngressSpec {
    pub ingress_class_name: Option<String>,
    pub default_backend: Option<IngressBackend>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub rules: Vec<IngressRule>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub tls: Vec<IngressTls>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct IngressRule {
    pub host: String,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub http: IngressPaths,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct IngressPaths {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub paths: Vec<IngressPath>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct IngressPath {
    pub path: String,
    pub path_type: String,
    pub backend: IngressBackend,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct IngressBackend {
    /// Missing if the backend is a resource of another kind, which only other controllers know.
    pub service: Option<ServiceBackend>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct ServiceBackend {
    pub name: String,
    pub port: PortReference,
}

/// A second view of Services: only the gateway reads the annotations of ingress controllers, and reports them in Events.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    #[serde(deserialize_with = "metadata_of_service")]
    pub metadata: DetailedMeta,
    pub spec: SelectingSpec,
    pub status: ServiceStatus,
}

/// The specification of a Service with its selector.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct SelectingSpec {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub selector: BTreeMap<String, String>,
    #[serde(flatten)]
    rest: ServiceSpec,
}

impl std::ops::Deref for SelectingSpec {
    type Target = ServiceSpec;

    fn deref(&self) -> &ServiceSpec {
        &self.rest
    }
}

/// Keeps only the annotations of ingress controllers. Others can be large.
fn metadata_of_service<'de, D: Deserializer<'de>>(deserializer: D) -> Result<DetailedMeta, D::Error> {
    let mut metadata = DetailedMeta::deserialize(deserializer)?;
    metadata.annotations.retain(|key, _| is_of_controller(key) || key == SHARED_WITH);
    Ok(DetailedMeta { labels: BTreeMap::new(), managed_fields: Vec::new(), ..metadata })
}

/// A port of a Service, by name or number.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd)]
#[serde(default)]
pub struct PortReference {
    pub name: String,
    pub number: u16,
}

impl std::fmt::Display for PortReference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.name.is_empty() { write!(f, "{}", self.number) } else { f.write_str(&self.name) }
    }
}

impl PortReference {
    /// Returns the TCP port of the Service that this refers to.
    pub fn find<'a>(&self, service: &'a Service) -> Option<&'a ServicePort> {
        let mut ports = service.spec.ports.iter().filter(|port| matches!(port.protocol.as_str(), "" | "TCP"));
        match self.name.as_str() {
            "" => ports.find(|port| port.port == self.number),
            name => ports.find(|port| port.name == name),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct IngressTls {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub hosts: Vec<String>,
    pub secret_name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Secret {
    pub metadata: ObjectMeta<IgnoredAny, SecretAnnotations>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub data: SecretData,
}

/// They tell who has written a certificate.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SecretAnnotations {
    #[serde(rename = "coracle.io/acme")]
    pub acme_mark: Option<Box<str>>,
    #[serde(rename = "cert-manager.io/certificate-name")]
    pub certificate_name: Option<Box<str>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "BTreeMap<String, String>")]
pub struct SecretData {
    pub certificate: ByteString,
    pub key: ByteString,
    /// An `htpasswd` file.
    pub auth: String,
    /// The values that look like hashes of passwords, by user.
    pub hashes: BTreeMap<String, String>,
}

impl SecretData {
    pub fn is_empty(&self) -> bool {
        self.certificate.0.is_empty() && self.auth.is_empty() && self.hashes.is_empty()
    }
}

/// The gateway sees all Secrets, and keeps only the values that it can use.
impl From<BTreeMap<String, String>> for SecretData {
    fn from(mut encoded: BTreeMap<String, String>) -> Self {
        const HASH_MAX: usize = 256;
        let decode = |text: &String| STANDARD.decode(text).unwrap_or_default();
        let text = |bytes| String::from_utf8(bytes).unwrap_or_default();
        let mut take = |key: &str| encoded.remove(key).as_ref().map(decode).unwrap_or_default();
        let certificate = ByteString(take("tls.crt"));
        let key = ByteString(take("tls.key"));
        let auth = text(take("auth"));
        let short = encoded.into_iter().filter(|(_, value)| value.len() <= HASH_MAX);
        let hashes = short.map(|(user, value)| (user, text(decode(&value)).trim().to_owned()));
        let hashes = hashes.filter(|(_, hash)| hash.starts_with('$') || hash.starts_with("{SHA}")).collect();
        Self { certificate, key, auth, hashes }
    }
}

client::cached!(Ingress, "networking.k8s.io", "v1", "ingresses", at metadata);
client::cached!(Service, "", "v1", "services", at metadata);
client::cached!(Secret, "", "v1", "secrets", at metadata; saved as saved_secret);

/// Keeps the other values, such as Helm's releases, off the disk and out of the memory that writes to it.
fn saved_secret(object: &str) -> serde_json::Result<String> {
    let Secret { metadata, data } = apimachinery::json::from_str(object)?;
    let known = [("tls.crt", &data.certificate.0[..]), ("tls.key", &data.key.0), ("auth", data.auth.as_bytes())];
    let hashes = data.hashes.iter().map(|(user, hash)| (user.as_str(), hash.as_bytes()));
    let values = known.into_iter().chain(hashes).filter(|(_, value)| !value.is_empty());

    let ObjectMeta { name, namespace, resource_version, annotations, .. } = metadata;
    let metadata =
        json!({"name": name, "namespace": namespace, "resourceVersion": resource_version, "annotations": annotations});
    let data = BTreeMap::from_iter(values.map(|(key, value)| (key, STANDARD.encode(value))));
    Ok(json!({"metadata": metadata, "data": data}).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_secret_has_only_what_the_gateway_reads() {
        let values = [("tls.crt", "c"), ("tls.key", "k"), ("auth", "a:b"), ("ann", "$2y$1"), ("release", "other")];
        let data = BTreeMap::from(values.map(|(key, value)| (key, STANDARD.encode(value))));
        let annotations = json!({"coracle.io/acme": "mark", "note": "other"});
        let metadata = json!({"name": "s", "namespace": "n", "resourceVersion": "7", "annotations": annotations});
        let whole = json!({"metadata": metadata, "data": data}).to_string();

        let saved = saved_secret(&whole).unwrap();
        let read = |text| format!("{:?}", serde_json::from_str::<Secret>(text).unwrap());
        assert_eq!(read(&saved), read(&whole));
        assert!(!saved.contains("release") && !saved.contains("note"), "{saved}");
    }
}
