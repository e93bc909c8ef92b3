//! Chooses the addresses and ports of a Service.

use std::collections::BTreeSet;
use std::net::IpAddr;

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult, GroupVersionKind, field};
use apis::addresses::sloppy_ip;
use families::Family;
use serde_json::{Value, json};
use storage::CompanionWrite;

use super::fields::{
    addresses, families, held_addresses, held_ports, needs_address, needs_health_port, needs_node_ports, ports_mut,
    spec,
};
use super::ports::{PortsInUse, candidates};
use super::{OwningService, ServiceAllocations, ServiceCidrRanges, ServiceOptions};

/// Fills in what `service` lacks; `old` is the Service before an update. Returns the claims to its new addresses and
/// ports, and writes nothing.
pub(super) fn settle(
    all: &ServiceAllocations,
    service: &mut Value,
    old: Option<&Value>,
) -> ApiResult<Vec<CompanionWrite>> {
    let mut work = ServiceAllocator {
        all,
        holder: OwningService::of(service),
        had_addresses: old.map(held_addresses).unwrap_or_default(),
        had_ports: old.map(held_ports).unwrap_or_default(),
        in_use: if needs_node_ports(service) { all.ports.read()? } else { PortsInUse::default() },
        new_ports: BTreeSet::new(),
        claims: Vec::new(),
        errors: Vec::new(),
    };
    work.settle_all(service, old)?;
    Ok(work.claims)
}

struct ServiceAllocator<'a> {
    all: &'a ServiceAllocations,
    holder: OwningService,
    had_addresses: Vec<IpAddr>,
    had_ports: BTreeSet<u16>,
    in_use: PortsInUse,
    new_ports: BTreeSet<u16>,
    claims: Vec<CompanionWrite>,
    errors: field::ErrorList,
}

impl ServiceAllocator<'_> {
    fn settle_all(&mut self, service: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        // The families of an unchanged Service may exceed its addresses if the cluster's families have changed.
        let is_same = |old: &Value| {
            let listed = addresses(service);
            !listed.is_empty() && addresses(old) == listed && families(old) == families(service)
        };
        if needs_address(service) && !old.is_some_and(is_same) {
            self.settle_addresses(service)?;
        }
        self.settle_ports(service);
        self.settle_health_port(service);
        if self.errors.is_empty() {
            return Ok(());
        }
        Err(ApiError::invalid(&GroupVersionKind::new("", "v1", "Service"), service.name(), &self.errors))
    }

    /// Allocates one address for each family of the Service.
    fn settle_addresses(&mut self, service: &mut Value) -> ApiResult<()> {
        let mut listed = addresses(service);
        if listed.first().is_some_and(|first| first == "None") {
            return Ok(());
        }
        let families = families(service);
        listed.resize(families.len().max(listed.len()), String::new());
        let given = json!(listed);
        for (address, family) in listed.iter_mut().zip(families) {
            if !address.is_empty() {
                self.certain_address(address, &given)?;
            } else if let Some(found) = self.any_address(family)? {
                *address = found.to_string();
            }
        }
        spec(service).insert("clusterIP".to_owned(), json!(listed.first()));
        spec(service).insert("clusterIPs".to_owned(), json!(listed));
        Ok(())
    }

    fn any_address(&mut self, family: Family) -> ApiResult<Option<IpAddr>> {
        let all = self.all;
        let ranges = ServiceCidrRanges::read(&all.storage, &all.options)?;
        for address in ranges.candidates(family).filter(|address| !all.options.reserved.contains(address)) {
            if self.take_address(address) {
                return Ok(Some(address));
            }
        }
        let path = field::Path::new("spec").child("clusterIPs");
        self.errors.push(field::Error::internal(&path, "failed to allocate a serviceIP: range is full"));
        Ok(None)
    }

    /// Allocates an address that the client chose; `given` has all of them.
    fn certain_address(&mut self, text: &str, given: &Value) -> ApiResult<()> {
        let Some(address) = sloppy_ip(text) else { return Ok(()) };
        if self.had_addresses.contains(&address) {
            return Ok(());
        }
        let why = if !ServiceCidrRanges::read(&self.all.storage, &self.all.options)?.may_give(address) {
            "the provided network does not match the current range"
        } else if !self.take_address(address) {
            "provided IP is already allocated"
        } else {
            return Ok(());
        };
        let path = field::Path::new("spec").child("clusterIPs");
        let why = format!("failed to allocate IP {text}: {why}");
        self.errors.push(field::Error::invalid(&path, given.clone(), why));
        Ok(())
    }

    /// Returns false if `address` is taken.
    fn take_address(&mut self, address: IpAddr) -> bool {
        let is_free = self.all.ledger.get(address).is_none();
        if is_free {
            self.claims.push(self.all.ledger.claim(address, &self.holder));
        }
        is_free
    }

    /// Returns false if `port` is taken.
    fn take_port(&mut self, port: u16) -> bool {
        let is_free = self.in_use.is_free(port) && self.new_ports.insert(port);
        if is_free {
            self.claims.push(self.all.ports.claim(&self.in_use, port, &self.holder));
        }
        is_free
    }

    fn settle_ports(&mut self, service: &mut Value) {
        if !needs_node_ports(service) {
            return;
        }
        let allocate = service.str_at("spec/type") != "LoadBalancer"
            || service.at("spec/allocateLoadBalancerNodePorts").and_then(Value::as_bool) != Some(false);
        // A service may use the same node port for several protocols.
        let mut mine: Vec<(i64, u16)> = Vec::new();
        for (index, port) in ports_mut(service).iter_mut().enumerate() {
            let wanted = port.i64_at("nodePort").unwrap_or(0);
            let number = port.i64_at("port").unwrap_or(0);
            let path = || field::Path::new("spec").child("ports").index(index).child("nodePort");
            let given = if wanted != 0 {
                match u16::try_from(wanted) {
                    Ok(wanted) if mine.iter().any(|(_, p)| *p == wanted) => Ok(wanted),
                    Ok(wanted) => self.certain_port(wanted),
                    Err(_) => Err(self.out_of_range()),
                }
            } else if !allocate {
                continue;
            } else if let Some((_, shared)) = mine.iter().find(|(n, _)| *n == number) {
                Ok(*shared)
            } else {
                self.any_port()
            };
            match given {
                Ok(given) => {
                    mine.push((number, given));
                    object_mut(port).insert("nodePort".to_owned(), given.into());
                }
                Err(why) => self.errors.push(field::Error::invalid(&path(), wanted, why)),
            }
        }
    }

    fn settle_health_port(&mut self, service: &mut Value) {
        if !needs_health_port(service) {
            return;
        }
        let wanted = service.i64_at("spec/healthCheckNodePort").unwrap_or(0);
        let given = match u16::try_from(wanted) {
            Ok(0) => self.any_port(),
            Ok(wanted) => self.certain_port(wanted),
            Err(_) => Err(self.out_of_range()),
        };
        match given {
            Ok(port) => drop(spec(service).insert("healthCheckNodePort".to_owned(), port.into())),
            Err(why) => {
                let path = field::Path::new("spec").child("healthCheckNodePort");
                self.errors.push(field::Error::invalid(&path, wanted, why));
            }
        }
    }

    fn any_port(&mut self) -> Result<u16, String> {
        let options = &self.all.options;
        let port = candidates(options).find(|port| !options.cluster_ports.contains(port) && self.take_port(*port));
        port.ok_or_else(|| "failed to allocate a nodePort: range is full".to_owned())
    }

    fn certain_port(&mut self, port: u16) -> Result<u16, String> {
        let options = &self.all.options;
        if self.had_ports.contains(&port) {
            return Ok(port);
        }
        if port < options.node_port_first || port > options.node_port_last {
            return Err(self.out_of_range());
        }
        if options.cluster_ports.contains(&port) {
            return Err("provided port is already allocated: the cluster itself listens on it".to_owned());
        }
        if !self.take_port(port) {
            return Err("provided port is already allocated".to_owned());
        }
        Ok(port)
    }

    fn out_of_range(&self) -> String {
        let ServiceOptions { node_port_first, node_port_last, .. } = self.all.options;
        format!(
            "provided port is not in the valid range. The range of valid ports is {node_port_first}-{node_port_last}"
        )
    }
}
