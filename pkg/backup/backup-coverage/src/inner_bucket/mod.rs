//! Notices a bucket whose address leads into the cluster that it backs up, and finds the pods behind that address.

mod endpoint;
mod routes;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::IpAddr;

use apimachinery::labels::LabelSelector;
use apimachinery::meta::ObjectExt as _;
use client::{Client, Detail, ObjectKey};
use futures::future::BoxFuture;
use ipnet::IpNet;
use serde_json::Value;
use workload_needs::listing::visit_all;

pub use self::endpoint::BucketEndpoint;
use self::routes::{HostMatch, MatchingRule};

const GATEWAY_API: &str = "gateway.networking.k8s.io";
/// Groups and resources, in the order of the fields of [`AddressedObjects`].
const RESOURCES: [(&str, &str); 5] = [
    ("core", "nodes"),
    ("core", "services"),
    ("networking.k8s.io", "ingresses"),
    (GATEWAY_API, "httproutes"),
    (GATEWAY_API, "gateways"),
];
/// On other ports, the host of an Ingress leads to other programs of the machine.
const WEB_PORTS: [u16; 2] = [80, 443];

/// A bucket that ends with the cluster.
#[derive(Clone, Debug)]
pub struct InnerBucket {
    endpoint: BucketEndpoint,
    /// Such as `the Service shop/minio`.
    owner: String,
    backends: Vec<Backend>,
}

/// The pods that answer at an address.
#[derive(Clone, Debug)]
enum Backend {
    Selected {
        namespace: String,
        selector: LabelSelector,
    },
    /// Without a node, the port counts on all of them.
    HostPort {
        node: Option<String>,
    },
    PodAddress,
}

struct AddressedObjects {
    nodes: Vec<Value>,
    services: Vec<Value>,
    ingresses: Vec<Value>,
    routes: Vec<Value>,
    gateways: Vec<Value>,
}

async fn list_all(client: &Client, group: &str, resource: &str) -> kube::Result<Vec<Value>> {
    let mut all = Vec::new();
    visit_all(client, (group, resource), Detail::Whole, &mut |object| all.push(object.clone())).await?;
    Ok(all)
}

fn describe(kind: &str, object: &Value) -> String {
    format!("the {kind} {}/{}", object.namespace(), object.name())
}

impl InnerBucket {
    pub const REMEDY: &str = "Run `coracle backup setup URL` with a bucket outside of the cluster. If the cluster only \
        forwards to the S3 server, give that server's own address.";

    /// `objects_of` takes a group and a resource, such as `core` and `services`.
    pub fn of(
        endpoint: BucketEndpoint,
        vip: Option<IpAddr>,
        mut objects_of: impl FnMut(&str, &str) -> Vec<Value>,
    ) -> Option<Self> {
        AddressedObjects::new(RESOURCES.map(|(group, resource)| objects_of(group, resource))).find(endpoint, vip)
    }

    /// Looks in a running cluster.
    pub fn read(
        client: &Client,
        endpoint: BucketEndpoint,
        vip: Option<IpAddr>,
    ) -> BoxFuture<'_, kube::Result<Option<Self>>> {
        Box::pin(async move {
            let mut lists: [Vec<Value>; 5] = Default::default();
            for (list, (group, resource)) in lists.iter_mut().zip(RESOURCES) {
                *list = match list_all(client, group, resource).await {
                    // The Gateway API is optional, and a fault of it must not stop the backups.
                    Err(kube::Error::Api(_)) if group == GATEWAY_API => Vec::new(),
                    listed => listed?,
                };
            }
            Ok(AddressedObjects::new(lists).find(endpoint, vip))
        })
    }

    /// A loopback address may also be the near end of a tunnel to another place.
    pub fn is_loopback(&self) -> bool {
        self.endpoint.is_loopback()
    }

    /// Whether a pod behind the address uses the PVC. `None` if no pod uses it at present.
    pub async fn is_stored_in(&self, client: &Client, claim: &ObjectKey) -> kube::Result<Option<bool>> {
        let is_elsewhere = |backend: &Backend| matches!(backend, Backend::Selected { namespace, .. } if **namespace != *claim.namespace);
        if self.backends.iter().all(is_elsewhere) {
            return Ok(Some(false));
        }
        let pods = list_all(client, "core", &format!("namespaces/{}/pods", claim.namespace)).await?;
        Ok(self.is_served_with(&claim.name, &pods))
    }

    fn is_served_with(&self, claim: &str, pods: &[Value]) -> Option<bool> {
        let users = pods.iter().filter(|pod| {
            pod.array_at("spec/volumes").iter().any(|it| it.str_at("persistentVolumeClaim/claimName") == claim)
        });
        users.map(|pod| self.backends.iter().any(|backend| backend.has(pod, &self.endpoint))).max()
    }
}

impl fmt::Display for InnerBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { endpoint, owner, .. } = self;
        write!(f, "the bucket is inside the cluster, and ends with it: {endpoint} is an address of {owner}")
    }
}

impl Backend {
    fn of_service(service: &Value) -> Option<Self> {
        let labels = service["spec"]["selector"].as_object().filter(|labels| !labels.is_empty())?;
        Some(Self::Selected {
            namespace: service.namespace().to_owned(),
            selector: LabelSelector::from_map(Some(labels)),
        })
    }

    fn has(&self, pod: &Value, endpoint: &BucketEndpoint) -> bool {
        match self {
            Self::Selected { namespace, selector } => {
                pod.namespace() == namespace && selector.matches_map(pod.labels())
            }
            Self::PodAddress => pod.array_at("status/podIPs").iter().any(|it| endpoint.is_at(it.str_at("ip"))),
            Self::HostPort { node } => {
                // The API server gives the ports of a pod in the host's network a `hostPort` too.
                let mut ports = pod.array_at("spec/containers").iter().flat_map(|it| it.array_at("ports"));
                node.as_deref().is_none_or(|node| node == pod.str_at("spec/nodeName"))
                    && ports.any(|port| port["hostPort"] == endpoint.port)
            }
        }
    }
}

fn has_port(service: &Value, field: &str, port: u16) -> bool {
    service.array_at("spec/ports").iter().any(|it| it[field] == port)
}

fn has_address_in(service: &Value, path: &str, endpoint: &BucketEndpoint) -> bool {
    service.array_at(path).iter().filter_map(Value::as_str).any(|address| endpoint.is_at(address))
}

/// Takes a Service or an Ingress.
fn has_outer_address(object: &Value, endpoint: &BucketEndpoint) -> bool {
    let mut of_balancer = object.array_at("status/loadBalancer/ingress").iter();
    of_balancer.any(|it| endpoint.is_at(it.str_at("ip")) || endpoint.is_at(it.str_at("hostname")))
        || has_address_in(object, "spec/externalIPs", endpoint)
}

/// `SERVICE.NAMESPACE`, or `[POD.]SERVICE.NAMESPACE.svc[.DOMAIN]`.
fn is_name_of(service: &Value, host: &str) -> bool {
    let name = format!("{}.{}", service.name(), service.namespace());
    host == name || format!(".{host}.").contains(&format!(".{name}.svc."))
}

fn leads_to_service(service: &Value, endpoint: &BucketEndpoint, is_of_machine: bool) -> bool {
    let is_balanced =
        is_of_machine && service["spec"]["type"] == "LoadBalancer" || has_outer_address(service, endpoint);
    is_name_of(service, &endpoint.host)
        || has_address_in(service, "spec/clusterIPs", endpoint)
        || is_balanced && has_port(service, "port", endpoint.port)
        || is_of_machine && has_port(service, "nodePort", endpoint.port)
}

impl AddressedObjects {
    fn new([nodes, services, ingresses, routes, gateways]: [Vec<Value>; 5]) -> Self {
        Self { nodes, services, ingresses, routes, gateways }
    }

    fn find(&self, endpoint: BucketEndpoint, vip: Option<IpAddr>) -> Option<InnerBucket> {
        let node = self.nodes.iter().find(|node| {
            node.array_at("status/addresses").iter().any(|address| endpoint.is_at(address.str_at("address")))
        });
        let machine = machine_at(&endpoint, node, vip);
        let is_of_machine = machine.is_some();
        let holder = machine.or_else(|| self.balancer_at(&endpoint));
        let service = self.services.iter().find(|service| leads_to_service(service, &endpoint, is_of_machine));

        // The public address of a host may be that of a router in front of the cluster.
        let mut rules = self.rules_for(&endpoint);
        rules.retain(|rule| holder.is_some() || rule.host == HostMatch::Exact);
        let serving = rules.iter().filter(|rule| rule.path.is_some() && WEB_PORTS.contains(&endpoint.port));

        let (owner, backends) = if let Some(rule) = serving.max_by_key(|rule| (rule.host, rule.path)) {
            (rule.owner.clone(), self.backends_of(rule))
        } else if let Some(service) = service {
            (describe("Service", service), Vec::from_iter(Backend::of_service(service)))
        } else if let Some(holder) = holder {
            (holder, vec![Backend::HostPort { node: node.map(|node| node.name().to_owned()) }])
        } else if self.has_pod_network_with(&endpoint) {
            ("a pod".to_owned(), vec![Backend::PodAddress])
        } else {
            (rules.first()?.owner.clone(), Vec::new())
        };
        Some(InnerBucket { endpoint, owner, backends })
    }

    fn rules_for(&self, endpoint: &BucketEndpoint) -> Vec<MatchingRule> {
        let of_ingresses = self.ingresses.iter().flat_map(|ingress| routes::of_ingress(ingress, endpoint));
        of_ingresses.chain(self.routes.iter().flat_map(|route| routes::of_route(route, endpoint))).collect()
    }

    fn backends_of(&self, rule: &MatchingRule) -> Vec<Backend> {
        let named =
            self.services.iter().filter(|it| rule.services.contains(&(it.namespace().into(), it.name().into())));
        named.filter_map(Backend::of_service).collect()
    }

    /// The object whose load balancer has the address, on whichever port.
    fn balancer_at(&self, endpoint: &BucketEndpoint) -> Option<String> {
        let gateway = self.gateways.iter().find(|gateway| {
            gateway.array_at("status/addresses").iter().any(|it| endpoint.is_at(it.str_at("value")))
                || gateway.array_at("spec/listeners").iter().any(|it| endpoint.is_at(it.str_at("hostname")))
        });
        let service = self.services.iter().find(|service| has_outer_address(service, endpoint));
        let ingress = self.ingresses.iter().find(|ingress| has_outer_address(ingress, endpoint));
        let found = [("Gateway", gateway), ("Service", service), ("Ingress", ingress)];
        found.into_iter().find_map(|(kind, object)| Some(describe(kind, object?)))
    }

    fn has_pod_network_with(&self, endpoint: &BucketEndpoint) -> bool {
        let ranges = self.nodes.iter().flat_map(|node| node.array_at("spec/podCIDRs"));
        let mut ranges = ranges.filter_map(|range| range.as_str()?.parse::<IpNet>().ok());
        ranges.any(|range| endpoint.addresses.iter().any(|address| range.contains(address)))
    }
}

/// Describes the machine that has the address.
fn machine_at(endpoint: &BucketEndpoint, node: Option<&Value>, vip: Option<IpAddr>) -> Option<String> {
    if endpoint.is_loopback() {
        return Some("the server itself".to_owned());
    }
    if vip.is_some_and(|vip| endpoint.addresses.contains(&vip)) {
        return Some("the servers, as their virtual IP".to_owned());
    }
    let of_node = node.map(|node| format!("the Node {}", node.name()));
    of_node.or_else(|| Some(format!("the server {}", endpoint.server.as_ref()?)))
}
