//! Addresses that belong to one Gateway, or to Services that agree to share them, without I/O.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use families::{Family, HasFamily as _};

use super::host::{HostPort, LoadBalancerHost};

/// A range of addresses of one family.
pub type AddressRange = RangeInclusive<IpAddr>;

/// What somebody wants from the pool.
#[derive(Debug)]
pub struct AddressClaim {
    /// Such as `Service default/web`.
    pub owner: String,
    /// The addresses in the status.
    pub has: Vec<IpAddr>,
    /// The addresses that the user chose; empty for any.
    pub chosen: Vec<String>,
    pub families: Vec<Family>,
    pub sharing: Option<AddressSharing>,
}

/// Services with the same key may have one address if their ports differ.
#[derive(Clone, Debug)]
pub struct AddressSharing {
    pub key: String,
    pub ports: Vec<HostPort>,
    /// With the traffic policy `Local`, the namespace and the selector. As in MetalLB, they must be equal, because one
    /// node answers for the address.
    pub local_pods: Option<(String, BTreeMap<String, String>)>,
}

struct AddressOwner {
    name: String,
    sharing: Option<AddressSharing>,
}

impl AddressClaim {
    fn as_owner(&self) -> AddressOwner {
        AddressOwner { name: self.owner.clone(), sharing: self.sharing.clone() }
    }

    fn includes_family_of(&self, address: &IpAddr) -> bool {
        self.families.contains(&address.family())
    }
}

/// The addresses of the pool and their owners.
pub struct AddressPool<'a> {
    ranges: &'a [AddressRange],
    /// Machines and Services of other controllers may be within the ranges as well.
    owners: HashMap<IpAddr, Vec<AddressOwner>>,
}

impl<'a> AddressPool<'a> {
    /// `foreign` are the claims of the Services that other controllers serve.
    pub fn new(
        ranges: &'a [AddressRange],
        hosts: &[LoadBalancerHost],
        foreign: impl Iterator<Item = AddressClaim>,
    ) -> Self {
        let mut pool = Self { ranges, owners: HashMap::new() };
        if ranges.is_empty() {
            return pool;
        }
        for host in hosts {
            let addresses = host.external.iter().chain(&host.internal);
            let owner = || vec![AddressOwner { name: format!("node {}", host.name), sharing: None }];
            pool.owners.extend(addresses.map(|address| (*address, owner())));
        }
        for claim in foreign {
            let owner = || vec![AddressOwner { sharing: None, ..claim.as_owner() }];
            pool.owners.extend(claim.has.iter().map(|address| (*address, owner())));
        }
        pool
    }

    /// Reserves the addresses that somebody has and may keep. Do this for all before one gets a new address.
    pub fn keep(&mut self, claim: &AddressClaim) {
        for address in &claim.has {
            let is_wanted = claim.chosen.is_empty() || claim.chosen.iter().any(|text| text.parse() == Ok(*address));
            if is_wanted
                && self.has(address)
                && claim.includes_family_of(address)
                && self.rival(claim, address).is_none()
            {
                self.give(claim, *address);
            }
        }
    }

    /// Returns one address for each family, or those that the user chose. The obstacle says why one is missing.
    pub fn take(&mut self, claim: &AddressClaim) -> (Vec<IpAddr>, Option<String>) {
        let found: Vec<Result<IpAddr, String>> = match claim.chosen.is_empty() {
            true => self.families(claim).into_iter().map(|family| self.find(claim, family)).collect(),
            false => claim.chosen.iter().map(|text| self.check(claim, text)).collect(),
        };
        let obstacle = match found.is_empty() {
            true => Some("the pool of load balancer addresses has none of the Service's address family".to_owned()),
            false => found.iter().find_map(|one| one.as_ref().err().cloned()),
        };
        let mut addresses: Vec<IpAddr> = found.into_iter().flatten().collect();
        addresses.sort();
        addresses.dedup();
        addresses.iter().for_each(|address| self.give(claim, *address));
        (addresses, obstacle)
    }

    fn give(&mut self, claim: &AddressClaim, address: IpAddr) {
        if !self.belongs_to(claim, &address) {
            self.owners.entry(address).or_default().push(claim.as_owner());
        }
    }

    fn belongs_to(&self, claim: &AddressClaim, address: &IpAddr) -> bool {
        self.owners.get(address).into_iter().flatten().any(|owner| owner.name == claim.owner)
    }

    /// Says who keeps this claim from an address.
    fn rival(&self, claim: &AddressClaim, address: &IpAddr) -> Option<String> {
        let mut others = self.owners.get(address)?.iter().filter(|owner| owner.name != claim.owner);
        others.find_map(|other| match (&claim.sharing, &other.sharing) {
            (Some(own), Some(theirs)) if own.key == theirs.key => {
                if own.local_pods != theirs.local_pods {
                    return Some(format!("{}, which has other pods or another externalTrafficPolicy", other.name));
                }
                let port = own.ports.iter().find(|port| theirs.ports.contains(port))?;
                Some(format!("{}, which also has the port {port}", other.name))
            }
            _ => Some(other.name.clone()),
        })
    }

    /// The wanted families of which the pool has addresses.
    fn families(&self, claim: &AddressClaim) -> Vec<Family> {
        let is_served = |family: &&Family| self.ranges.iter().any(|range| family.includes(*range.start()));
        claim.families.iter().filter(is_served).copied().collect()
    }

    /// The own address, one to share, or the first free one.
    fn find(&self, claim: &AddressClaim, family: Family) -> Result<IpAddr, String> {
        let own = claim
            .has
            .iter()
            .copied()
            .find(|address| family.includes(*address) && self.has(address) && self.belongs_to(claim, address));
        let ranges = self.ranges.iter().filter(|range| family.includes(*range.start()));
        let mut free = ranges.flat_map(addresses).filter(|address| !self.owners.contains_key(address));
        let can_share =
            |address: &&IpAddr| family.includes(**address) && self.has(address) && self.rival(claim, address).is_none();
        let shared = || self.owners.keys().filter(|_| claim.sharing.is_some()).filter(can_share).min().copied();
        own.or_else(shared).or_else(|| free.next()).ok_or_else(|| "no load balancer address is free".to_owned())
    }

    /// Checks an address that the user chose.
    fn check(&self, claim: &AddressClaim, text: &str) -> Result<IpAddr, String> {
        let address: IpAddr = text.parse().map_err(|_| format!("the chosen address {text:?} is no IP address"))?;
        if !self.has(&address) {
            return Err(format!("the chosen address {address} is not in the pool of load balancer addresses"));
        }
        if !claim.includes_family_of(&address) {
            return Err(format!("the chosen address {address} is not of the Service's address family"));
        }
        self.rival(claim, &address)
            .map_or(Ok(address), |other| Err(format!("the chosen address {address} belongs to {other}")))
    }

    fn has(&self, address: &IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }
}

/// The addresses that are given out without being asked for. Those that end in 0 or 255 may be the network itself or its
/// broadcast address.
fn addresses(range: &AddressRange) -> Box<dyn Iterator<Item = IpAddr>> {
    match (*range.start(), *range.end()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            let all = (u32::from(first)..=u32::from(last)).map(Ipv4Addr::from);
            Box::new(all.filter(|address| !matches!(address.octets()[3], 0 | 255)).map(IpAddr::V4))
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            Box::new((u128::from(first)..=u128::from(last)).map(Ipv6Addr::from).map(IpAddr::V6))
        }
        _ => Box::new(std::iter::empty()),
    }
}

#[cfg(test)]
#[path = "pool_tests.rs"]
mod tests;
