//! The node ports of Services.
//!
//! A port is taken while a stored Service lists it. So nothing releases a port, and none can leak.
//!
//! Each port has a claim in the store, which names the last Service that got it. A write that takes a port replaces the
//! claim in the same transaction, so only one of several concurrent writes succeeds. Claims are never deleted: a missing
//! claim could not tell that the port was taken in the meantime. The range limits their number. They are not API
//! objects.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use futures::future::BoxFuture;
use serde_json::json;
use storage::{CompanionWrite, NewObject, SelectorAttributes, Storage, StoredObject, UpdateChange};

use super::fields::held_ports;
use super::ranges::from_anywhere;
use super::{OwningService, ServiceOptions, stored_services};
use crate::errors::flatten;

const CLAIMS: &str = "/coracle/node-ports/";

pub(super) struct NodePorts {
    storage: Storage,
    /// The ports of each Service by the revision of its last write, so that it is parsed only once.
    parsed: Mutex<HashMap<u64, BTreeSet<u16>>>,
}

/// The ports of all Services at one revision.
#[derive(Default)]
pub(super) struct PortsInUse {
    revision: u64,
    pub holders: BTreeMap<u16, Vec<StoredObject>>,
}

impl PortsInUse {
    pub fn is_free(&self, port: u16) -> bool {
        !self.holders.contains_key(&port)
    }
}

impl NodePorts {
    pub fn new(storage: Storage) -> Self {
        Self { storage, parsed: Mutex::default() }
    }

    pub fn read(&self) -> ApiResult<PortsInUse> {
        let mut parsed = self.parsed.lock().unwrap_or_else(PoisonError::into_inner);
        let page = stored_services(&self.storage)?;
        let mut before = std::mem::replace(&mut *parsed, HashMap::with_capacity(page.items.len()));
        let mut in_use = PortsInUse { revision: page.revision.get(), holders: BTreeMap::new() };
        for service in page.items {
            let revision = service.revision().get();
            let ports = before.remove(&revision).unwrap_or_else(|| held_ports(&service.decode()));
            for port in &ports {
                in_use.holders.entry(*port).or_default().push(service.clone());
            }
            parsed.insert(revision, ports);
        }
        Ok(in_use)
    }

    /// The change that gives `port` to `holder`. It fails if another write has claimed the port since `in_use` was read.
    pub fn claim(&self, in_use: &PortsInUse, port: u16, holder: &OwningService) -> CompanionWrite {
        let object = claim_of(holder);
        match self.storage.get(&key(port)) {
            Some(seen) if seen.revision().get() <= in_use.revision => CompanionWrite::Replace { seen, object },
            // If there is a newer claim, this fails as it must.
            _ => CompanionWrite::Create { key: key(port), object },
        }
    }

    pub fn is_claimed_by(&self, port: u16, holder: &OwningService) -> bool {
        self.storage.get(&key(port)).is_some_and(|claim| claim.decode().str_at("service") == holder.to_string())
    }

    /// Writes the claim for a Service that got its port without one, unless another write claims the port first.
    pub async fn adopt(&self, in_use: &PortsInUse, port: u16, holder: &OwningService) -> ApiResult<()> {
        let is_claimed_since = |claim: &StoredObject| claim.revision().get() > in_use.revision;
        let decide = |current: Option<StoredObject>| {
            let change = if current.as_ref().is_some_and(is_claimed_since) {
                UpdateChange::Keep
            } else {
                UpdateChange::Put(claim_of(holder))
            };
            Box::pin(std::future::ready(Ok(change))) as BoxFuture<'_, _>
        };
        self.storage.guaranteed_update(&key(port), decide).await.map(drop).map_err(flatten)
    }
}

fn claim_of(holder: &OwningService) -> NewObject {
    NewObject::encode(&json!({ "service": holder.to_string() }), SelectorAttributes::default())
}

fn key(port: u16) -> String {
    format!("{CLAIMS}{port}")
}

/// The ports to try for a Service without a specific one, best first. As KEP-3668 specifies, the lower part of the range
/// is reserved for specific requests.
pub(super) fn candidates(options: &ServiceOptions) -> impl Iterator<Item = u16> + use<> {
    let first = u128::from(options.node_port_first);
    let last = u128::from(options.node_port_last);
    let size = last.saturating_sub(first) + 1;
    let upper = first + (size / 32).clamp(16, 128).min(size);
    from_anywhere(upper, last).chain(from_anywhere(first, upper - 1)).filter_map(|port| u16::try_from(port).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_each_port_once_and_the_lower_band_last() {
        for (first, last, band) in [(30000, 32767, 86), (65500, 65535, 16), (80, 82, 3), (1, 65535, 128)] {
            let options = ServiceOptions { node_port_first: first, node_port_last: last, ..ServiceOptions::default() };
            let mut all: Vec<u16> = candidates(&options).collect();
            assert!(all.iter().rev().take(band.into()).all(|port| *port < first + band), "{first}-{last}");
            all.sort_unstable();
            assert_eq!(all, (first..=last).collect::<Vec<_>>());
        }
    }
}
