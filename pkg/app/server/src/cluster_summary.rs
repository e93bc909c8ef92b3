//! What this server tells others at its virtual address about its cluster.
//!
//! A file keeps the time since which the cluster has wanted the address, because the store shows little without a quorum.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use component_base::clock::{Clock as _, SystemClock};
use component_base::{durable, files};
use jiff::Timestamp;
use membership::unused;
use serde::{Deserialize, Serialize};
use storage::Storage;
use virtual_ip::{ClusterSummary, ClusterUse};

/// Each cluster creates this object at its first start, and nobody can delete it.
const FIRST_OBJECT: &str = "/registry/core/namespaces/default";

/// The cluster's first virtual address, and since when it has had it, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AddressAge {
    address: Option<IpAddr>,
    since: u64,
}

impl AddressAge {
    /// A server that has seen no other address takes the cluster to be `founded` with this one.
    fn after(saved: Option<Self>, address: Option<IpAddr>, founded: Option<u64>, now: u64) -> Option<Self> {
        match saved {
            Some(saved) if saved.address == address => Some(saved),
            Some(_) => Some(Self { address, since: now }),
            None => founded.map(|since| Self { address, since }),
        }
    }
}

pub struct SummarySource {
    storage: Storage,
    file: PathBuf,
    address: Option<IpAddr>,
    age: parking_lot::Mutex<Option<AddressAge>>,
}

impl SummarySource {
    pub fn new(storage: Storage, data_dir: &Path, address: Option<IpAddr>) -> Self {
        let file = data_dir.join("server/last-known/virtual-ip.json");
        let saved = files::or_problem(&file, std::fs::read(&file))
            .and_then(|bytes| apimachinery::json::from_slice(&bytes).ok());
        let source = Self { storage, file, address, age: parking_lot::Mutex::new(saved) };
        source.save_age();
        source
    }

    /// Call it again when the server is ready, as the store may have been empty before.
    pub fn save_age(&self) {
        let saved = *self.age.lock();
        let age = AddressAge::after(saved, self.address, self.founded(), SystemClock.wall().as_secs());
        *self.age.lock() = age;
        if age != saved
            && let Err(error) = write(&self.file, age)
        {
            tracing::warn!(%error, file = %self.file.display(), "cannot save since when the cluster has its virtual IP");
        }
    }

    fn founded(&self) -> Option<u64> {
        let object = self.storage.get(FIRST_OBJECT)?.decode();
        let created: Timestamp = object["metadata"]["creationTimestamp"].as_str()?.parse().ok()?;
        created.as_second().try_into().ok()
    }

    /// A server of several has all objects only if it `is_ready`.
    pub fn summary(&self, is_ready: bool) -> ClusterSummary {
        let earlier = self.storage.earlier_clusters();
        let usage = if unused::has_applications(&self.storage.state()) {
            Some(ClusterUse::Applications)
        } else if unused::is_unused(&self.storage) {
            Some(ClusterUse::Unused)
        } else {
            is_ready.then_some(ClusterUse::Machines)
        };
        ClusterSummary {
            usage,
            origin: earlier.last().copied().or(self.storage.cluster_id()).unwrap_or_default(),
            timeline: earlier.len().try_into().unwrap_or(u8::MAX),
            since: self.age.lock().map(|age| age.since),
        }
    }
}

fn write(file: &Path, age: Option<AddressAge>) -> std::io::Result<()> {
    file.parent().map(std::fs::create_dir_all).transpose()?;
    Ok(durable::write_private(file, &serde_json::to_vec(&age)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_cluster_is_new_to_an_address_that_it_gets_later() {
        let vip = Some(IpAddr::from([192, 0, 2, 10]));
        assert_eq!(AddressAge::after(None, vip, None, 500), None);

        let founded_with_it = AddressAge::after(None, vip, Some(100), 500);
        assert_eq!(founded_with_it, Some(AddressAge { address: vip, since: 100 }));
        assert_eq!(AddressAge::after(founded_with_it, vip, None, 900), founded_with_it);

        let founded_without = AddressAge::after(None, None, Some(100), 500);
        assert_eq!(
            AddressAge::after(founded_without, vip, Some(100), 900),
            Some(AddressAge { address: vip, since: 900 })
        );
    }
}
