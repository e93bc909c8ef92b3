//! Services: address families, and allocation of cluster addresses and node ports.
//!
//! The store decides: a Service is written in one transaction with the records of its addresses and ports, and that
//! fails if another write has taken one of them. So a failed or interrupted write leaves nothing behind, and a server
//! keeps no allocation in its memory. Repairs handle manual changes and old data. Start reading at
//! [`ServiceAllocations::allocate`].

mod addresses;
mod fields;
mod finding;
mod ports;
mod ranges;
mod repair;
mod repair_ports;
mod settle;

use std::net::IpAddr;

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult};
use families::{Family, PerFamily};
use ipnet::IpNet;
use model::{Resource, ResourceCatalogue};
use serde_json::Value;
use storage::{CompanionWrite, ListOptions, Storage, StoredPage, UpdateChange};

use crate::call::WriteCall;
use crate::errors::from_storage;

use addresses::{IpAddressLedger, OwningService};
use fields::held_addresses;
use ports::NodePorts;
use ranges::ServiceCidrRanges;

const SERVICES: &str = "/registry/core/services/";
/// The name of the ServiceCIDR for [`ServiceOptions`].
const DEFAULT_CIDR: &str = "kubernetes";

/// The address and port ranges for Services.
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    pub ranges: PerFamily<IpNet>,
    /// Addresses that are only allocated on request, such as those of the cluster DNS.
    pub reserved: Vec<IpAddr>,
    pub node_port_first: u16,
    pub node_port_last: u16,
    /// The ports of Coracle itself. As a node port, one would cut the nodes off from each other and from their users.
    pub cluster_ports: Vec<u16>,
}

impl ServiceOptions {
    /// The address of the `kubernetes` Service: the first in the primary range.
    pub fn first_address(&self) -> IpAddr {
        families::address_at(self.ranges.primary(), 1)
    }
}

impl Default for ServiceOptions {
    fn default() -> Self {
        let range = IpNet::V4(ipnet::Ipv4Net::new_assert([10, 43, 0, 0].into(), 16));
        Self {
            ranges: range.into(),
            reserved: vec![families::address_at(&range, 10)],
            node_port_first: 30000,
            node_port_last: 32767,
            cluster_ports: Vec::new(),
        }
    }
}

/// All allocations.
pub struct ServiceAllocations {
    options: ServiceOptions,
    storage: Storage,
    ledger: IpAddressLedger,
    ports: NodePorts,
}

impl ServiceAllocations {
    pub fn new(options: ServiceOptions, storage: Storage, built_in: &ResourceCatalogue) -> ApiResult<Self> {
        let missing = || ApiError::internal("ipaddresses are not served");
        let row = built_in.resource("networking.k8s.io", "ipaddresses").ok_or_else(missing)?;
        let ledger = IpAddressLedger::new(storage.clone(), row.clone());
        Ok(Self { options, ports: NodePorts::new(storage.clone()), storage, ledger })
    }

    pub fn options(&self) -> &ServiceOptions {
        &self.options
    }

    /// Sets the address families of the Service in `object`, or refuses those that the cluster lacks. Does nothing for
    /// other resources.
    pub fn settle_families(&self, call: &WriteCall<'_>, object: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        if !is_about_service(call) {
            return Ok(());
        }
        let served: Vec<Family> = self.options.ranges.families().collect();
        let errors = apis::settle_families(object, old, &served);
        if errors.is_empty() { Ok(()) } else { Err(ApiError::invalid(&call.kind(), object.name(), &errors)) }
    }

    /// Chooses the missing addresses and ports of the Service in `object`. Returns the changes that must be written
    /// with it; they also release the addresses that it gives up. Does nothing for other resources.
    pub async fn allocate(
        &self,
        call: &WriteCall<'_>,
        object: &mut Value,
        old: Option<&Value>,
    ) -> ApiResult<Vec<CompanionWrite>> {
        if !is_about_service(call) {
            return Ok(Vec::new());
        }
        // Another server may have just released an address or a port, or given out a port without a claim.
        self.storage.read_barrier().await.map_err(from_storage)?;
        let mut companions = settle::settle(self, object, old)?;
        companions.extend(old.iter().flat_map(|old| self.released(old, &held_addresses(object))));
        Ok(companions)
    }

    /// The change that removes an object. A Service takes its addresses with it.
    pub fn removal(&self, resource: &Resource, object: &Value) -> UpdateChange {
        if is_services(resource) { UpdateChange::DeleteWith(self.released(object, &[])) } else { UpdateChange::Delete }
    }

    /// Releases the addresses of `service`, except those that are `kept`.
    fn released(&self, service: &Value, kept: &[IpAddr]) -> Vec<CompanionWrite> {
        let holder = OwningService::of(service);
        let given_up = held_addresses(service).into_iter().filter(|address| !kept.contains(address));
        given_up.filter_map(|address| self.ledger.release(address, &holder)).collect()
    }
}

fn stored_services(storage: &Storage) -> ApiResult<StoredPage> {
    storage.list(SERVICES, &ListOptions::default()).map_err(from_storage)
}

fn is_services(resource: &Resource) -> bool {
    resource.plural == "services" && resource.group.is_empty()
}

pub fn is_about_service(call: &WriteCall<'_>) -> bool {
    is_services(call.resource) && call.subresource.is_empty()
}
