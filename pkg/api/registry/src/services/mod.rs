//! Services: address families, and allocation of cluster addresses and node ports.
//!
//! Addresses are IPAddress objects, so their allocation is stored. Ports are only stored in the Services; their bitmap
//! is rebuilt at startup. A write allocates what it needs before the commit and releases it if the commit fails; the
//! repair cleans up after interrupted writes. Start reading at [`Allocations::begin`].

mod addresses;
mod fields;
mod ranges;
mod repair;
mod settle;

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult};
use families::{Family, PerFamily};
use ipnet::IpNet;
use model::{Catalogue, Resource};
use serde_json::Value;
use storage::{ListOptions, Storage, StoredObject};

use crate::bitmap::Bitmap;
use crate::call::Call;

use addresses::{Holder, Ledger};
use fields::held_by;
use ranges::Ranges;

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
        }
    }
}

/// All allocations.
pub struct Allocations(Arc<Shared>);

struct Shared {
    options: ServiceOptions,
    storage: Storage,
    ledger: Ledger,
    ports: Mutex<Bitmap>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Held {
    Address(IpAddr),
    Port(u16),
}

/// The allocations and releases of one write. If the result of the write is unknown, drop it: ports are released at
/// once, and addresses when the repair finds them unused.
#[derive(Default)]
pub struct Reservation {
    shared: Option<Arc<Shared>>,
    holder: Holder,
    taken: Vec<Held>,
    given_up: Vec<Held>,
}

impl Reservation {
    fn new(shared: Arc<Shared>, holder: Holder) -> Self {
        Self { shared: Some(shared), holder, taken: Vec::new(), given_up: Vec::new() }
    }

    /// The write succeeded: its allocations become permanent.
    pub async fn commit(mut self) {
        self.taken.clear();
        let given_up = std::mem::take(&mut self.given_up);
        self.free(given_up).await;
    }

    /// The write failed: releases its allocations.
    pub async fn abandon(mut self) {
        let taken = std::mem::take(&mut self.taken);
        self.free(taken).await;
    }

    async fn free(&self, held: Vec<Held>) {
        if let Some(shared) = &self.shared {
            shared.free(held, &self.holder).await;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Some(shared) = &self.shared else { return };
        for held in self.taken.drain(..) {
            if let Held::Port(port) = held {
                shared.free_port(port);
            }
        }
    }
}

impl Shared {
    fn ports(&self) -> MutexGuard<'_, Bitmap> {
        self.ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_port(&self, port: u16) -> bool {
        let offset = port.checked_sub(self.options.node_port_first);
        offset.is_some_and(|n| self.ports().take(n.into()))
    }

    fn free_port(&self, port: u16) {
        if let Some(offset) = port.checked_sub(self.options.node_port_first) {
            self.ports().free(offset.into());
        }
    }

    async fn free(&self, held: Vec<Held>, holder: &Holder) {
        for one in held {
            match one {
                Held::Port(port) => self.free_port(port),
                Held::Address(address) => {
                    if let Err(error) = self.ledger.give_back(address, holder).await {
                        tracing::warn!(%address, %error, "cannot release the address of a Service yet");
                    }
                }
            }
        }
    }

    fn stored_services(&self) -> ApiResult<Vec<StoredObject>> {
        let page = self.storage.list(SERVICES, &ListOptions::default());
        Ok(page.map_err(crate::errors::from_storage)?.items)
    }
}

impl Allocations {
    pub fn new(options: ServiceOptions, storage: Storage, built_in: &Catalogue) -> ApiResult<Self> {
        let missing = || ApiError::internal("ipaddresses are not served");
        let row = built_in.resource("networking.k8s.io", "ipaddresses").ok_or_else(missing)?;
        let ports = u32::from(options.node_port_last.saturating_sub(options.node_port_first)) + 1;
        let ports = Mutex::new(Bitmap::new(ports, (ports / 32).clamp(16, 128)));
        let ledger = Ledger::new(storage.clone(), row.clone());
        Ok(Self(Arc::new(Shared { options, storage, ledger, ports })))
    }

    pub fn options(&self) -> &ServiceOptions {
        &self.0.options
    }

    /// Marks the ports of all stored Services as taken.
    pub fn load(&self) -> ApiResult<()> {
        for stored in self.0.stored_services()? {
            for held in held_by(&stored.decode()) {
                if let Held::Port(port) = held {
                    self.0.take_port(port);
                }
            }
        }
        Ok(())
    }

    /// Sets the address families of the Service in `object`, or refuses those that the cluster lacks. Does nothing for
    /// other resources.
    pub fn settle_families(&self, call: &Call<'_>, object: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        if !is_about_service(call) {
            return Ok(());
        }
        let served: Vec<Family> = self.0.options.ranges.families().collect();
        let errors = apis::settle_families(object, old, &served);
        if errors.is_empty() { Ok(()) } else { Err(ApiError::invalid(&call.kind(), object.name(), &errors)) }
    }

    /// Allocates missing addresses and ports for the Service in `object`. Does nothing for other resources.
    pub async fn begin(&self, call: &Call<'_>, object: &mut Value, old: Option<&Value>) -> ApiResult<Reservation> {
        if !is_about_service(call) {
            return Ok(Reservation::default());
        }
        settle::settle(&self.0, object, old, call.dry_run).await
    }

    /// Releases the allocations of a deleted Service.
    pub async fn release(&self, resource: &Resource, stored: &StoredObject) {
        if resource.plural == "services" && resource.group.is_empty() {
            let service = stored.decode();
            self.0.free(held_by(&service), &Holder::of(&service)).await;
        }
    }
}

fn is_about_service(call: &Call<'_>) -> bool {
    call.resource.plural == "services" && call.resource.group.is_empty() && call.subresource.is_empty()
}
