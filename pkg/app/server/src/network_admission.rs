//! Judges Ingresses, Services and NetworkPolicies by the rules of the loops that will read them.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use admission::{Attributes, ObjectReader, Plugin};
use apimachinery::json::from_value;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiResult, GroupResource};
use client::{EventType, Recorder};
use gateway::review::{Ingress, IngressReview};
use k8s_openapi::api::core::v1::ObjectReference;
use registry::Registry;
use serde_json::Value;
use storage::StoredObject;

const NETWORKING: &str = "networking.k8s.io";
const CLOSED: &str = "nodes let no connection through this object";

struct LimitedKind {
    group: &'static str,
    plural: &'static str,
    find_excess: fn(&Value) -> Option<String>,
}

const LIMITED: [LimitedKind; 2] = [
    LimitedKind {
        group: "",
        plural: "services",
        find_excess: |object| Some(proxy::limits::check_size(&from_value(object).ok()?).err()?.to_string()),
    },
    LimitedKind {
        group: NETWORKING,
        plural: "networkpolicies",
        find_excess: |object| Some(network_policy::check_size(&from_value(object).ok()?).err()?.to_string()),
    },
];

/// Gives an Event to each object that an earlier version has admitted past the limits.
pub fn report_stored_excess(registry: &Registry, recorder: &Recorder) {
    for limited in LIMITED {
        for object in registry.read_all(limited.group, limited.plural, "").iter().map(StoredObject::decode) {
            let Some(excess) = (limited.find_excess)(&object) else { continue };
            let [api_version, kind, namespace, name, uid] =
                ["apiVersion", "kind", "metadata/namespace", "metadata/name", "metadata/uid"]
                    .map(|path| Some(object.str_at(path).to_owned()));
            let reference = ObjectReference { api_version, kind, namespace, name, uid, ..ObjectReference::default() };
            recorder.event(&reference, EventType::Warning, "TooLarge", &format!("{CLOSED}: {excess}"));
        }
    }
}

/// Refuses the objects that nodes would not turn into rules.
pub struct NetworkLimits;

impl Plugin for NetworkLimits {
    fn name(&self) -> &'static str {
        "NetworkLimits"
    }

    fn validate(&self, request: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let Some(limited) = LIMITED.iter().find(|it| request.is(it.group, it.plural)) else { return Ok(()) };
        let find_excess = limited.find_excess;
        let Some(excess) = object.and_then(find_excess) else { return Ok(()) };
        if old.and_then(find_excess).is_none() {
            return Err(request.forbidden(object, excess));
        }

        // An object of an earlier version must still be able to lose its finalizers.
        (request.warn)(format!("{CLOSED}: {excess}"));
        Ok(())
    }
}

/// Warns about closed routes, and refuses the writes that would take a route or an address from another namespace.
pub struct RouteOwnership(pub Arc<dyn ObjectReader>);

impl Plugin for RouteOwnership {
    fn name(&self) -> &'static str {
        "RouteOwnership"
    }

    fn validate(&self, request: &Attributes<'_>, object: Option<&Value>, old: Option<&Value>) -> ApiResult<()> {
        let refusal = match object {
            Some(new) if request.is(NETWORKING, "ingresses") => self.review_ingress(request, new, old),
            Some(new) if request.is("", "services") && !is_administrator(request) => {
                self.find_taken_address(request.namespace, new, old)
            }
            _ => None,
        };
        refusal.map_or(Ok(()), |why| Err(request.forbidden(object, why)))
    }
}

fn is_administrator(request: &Attributes<'_>) -> bool {
    request.user.groups.iter().any(|group| group == "system:masters")
}

impl RouteOwnership {
    fn review_ingress(&self, request: &Attributes<'_>, new: &Value, old: Option<&Value>) -> Option<String> {
        let classes = self.0.list(&GroupResource::new(NETWORKING, "ingressclasses"), "");
        let classes: Vec<_> = classes.iter().filter_map(|class| from_value(class).ok().map(Arc::new)).collect();
        let review = IngressReview::new(&classes);
        let new: Ingress = from_value(new).ok()?;
        for warning in review.warnings(&new) {
            (request.warn)(warning);
        }

        if is_administrator(request) {
            return None;
        }
        let list_all = || self.list_outside("", NETWORKING, "ingresses").filter_map(|other| from_value(&other).ok());
        review.find_takeover(&from_value(old?).ok()?, &new, list_all)
    }

    /// Nodes lead all traffic for an external IP to its Service, whoever else has that address.
    fn find_taken_address(&self, namespace: &str, new: &Value, old: Option<&Value>) -> Option<String> {
        let of_service =
            |service| Sockets::new(Value::array_at(service, "spec/externalIPs").iter(), service.array_at("spec/ports"));
        let wanted = of_service(new);
        if wanted.addresses.is_empty() || old.is_some_and(|old| of_service(old) == wanted) {
            return None;
        }

        for (group, plural) in
            [("", "services"), ("discovery.k8s.io", "endpointslices"), (NETWORKING, "ingresses"), ("", "pods")]
        {
            for other in self.list_outside(namespace, group, plural) {
                if let Some(socket) = wanted.find_common(&Sockets::served_by(plural, &other)) {
                    return Some(format!("the external IP {socket} is in use in the namespace {}", other.namespace()));
                }
            }
        }
        None
    }

    /// The objects of all other namespaces. Only those of one namespace are decoded at a time.
    fn list_outside(&self, own: &str, group: &str, plural: &str) -> impl Iterator<Item = Arc<Value>> {
        let resource = GroupResource::new(group, plural);
        let mut namespaces = self.0.list(&GroupResource::new("", "namespaces"), "");
        namespaces.retain(|namespace| namespace.name() != own);
        namespaces.into_iter().flat_map(move |namespace| self.0.list(&resource, namespace.name()))
    }
}

/// Each of the ports at each of the addresses.
#[derive(PartialEq)]
struct Sockets {
    addresses: HashSet<IpAddr>,
    ports: HashSet<String>,
}

impl Sockets {
    fn new<'a>(addresses: impl Iterator<Item = &'a Value>, ports: &[Value]) -> Self {
        Self {
            addresses: addresses.filter_map(|text| text.as_str()?.parse().ok()).collect(),
            ports: ports.iter().map(|port| format!("{}/{}", port["port"], port.str_at("protocol"))).collect(),
        }
    }

    fn served_by(plural: &str, object: &Value) -> Self {
        let balanced = object.array_at("status/loadBalancer/ingress").iter().map(|address| &address["ip"]);
        match plural {
            "services" => {
                let own = object.array_at("spec/clusterIPs").iter().chain(object.array_at("spec/externalIPs"));
                Self::new(own.chain(balanced), object.array_at("spec/ports"))
            }
            "endpointslices" => {
                let addresses = object.array_at("endpoints").iter().flat_map(|one| one.array_at("addresses"));
                Self::new(addresses, object.array_at("ports"))
            }
            "pods" => Self::of_host_ports(object),
            _ => Self { ports: ["80/TCP", "443/TCP"].map(str::to_owned).into(), ..Self::new(balanced, &[]) },
        }
    }

    fn of_host_ports(pod: &Value) -> Self {
        let containers = pod.array_at("spec/containers").iter().chain(pod.array_at("spec/initContainers"));
        let ports = containers.flat_map(|container| container.array_at("ports"));
        let is_finished = matches!(pod.str_at("status/phase"), "Succeeded" | "Failed");
        let ports = ports.filter(|port| !is_finished && !port["hostPort"].is_null());

        let of_node = pod.array_at("status/hostIPs").iter().map(|address| &address["ip"]);
        Self {
            ports: ports.clone().map(|port| format!("{}/{}", port["hostPort"], port.str_at("protocol"))).collect(),
            ..Self::new(of_node.chain(ports.map(|port| &port["hostIP"])), &[])
        }
    }

    fn find_common(&self, other: &Self) -> Option<String> {
        let address = self.addresses.intersection(&other.addresses).next()?;
        Some(format!("{address} with the port {}", self.ports.intersection(&other.ports).next()?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_host_port_is_in_use_at_the_addresses_of_its_node() {
        let pod = Sockets::served_by(
            "pods",
            &json!({
                "spec": {"containers": [{"ports": [{"containerPort": 80, "hostPort": 8099, "protocol": "TCP"}]}]},
                "status": {"hostIPs": [{"ip": "192.0.2.1"}]},
            }),
        );
        for (ip, port, is_taken) in [("192.0.2.1", 8099, true), ("192.0.2.1", 80, false), ("192.0.2.2", 8099, false)] {
            let wanted = Sockets::new([json!(ip)].iter(), &[json!({"port": port, "protocol": "TCP"})]);
            assert_eq!(wanted.find_common(&pod).is_some(), is_taken, "{ip}:{port}");
        }
    }
}
