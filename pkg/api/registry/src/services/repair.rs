//! Reconciles IPAddress objects and Services. They can differ after manual changes, and in old stores and snapshots. Runs at
//! startup and, like upstream's repair, every three minutes.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use component_base::Shutdown;
use families::HasFamily as _;
use serde_json::Value;
use storage::StoredObject;

use super::addresses::{MANAGED_BY, MANAGER, OwningService, has_right_labels};
use super::finding::RepairFinding;
use super::{ServiceCidrRanges, stored_services};
use crate::{Registry, metadata};

pub(super) const INTERVAL: Duration = Duration::from_secs(180);
/// As in upstream, an address may be written this long before its Service.
const GRACE_SECONDS: i64 = 60;
const REPORTER: &str = "ipallocator-repair-controller";

const NOT_ALLOCATED: &str = "ClusterIPNotAllocated";

/// All Services, by namespace and name.
type Services = HashMap<(String, String), Value>;

impl Registry {
    /// Runs the repair periodically until shutdown.
    pub async fn keep_service_addresses(&self, shutdown: Shutdown) {
        while shutdown.race(tokio::time::sleep(INTERVAL)).await.is_some() {
            if let Err(error) = self.repair_service_addresses().await {
                tracing::warn!(%error, "cannot repair the addresses of Services");
            }
        }
    }

    /// Writes missing IPAddress objects, and removes unused ones.
    pub async fn repair_service_addresses(&self) -> ApiResult<()> {
        self.catch_up().await?;
        // Reads addresses before Services, so that a new address is not compared with an older list of Services.
        let addresses = self.services.ledger.all()?;
        let ranges = ServiceCidrRanges::read(&self.storage, &self.services.options)?;
        let mut holders = Services::new();
        for service in stored_services(&self.storage)?.items.iter().map(StoredObject::decode) {
            holders.insert((service.namespace().to_owned(), service.name().to_owned()), service);
        }
        for service in holders.values() {
            self.repair_service(&ranges, &holders, service).await?;
        }
        for listed in addresses {
            let object = listed.decode();
            // Objects that have changed since, by this repair or by others, are left for the next run.
            let same =
                self.services.ledger.stored(object.name()).is_some_and(|now| now.revision() == listed.revision());
            let manager = object.labels().and_then(|labels| labels.get(MANAGED_BY)?.as_str());
            if same && manager == Some(MANAGER) {
                self.repair_address(&holders, &object).await?;
            }
        }
        Ok(())
    }

    async fn repair_service(&self, ranges: &ServiceCidrRanges, services: &Services, service: &Value) -> ApiResult<()> {
        let holder = OwningService::of(service);
        let addresses = service.array_at("spec/clusterIPs").iter().filter_map(Value::as_str);
        for address in addresses.filter_map(|text| text.parse::<IpAddr>().ok()) {
            let stored = self.services.ledger.get(address);
            let Some((reason, note)) = judge(ranges, services, &holder, address, stored.as_ref()) else { continue };
            // The Service may have changed since it was listed.
            let now = self.read("", "services", &holder.namespace, &holder.name);
            if !now.is_some_and(|service| has(&service, address)) {
                continue;
            }
            if !note.is_empty() {
                self.tell(RepairFinding {
                    about: service,
                    reporter: REPORTER,
                    reason,
                    action: "ClusterIPAllocation",
                    note,
                })
                .await;
            }
            if reason == NOT_ALLOCATED {
                self.services.ledger.correct(address, &holder, stored).await?;
            }
        }
        Ok(())
    }

    async fn repair_address(&self, services: &Services, object: &Value) -> ApiResult<()> {
        let Ok(address) = object.name().parse::<IpAddr>() else { return Ok(()) };
        let uid = object.uid();
        let (reason, note) = match OwningService::named_by(object) {
            None => (
                "IPAddressNotAllocated",
                format!("IPAddress {address} appears to have been modified, not referencing a Service: cleaning up"),
            ),
            Some(holder) => {
                let OwningService { namespace, name } = &holder;
                let service = services.get(&(namespace.clone(), name.clone()));
                if service.is_some_and(|service| has(service, address)) || is_young(object) {
                    return Ok(());
                }
                match service {
                    None => (
                        "IPAddressNotAllocated",
                        format!(
                            "IPAddress: {address} for Service {namespace}/{name} appears to have leaked: cleaning up"
                        ),
                    ),
                    Some(_) => (
                        "IPAddressWrongReference",
                        format!(
                            "IPAddress: {address} for Service {namespace}/{name} has a wrong reference; cleaning up"
                        ),
                    ),
                }
            }
        };
        self.tell(RepairFinding { about: object, reporter: REPORTER, reason, action: "IPAddressAllocation", note })
            .await;
        self.services.ledger.remove_if(address, |current| current.uid() == uid).await
    }
}

/// Checks an address that a Service lists. Returns the reason and text for an Event; the text is empty if none is
/// needed.
fn judge(
    ranges: &ServiceCidrRanges,
    services: &Services,
    holder: &OwningService,
    address: IpAddr,
    stored: Option<&StoredObject>,
) -> Option<(&'static str, String)> {
    let family = address.family();
    if !ranges.contain(address) {
        let why = "is not within any configured Service CIDR; please recreate service";
        return Some(("ClusterIPOutOfRange", format!("Cluster IP [{family}]: {address} {why}")));
    }
    let Some(stored) = stored else {
        return Some((NOT_ALLOCATED, format!("Cluster IP [{family}]: {address} is not allocated; repairing")));
    };
    let object = stored.decode();
    let named = OwningService::named_by(&object);
    if named.as_ref() == Some(holder) {
        return (!has_right_labels(&object)).then(|| (NOT_ALLOCATED, String::new()));
    }
    let other = named.and_then(|named| services.get(&(named.namespace, named.name)));
    if other.is_some_and(|other| has(other, address)) {
        let why = "was assigned to multiple services; please recreate service";
        return Some(("ClusterIPAlreadyAllocated", format!("Cluster IP [{family}]:{address} {why}")));
    }
    let OwningService { namespace, name } = holder;
    let why = format!("for Service {namespace}/{name} has a wrong reference; repairing");
    Some((NOT_ALLOCATED, format!("the ClusterIP [{family}]: {address} {why}")))
}

fn has(service: &Value, address: IpAddr) -> bool {
    let listed = service.array_at("spec/clusterIPs").iter().filter_map(Value::as_str);
    listed.filter_map(|text| text.parse::<IpAddr>().ok()).any(|one| one == address)
}

/// Returns true if the Service of this address may not have been written yet.
fn is_young(object: &Value) -> bool {
    let times = [object.meta_str("creationTimestamp"), &metadata::now()].map(apimachinery::time::parse);
    matches!(times, [Some(created), Some(now)] if now.duration_since(created).as_secs() <= GRACE_SECONDS)
}
