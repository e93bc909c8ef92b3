//! Chooses the addresses and ports of a Service.

use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult, GroupVersionKind, field};
use apis::addresses::sloppy_ip;
use families::Family;
use serde_json::{Value, json};

use super::fields::{
    addresses, families, held_by, needs_address, needs_health_port, needs_node_ports, ports_mut, spec,
};
use super::{Held, Holder, Ranges, Reservation, ServiceOptions, Shared};

/// Allocates what `service` lacks; `old` is the Service before an update. A dry run allocates nothing.
pub(super) async fn settle(
    shared: &Arc<Shared>,
    service: &mut Value,
    old: Option<&Value>,
    dry_run: bool,
) -> ApiResult<Reservation> {
    let reservation = Reservation::new(shared.clone(), Holder::of(service));
    let had = old.map(held_by).unwrap_or_default();
    let mut work = Work { shared, dry_run, had, reservation, errors: Vec::new() };
    let settled = work.settle_all(service, old).await;
    let Work { mut reservation, had, .. } = work;
    if dry_run || settled.is_err() {
        reservation.abandon().await;
        return settled.map(|()| Reservation::default());
    }
    let has = held_by(service);
    reservation.given_up = had.into_iter().filter(|held| !has.contains(held)).collect();
    Ok(reservation)
}

struct Work<'a> {
    shared: &'a Arc<Shared>,
    dry_run: bool,
    had: Vec<Held>,
    reservation: Reservation,
    errors: field::ErrorList,
}

impl Work<'_> {
    async fn settle_all(&mut self, service: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        // The families of an unchanged Service may exceed its addresses if the cluster's families have changed.
        let is_same = |old: &Value| {
            let listed = addresses(service);
            !listed.is_empty() && addresses(old) == listed && families(old) == families(service)
        };
        if needs_address(service) && !old.is_some_and(is_same) {
            self.settle_addresses(service).await?;
        }
        self.settle_ports(service);
        self.settle_health_port(service);
        if self.errors.is_empty() {
            return Ok(());
        }
        Err(ApiError::invalid(&GroupVersionKind::new("", "v1", "Service"), service.name(), &self.errors))
    }

    /// Allocates one address for each family of the Service.
    async fn settle_addresses(&mut self, service: &mut Value) -> ApiResult<()> {
        let mut listed = addresses(service);
        if listed.first().is_some_and(|first| first == "None") {
            return Ok(());
        }
        let families = families(service);
        listed.resize(families.len().max(listed.len()), String::new());
        let given = json!(listed);
        for (address, family) in listed.iter_mut().zip(families) {
            if !address.is_empty() {
                self.certain_address(address, &given).await?;
            } else if let Some(found) = self.any_address(family).await? {
                *address = found.to_string();
            }
        }
        spec(service).insert("clusterIP".to_owned(), json!(listed.first()));
        spec(service).insert("clusterIPs".to_owned(), json!(listed));
        Ok(())
    }

    async fn any_address(&mut self, family: Family) -> ApiResult<Option<IpAddr>> {
        let shared = self.shared;
        let ranges = Ranges::read(&shared.storage, &shared.options)?;
        for address in ranges.candidates(family).filter(|address| !shared.options.reserved.contains(address)) {
            if self.take(address).await? {
                return Ok(Some(address));
            }
        }
        let path = field::Path::new("spec").child("clusterIPs");
        self.errors.push(field::Error::internal(&path, "failed to allocate a serviceIP: range is full"));
        Ok(None)
    }

    /// Allocates an address that the client chose; `given` has all of them.
    async fn certain_address(&mut self, text: &str, given: &Value) -> ApiResult<()> {
        let Some(address) = sloppy_ip(text) else { return Ok(()) };
        if self.had.contains(&Held::Address(address)) {
            return Ok(());
        }
        let why = if !Ranges::read(&self.shared.storage, &self.shared.options)?.may_give(address) {
            "the provided network does not match the current range"
        } else if !self.take(address).await? {
            "provided IP is already allocated"
        } else {
            return Ok(());
        };
        let path = field::Path::new("spec").child("clusterIPs");
        let why = format!("failed to allocate IP {text}: {why}");
        self.errors.push(field::Error::invalid(&path, given.clone(), why));
        Ok(())
    }

    /// Returns false if `address` is taken. A dry run only checks.
    async fn take(&mut self, address: IpAddr) -> ApiResult<bool> {
        let shared = self.shared;
        if shared.ledger.get(address).is_some() {
            return Ok(false);
        }
        if self.dry_run {
            return Ok(true);
        }
        let taken = shared.ledger.take(address, &self.reservation.holder).await?;
        if taken {
            self.reservation.taken.push(Held::Address(address));
        }
        Ok(taken)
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
        let offset = self.shared.ports().take_any();
        let offset = offset.and_then(|n| u16::try_from(n).ok());
        let offset = offset.ok_or_else(|| "failed to allocate a nodePort: range is full".to_owned())?;
        let port = self.shared.options.node_port_first + offset;
        self.reservation.taken.push(Held::Port(port));
        Ok(port)
    }

    fn certain_port(&mut self, port: u16) -> Result<u16, String> {
        let held = Held::Port(port);
        let options = &self.shared.options;
        if self.had.contains(&held) {
            return Ok(port);
        }
        if port < options.node_port_first || port > options.node_port_last {
            return Err(self.out_of_range());
        }
        if !self.shared.take_port(port) {
            return Err("provided port is already allocated".to_owned());
        }
        self.reservation.taken.push(held);
        Ok(port)
    }

    fn out_of_range(&self) -> String {
        let ServiceOptions { node_port_first, node_port_last, .. } = self.shared.options;
        format!(
            "provided port is not in the valid range. The range of valid ports is {node_port_first}-{node_port_last}"
        )
    }
}
