//! Turns the ports of a Service into rules.
//!
//! The chains of a port, each created only if another rule leads to it:
//! - `service-…`: any usable endpoint, chosen at random
//! - `local-…`: an endpoint on this node
//! - `external-…`: traffic from outside (node ports, external and load balancer IPs)
//! - `on-node-…`: traffic for a load balancer at any address of the node
//! - `endpoint-…`: a single endpoint, only with session affinity

use std::fmt::Write as _;
use std::net::SocketAddr;

use component_base::hash::fnv32a;
use families::HasFamily as _;
use ipnet::IpNet;

use crate::model::{EndpointTarget, PortRules};
use crate::ruleset::{NftMap, Ruleset};

/// nft allows longer names, but these should be readable.
const NAME_MAX: usize = 110;
/// Up to this many endpoints are chosen by a rule each, more by a map in one rule. The kernel takes time for each map that
/// grows with their number: 10,000 in one transaction take most of a minute.
const FEW: usize = 8;

/// The rules of one Service in the address family of `cluster_cidr`.
pub fn compute_ruleset(ports: &[PortRules], cluster_cidr: IpNet) -> Ruleset {
    let mut ruleset = Ruleset::default();
    for port in ports {
        PortRuleBuilder::new(port, cluster_cidr, &mut ruleset).compute();
    }
    ruleset
}

struct PortRuleBuilder<'a> {
    port: &'a PortRules,
    cluster_cidr: IpNet,
    /// The prefix of address fields.
    ip: &'static str,
    /// The common part of the chains' names: a hash, then a readable description.
    name: String,
    out: &'a mut Ruleset,
}

impl<'a> PortRuleBuilder<'a> {
    fn new(port: &'a PortRules, cluster_cidr: IpNet, out: &'a mut Ruleset) -> Self {
        let readable = format!("{}/{}/{}/{}", port.namespace, port.service, port.protocol.as_str(), port.port_name);
        let mut name = format!("{:08x}-{readable}", fnv32a(readable.as_bytes()));
        name.truncate(NAME_MAX);
        let ip = nft::prefix(cluster_cidr.family());
        Self { port, cluster_cidr, ip, name: name.trim_end_matches('/').to_owned(), out }
    }

    fn compute(&mut self) {
        self.for_cluster_ips();
        self.for_external();
        self.endpoints();
    }

    fn key(&self, address: impl std::fmt::Display) -> String {
        format!("{address} . {} . {}", self.port.protocol.as_str(), self.port.port)
    }

    fn chain(&mut self, kind: &str, rules: Vec<String>) -> String {
        let name = format!("{kind}-{}", self.name);
        self.out.chains.insert(name.clone(), rules);
        name
    }

    /// The rule for connections without an endpoint: reject if the Service has none at all, drop if it has some on
    /// other nodes.
    fn refusal(&self) -> String {
        if self.port.cluster.is_empty() { "goto reject-chain" } else { "drop" }.to_owned()
    }

    fn for_cluster_ips(&mut self) {
        let port = self.port;
        let targets = if port.internal_local { &port.local } else { &port.cluster };
        for address in &port.cluster_ips {
            self.out.insert(NftMap::ClusterIps, address.to_string(), String::new());
            let key = self.key(address);
            if targets.is_empty() {
                self.out.insert(NftMap::UnusableServiceIps, key, self.refusal());
            } else {
                let chain = if port.internal_local { "local" } else { "service" };
                self.out.insert(NftMap::ServiceIps, key, format!("goto {chain}-{}", self.name));
            }
        }
    }

    fn for_external(&mut self) {
        let port = self.port;
        let addresses: Vec<_> = port.external_ips.iter().chain(&port.load_balancer_ips).collect();
        if addresses.is_empty() && port.node_port.is_none() {
            return;
        }
        if port.cluster.is_empty() {
            for address in addresses {
                self.out.insert(NftMap::UnusableServiceIps, self.key(address), self.refusal());
            }
            if let Some(node_port) = port.node_port {
                let key = format!("{} . {node_port}", port.protocol.as_str());
                self.out.insert(NftMap::UnusableNodePorts, key, self.refusal());
            }
            return;
        }
        let external = self.external_chain();
        for address in &port.external_ips {
            self.out.insert(NftMap::ServiceIps, self.key(address), format!("goto {external}"));
        }
        let load_balancer = match &port.source_ranges {
            Some(ranges) if !port.load_balancer_ips.is_empty() => {
                let refuse = match ranges.join(", ").as_str() {
                    "" => "drop".to_owned(),
                    ranges => format!("{} saddr != {{ {ranges} }} drop", self.ip),
                };
                self.chain("firewall", vec![refuse, format!("goto {external}")])
            }
            _ => external.clone(),
        };
        for address in &port.load_balancer_ips {
            self.out.insert(NftMap::ServiceIps, self.key(address), format!("goto {load_balancer}"));
        }
        if let Some(exceptions) = &port.on_node_except {
            let spared = exceptions.iter().map(|address| format!("{} daddr {address} accept", self.ip));
            let rules = spared.chain([format!("goto {load_balancer}")]).collect();
            let chain = self.chain("on-node", rules);
            let key = format!("{} . {}", port.protocol.as_str(), port.port);
            self.out.insert(NftMap::LoadBalancerPorts, key, format!("goto {chain}"));
        }
        if let Some(node_port) = port.node_port {
            let key = format!("{} . {node_port}", port.protocol.as_str());
            self.out.insert(NftMap::NodePorts, key, format!("goto {external}"));
        }
    }

    fn external_chain(&mut self) -> String {
        let service = format!("goto service-{}", self.name);
        let mut rules = Vec::new();
        if self.port.external_local {
            // Traffic from inside the cluster has no external source address to preserve, so any endpoint will do.
            let fallback = if self.port.local.is_empty() { "drop".into() } else { format!("goto local-{}", self.name) };
            rules.push(format!("{} saddr {} {service}", self.ip, self.cluster_cidr));
            rules.push(format!("fib saddr type != local {fallback}"));
        }
        rules.extend(["jump mark-for-masquerade".into(), service]);
        self.chain("external", rules)
    }

    /// Adds the chains that choose an endpoint, if any rule leads to them.
    fn endpoints(&mut self) {
        let port = self.port;
        let external = !port.cluster.is_empty() && self.out.chains.contains_key(&format!("external-{}", self.name));
        if !port.cluster.is_empty() && (external || !port.internal_local) {
            self.choice("service", &port.cluster);
        }
        if !port.local.is_empty() && (port.internal_local || (external && port.external_local)) {
            self.choice("local", &port.local);
        }
        for target in port.cluster.iter().chain(&port.local) {
            let address = target.address;
            self.out.insert(NftMap::Hairpin, format!("{address} . {address}"), String::new());
        }
    }

    fn choice(&mut self, kind: &str, targets: &[EndpointTarget]) {
        let mut rules = Vec::new();
        // Replies to clients that are not pods must return through this node.
        for address in &self.port.cluster_ips {
            let ip = self.ip;
            let cidr = self.cluster_cidr;
            rules.push(format!("{ip} daddr {address} {ip} saddr != {cidr} jump mark-for-masquerade"));
        }
        match self.port.affinity {
            None => rules.append(&mut self.translate(targets)),
            Some(seconds) => self.stay(targets, seconds, &mut rules),
        }
        self.chain(kind, rules);
    }

    fn translate(&self, targets: &[EndpointTarget]) -> Vec<String> {
        if targets.len() <= FEW {
            return choose_by_rules(targets.iter().map(|target| self.translate_to(target)).collect());
        }
        let mut map = String::new();
        for (number, target) in targets.iter().enumerate() {
            let comma = if number == 0 { "" } else { ", " };
            // Writing to a String cannot fail.
            let _ = write!(map, "{comma}{number} : {} . {}", target.address, target.port);
        }
        let protocol = self.port.protocol.as_str();
        let ip = self.ip;
        let count = targets.len();
        vec![format!("meta l4proto {protocol} dnat {ip} to numgen random mod {count} map {{ {map} }}")]
    }

    fn translate_to(&self, target: &EndpointTarget) -> String {
        let to = SocketAddr::new(target.address, target.port);
        format!("meta l4proto {} dnat {} to {to}", self.port.protocol.as_str(), self.ip)
    }

    /// Session affinity: each endpoint has a set of its clients. The time is in the rule, because older kernels
    /// cannot change that of a set.
    fn stay(&mut self, targets: &[EndpointTarget], seconds: u32, rules: &mut Vec<String>) {
        let mut choices = Vec::new();
        let mut stays = Vec::new();
        for target in targets {
            let of = format!("{}-{}__{}", self.name, target.address, target.port).replace(':', "_");
            let chain = format!("endpoint-{of}");
            let set = format!("affinity-{of}");
            let address = nft::address_type(self.cluster_cidr.family());
            self.out.sets.insert(set.clone(), format!("type {address}; flags dynamic,timeout;"));
            let rules =
                vec![format!("update @{set} {{ {} saddr timeout {seconds}s }}", self.ip), self.translate_to(target)];
            self.out.chains.insert(chain.clone(), rules);
            stays.push(format!("{} saddr @{set} goto {chain}", self.ip));
            choices.push(format!("goto {chain}"));
        }
        rules.append(&mut stays);
        if targets.len() <= FEW {
            rules.append(&mut choose_by_rules(choices));
            return;
        }
        let choices: Vec<String> = choices.iter().enumerate().map(|(number, to)| format!("{number} : {to}")).collect();
        rules.push(format!("numgen random mod {} vmap {{ {} }}", targets.len(), choices.join(", ")));
    }
}

/// Rules that pick one of the statements at random, each with the same probability.
fn choose_by_rules(statements: Vec<String>) -> Vec<String> {
    let count = statements.len();
    let choose = |(number, statement)| match count - number {
        1 => statement,
        left => format!("numgen random mod {left} 0 {statement}"),
    };
    statements.into_iter().enumerate().map(choose).collect()
}

/// A table with every kind of rule, to try nft and the kernel.
pub fn trial_script(cluster_cidr: IpNet) -> String {
    let address = |position| families::address_at(&cluster_cidr, position);
    let targets: Vec<EndpointTarget> =
        (1..).take(FEW + 1).map(|port| EndpointTarget { address: address(1), port }).collect();
    let ports = [(80, None), (81, Some(60))].map(|(port, affinity)| PortRules {
        namespace: "default".into(),
        service: "trial".into(),
        port_name: format!("port-{port}"),
        protocol: nft::Protocol::Tcp,
        port,
        node_port: Some(port),
        cluster_ips: vec![address(2)],
        external_ips: Vec::new(),
        load_balancer_ips: vec![address(3)],
        on_node_except: Some(vec![address(4)]),
        source_ranges: Some(vec![cluster_cidr.to_string()]),
        affinity,
        internal_local: false,
        external_local: true,
        cluster: targets.clone(),
        local: targets[..2].to_vec(),
        draining: Vec::new(),
    });
    crate::ruleset::to_script(&compute_ruleset(&ports, cluster_cidr), cluster_cidr)
}
