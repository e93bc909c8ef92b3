//! Distributes the addresses of the pool and the ports of the nodes among Services, Gateways and the oldest Ingress,
//! without I/O. Older objects come first.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use component_helpers::gateways::Gateway;
use families::HasFamily as _;

use super::LoadBalancerSettings;
use super::gateway::{self, GatewayAddresses};
use super::host::{HostPort, LoadBalancerHost};
use super::ingress::Ingress;
use super::pool::AddressPool;
use super::service::Service;

/// The addresses of one Service.
#[derive(Debug)]
pub struct AddressAssignment {
    pub service: Arc<Service>,
    pub addresses: Vec<IpAddr>,
    /// Why the Service does not get all nodes.
    pub obstacle: Option<String>,
    /// Whether the addresses are from the pool.
    pub is_pooled: bool,
}

impl AddressAssignment {
    /// Whether the addresses differ from those in the status.
    pub fn is_new(&self) -> bool {
        !self.service.status.load_balancer.addresses().eq(self.addresses.iter().copied().map(Some))
            || self.service.status.announced_locally() != self.announced_locally().as_deref()
    }

    /// The addresses that nodes with a pod must answer for, separated by commas.
    pub fn announced_locally(&self) -> Option<String> {
        let is_local = self.is_pooled && self.service.is_local() && !self.addresses.is_empty();
        is_local.then(|| self.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

#[derive(Debug)]
pub struct LoadBalancerPlan {
    /// For each Service that this controller is responsible for, and those whose addresses it has to remove.
    pub assignments: Vec<AddressAssignment>,
    /// The Gateways' addresses, with a pool.
    pub reaches: Vec<GatewayAddresses>,
    /// Why a node cannot serve the Ingress.
    pub ingress_obstacle: Option<String>,
}

/// `ingress` is the oldest one that the nodes serve themselves. `places` returns the nodes with a ready endpoint.
pub fn plan(
    mut services: Vec<Arc<Service>>,
    mut gateways: Vec<Arc<Gateway>>,
    mut ingress: Option<&Ingress>,
    hosts: &[LoadBalancerHost],
    settings: &LoadBalancerSettings,
    places: impl Fn(&Service) -> BTreeSet<String>,
) -> LoadBalancerPlan {
    let foreign = services.iter().filter(|service| service.is_foreign()).map(|service| service.claim());
    let mut pool = AddressPool::new(&settings.pool, hosts, foreign);
    services.retain(|service| service.matters() && !service.is_foreign());
    services.sort_by(|a, b| a.status.age(&a.metadata).cmp(&b.status.age(&b.metadata)));
    services.iter().filter(|service| is_pooled(service, settings)).for_each(|service| pool.keep(&service.claim()));
    let servers = hosts.iter().filter(|host| host.is_server).flat_map(LoadBalancerHost::public).copied().collect();
    gateways.iter().for_each(|gateway| pool.keep(&gateway::claim(gateway, &servers)));
    let mut ports = HostPortOwners { reserved: &settings.reserved, owners: HashMap::new() };
    let is_restricted = hosts.iter().any(LoadBalancerHost::is_enabled);
    let balancers: Vec<&LoadBalancerHost> = hosts.iter().filter(|host| host.is_enabled() || !is_restricted).collect();
    let mut assignments = Vec::new();
    let mut ingress_obstacle = None;
    for service in services {
        if let Some(older) = ingress.take_if(|ingress| ingress.age() < service.status.age(&service.metadata)) {
            ingress_obstacle = ports.take_for_ingress(older, hosts);
        }
        if is_pooled(&service, settings) {
            let (addresses, obstacle) = pool.take(&service.claim());
            assignments.push(AddressAssignment { service, addresses, obstacle, is_pooled: true });
        } else if service.is_balanced() {
            let (free, obstacle) = ports.take(&service, &balancers);
            let addresses = addresses(&service, &free, &places);
            let obstacle = obstacle.or_else(|| find_unmet_choice(&service, &free, settings));
            assignments.push(AddressAssignment { service, addresses, obstacle, is_pooled: false });
        } else if service.spec.kind != "LoadBalancer" {
            assignments.push(AddressAssignment { service, addresses: Vec::new(), obstacle: None, is_pooled: false });
        }
    }
    if let Some(youngest) = ingress {
        ingress_obstacle = ports.take_for_ingress(youngest, hosts);
    }
    gateways.sort_by(|a, b| a.metadata.creation_order().cmp(&b.metadata.creation_order()));
    let reaches = gateways.into_iter().map(|gateway| gateway::assign(gateway, &mut pool, &servers)).collect();
    LoadBalancerPlan { assignments, reaches, ingress_obstacle }
}

/// Whether the Service gets addresses of its own. One with local traffic must choose them, since its pods may run on
/// nodes outside of the pool's network.
fn is_pooled(service: &Service, settings: &LoadBalancerSettings) -> bool {
    let is_in_pool =
        |text: &&str| text.parse().is_ok_and(|ip: IpAddr| settings.pool.iter().any(|range| range.contains(&ip)));
    !settings.pool.is_empty()
        && service.is_balanced()
        && (!service.is_local() || service.chosen().iter().any(is_in_pool))
}

/// Says why a Service on the ports of `hosts` does not get an address that it has chosen.
fn find_unmet_choice(
    service: &Service,
    hosts: &[&LoadBalancerHost],
    settings: &LoadBalancerSettings,
) -> Option<String> {
    let is_of_node = |text: &str| text.parse().is_ok_and(|ip| hosts.iter().any(|host| host.public().contains(&ip)));
    let chosen = service.chosen().into_iter().find(|text| !is_of_node(text))?;
    let reason = match settings.pool.is_empty() {
        true => "needs a pool (--load-balancer-addresses)",
        false => "is not in the pool of load balancer addresses",
    };
    Some(format!("the chosen address {chosen} {reason}, so the Service gets the addresses of nodes"))
}

/// The ports of all nodes.
struct HostPortOwners<'a> {
    reserved: &'a BTreeSet<HostPort>,
    /// By node and port; such as `Service default/web`.
    owners: HashMap<(&'a str, HostPort), String>,
}

impl<'a> HostPortOwners<'a> {
    /// Takes a Service's ports on the nodes where all of them are free. Returns these nodes and an obstacle on another.
    /// A node is taken even if it is not ready or has no endpoint, so that the Service keeps its ports during a restart.
    fn take(
        &mut self,
        service: &Arc<Service>,
        hosts: &[&'a LoadBalancerHost],
    ) -> (Vec<&'a LoadBalancerHost>, Option<String>) {
        let mut free = Vec::new();
        let mut obstacle = None;
        for host in hosts.iter().filter(|host| host.may_serve(&service.metadata)) {
            let has_host = || service.status.load_balancer.addresses().flatten().any(|ip| host.public().contains(&ip));
            let of_gateway = service.ports().find(|port| host.gateway_ports.contains(port) && !has_host());
            let of_gateway =
                of_gateway.map(|port| format!("port {port} of node {} is used by the Ingress controller", host.name));
            match service.ports().find_map(|port| self.obstacle(host, &port)).or(of_gateway) {
                Some(found) => obstacle = obstacle.or(Some(found)),
                None => free.push(*host),
            }
        }
        let owner = format!("Service {}", service.metadata.key());
        for host in &free {
            self.owners.extend(service.ports().map(|port| ((host.name.as_str(), port), owner.clone())));
        }
        (free, obstacle)
    }

    /// Takes the ports on the nodes that serve the Ingress. Returns the first obstacle.
    fn take_for_ingress(&mut self, ingress: &Ingress, hosts: &'a [LoadBalancerHost]) -> Option<String> {
        let mut obstacle = None;
        let owner = format!("Ingress {}", ingress.metadata.key());
        for host in hosts.iter().filter(|host| ingress.is_served_by(host)) {
            for port in Ingress::ports() {
                match self.obstacle(host, &port) {
                    Some(found) => obstacle = obstacle.or(Some(found)),
                    None => drop(self.owners.insert((host.name.as_str(), port), owner.clone())),
                }
            }
        }
        obstacle
    }

    fn obstacle(&self, host: &'a LoadBalancerHost, port: &HostPort) -> Option<String> {
        if self.reserved.contains(port) || host.kubelet.as_ref() == Some(port) {
            return Some(format!("port {port} of the nodes is used by the cluster itself"));
        }
        let owner = self.owners.get(&(host.name.as_str(), port.clone()))?;
        Some(format!("port {port} of the nodes is taken by the older {owner}"))
    }
}

/// The external addresses of the nodes that can serve now or, if none has one, the internal addresses.
fn addresses(
    service: &Service,
    hosts: &[&LoadBalancerHost],
    places: impl Fn(&Service) -> BTreeSet<String>,
) -> Vec<IpAddr> {
    let places = service.is_local().then(|| places(service));
    let is_able = |host: &&&LoadBalancerHost| {
        host.is_ready && !host.is_hidden() && places.as_ref().is_none_or(|places| places.contains(&host.name))
    };
    // A faulty node is better than no address.
    let has_sound = hosts.iter().filter(is_able).any(|host| !host.is_faulty);
    let all = |of: fn(&LoadBalancerHost) -> &Vec<IpAddr>| {
        let addresses =
            hosts.iter().filter(is_able).filter(|host| !(has_sound && host.is_faulty)).flat_map(|host| of(host));
        addresses.filter(|address| service.has_family(address.family())).copied().collect::<BTreeSet<_>>()
    };
    let external = all(|host| &host.external);
    let chosen = if external.is_empty() { all(|host| &host.internal) } else { external };
    chosen.into_iter().collect()
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
