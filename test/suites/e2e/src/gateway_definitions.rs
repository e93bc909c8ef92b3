//! Stand-ins for the definitions of the Gateway API.

use crate::kubectl::Kubectl;

/// Kind, its plural, and whether it has a namespace.
pub const KINDS: [(&str, &str, bool); 5] = [
    ("GatewayClass", "gatewayclasses", false),
    ("Gateway", "gateways", true),
    ("HTTPRoute", "httproutes", true),
    ("GRPCRoute", "grpcroutes", true),
    ("ReferenceGrant", "referencegrants", true),
];

/// Installs definitions without schemas.
pub fn define(k: &Kubectl) -> anyhow::Result<()> {
    let definition = |(kind, plural, has_namespace): (&str, &str, bool)| {
        let scope = if has_namespace { "Namespaced" } else { "Cluster" };
        let singular = kind.to_ascii_lowercase();
        format!(
            "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {plural}.gateway.networking.k8s.io
  annotations: {{api-approved.kubernetes.io: unapproved, gateway.networking.k8s.io/bundle-version: v1.5.0}}
spec:
  group: gateway.networking.k8s.io
  scope: {scope}
  names: {{kind: {kind}, plural: {plural}, singular: {singular}}}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {{status: {{}}}}
    schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}
"
        )
    };
    k.apply(&KINDS.map(definition).join("---"))?;
    let accepted = "get gatewayclass coracle -o 'jsonpath={.status.conditions[?(@.type==\"Accepted\")].status}'";
    k.until(accepted, |text| text == "True").map(drop)
}
