//! The address ranges for Services, from the ServiceCIDR objects.

use std::net::IpAddr;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use apis::addresses::sloppy_cidr;
use apis::conditions;
use families::{Family, HasFamily as _};
use ipnet::IpNet;
use rand::RngExt as _;
use serde_json::Value;
use storage::{ListOptions, Storage};

use super::{DEFAULT_CIDR, ServiceOptions};

const SERVICE_CIDRS: &str = "/registry/networking.k8s.io/servicecidrs/";

/// All ranges at one point in time.
pub(super) struct ServiceCidrRanges {
    /// Ranges for new addresses.
    ready: Vec<IpNet>,
    other: Vec<IpNet>,
}

impl ServiceCidrRanges {
    /// Reads the ranges. The default ones are included even if their object does not exist yet.
    pub fn read(storage: &Storage, options: &ServiceOptions) -> ApiResult<Self> {
        let page = storage.list(SERVICE_CIDRS, &ListOptions::default()).map_err(crate::errors::from_storage)?;
        let mut ranges = Self { ready: Vec::new(), other: Vec::new() };
        let mut has_default = false;
        for object in page.items.iter().map(storage::StoredObject::decode) {
            has_default |= object.name() == DEFAULT_CIDR;
            let is_ready = !object.is_deleting() && is_ready(&object);
            let list = if is_ready { &mut ranges.ready } else { &mut ranges.other };
            let cidrs = object.array_at("spec/cidrs").iter().filter_map(Value::as_str);
            list.extend(cidrs.filter_map(sloppy_cidr).map(|cidr| cidr.trunc()));
        }
        if !has_default {
            ranges.ready.extend(options.ranges.iter().map(IpNet::trunc));
        }
        Ok(ranges)
    }

    /// Returns true if `address` may be allocated now.
    pub fn may_give(&self, address: IpAddr) -> bool {
        self.ready.iter().any(|range| has_host(*range, address))
    }

    /// Returns true if `address` is in any range, even one that is being deleted.
    pub fn contain(&self, address: IpAddr) -> bool {
        self.may_give(address) || self.other.iter().any(|range| has_host(*range, address))
    }

    /// The addresses to try for a Service without a specific one, best first. As KEP-3070 specifies, the lower part of
    /// each range is reserved for specific requests. Each part is tried from a random position, so that an address that
    /// was just released is not reused at once. An IPv6 range has more of them than anybody can try.
    pub fn candidates(&self, family: Family) -> impl Iterator<Item = IpAddr> {
        let ranges = self.ready.iter().filter(move |range| range.family() == family);
        ranges.filter_map(|range| hosts(*range)).flat_map(move |(first, last)| {
            let upper = first.saturating_add(static_band(first, last));
            let numbers = from_anywhere(upper, last).chain(from_anywhere(first, upper.saturating_sub(1)));
            numbers.map(move |number| address(family, number))
        })
    }
}

/// A range without a condition counts as ready, so that Services do not wait for a controller.
fn is_ready(object: &Value) -> bool {
    let conditions = object.array_at("status/conditions");
    let judged = conditions.iter().any(|condition| condition.str_at("type") == "Ready");
    !judged || conditions::is_true(conditions, "Ready")
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

fn address(family: Family, number: u128) -> IpAddr {
    match family {
        Family::V4 => IpAddr::V4(u32::try_from(number).unwrap_or(u32::MAX).into()),
        Family::V6 => IpAddr::V6(number.into()),
    }
}

/// The first and last usable address, without the network's own and, for IPv4, the broadcast address.
fn hosts(range: IpNet) -> Option<(u128, u128)> {
    let network = number(range.network());
    let last = number(range.broadcast());
    let first = network.checked_add(1)?;
    let last = if range.addr().is_ipv4() { last.checked_sub(1)? } else { last };
    (first <= last).then_some((first, last))
}

fn has_host(range: IpNet, address: IpAddr) -> bool {
    range.family() == address.family()
        && hosts(range).is_some_and(|(first, last)| (first..=last).contains(&number(address)))
}

/// The size of the lower part of a range: a sixteenth, at least 16 and at most 256; zero for ranges of up to 16
/// addresses.
fn static_band(first: u128, last: u128) -> u128 {
    // Includes the network and broadcast addresses.
    let size = (last - first).saturating_add(3);
    if size <= 16 { 0 } else { (size / 16).clamp(16, 256) }
}

/// All numbers in `first..=last`, from a random one on.
pub(super) fn from_anywhere(first: u128, last: u128) -> impl Iterator<Item = u128> {
    let start = if first < last { rand::rng().random_range(first..=last) } else { first };
    (start..=last).chain(first..start)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(ready: &[&str], other: &[&str]) -> ServiceCidrRanges {
        let parse = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        ServiceCidrRanges { ready: parse(ready), other: parse(other) }
    }

    #[test]
    fn offers_each_host_of_a_range_once_and_its_lower_band_last() {
        for (range, hosts, band) in [
            ("10.0.0.0/16", 65_534, 256),
            ("10.0.0.0/24", 254, 16),
            ("10.0.0.0/27", 30, 16),
            ("10.0.0.0/28", 14, 0),
            ("10.0.0.0/30", 2, 0),
            ("10.0.0.0/31", 0, 0),
            ("10.0.0.0/32", 0, 0),
            ("fd00::/112", 65_535, 256),
            ("fd00::/120", 255, 16),
            ("fd00::/127", 1, 0),
            ("fd00::/128", 0, 0),
        ] {
            let net: IpNet = range.parse().unwrap();
            let all: Vec<u128> = ranges(&[range], &[]).candidates(net.family()).map(number).collect();
            let first = number(net.network()) + 1;
            let upper = hosts - band;
            assert!(all.iter().take(upper).all(|n| *n >= first + band as u128), "{range}");
            let mut sorted = all;
            sorted.sort_unstable();
            assert_eq!(sorted, (first..first + hosts as u128).collect::<Vec<_>>(), "{range}");
        }
    }

    #[test]
    fn a_range_can_have_any_size() {
        for range in ["fd00::/64", "fd00::/8", "::/0"] {
            let ranges = ranges(&["10.0.0.0/16", range], &[]);
            let some: Vec<IpAddr> = ranges.candidates(Family::V6).take(3).collect();
            assert!(some.len() == 3 && some.iter().all(|address| ranges.may_give(*address)), "{range}: {some:?}");
        }
    }

    #[test]
    fn continues_in_the_next_range_of_the_family_when_one_is_full() {
        let ranges = ranges(&["10.0.0.0/30", "fd00::/126", "10.9.0.0/30"], &["10.8.0.0/30"]);
        let mut all: Vec<String> = ranges.candidates(Family::V4).map(|address| address.to_string()).collect();
        all[..2].sort();
        all[2..].sort();
        assert_eq!(all, ["10.0.0.1", "10.0.0.2", "10.9.0.1", "10.9.0.2"]);
    }

    #[test]
    fn knows_the_hosts_of_ready_and_of_other_ranges() {
        let ranges = ranges(&["10.0.0.0/24", "fd02::/112"], &["10.1.0.0/24", "fd00::/112"]);
        for (address, gives, contains) in [
            ("10.0.0.0", false, false),
            ("10.0.0.1", true, true),
            ("10.0.0.254", true, true),
            ("10.0.0.255", false, false),
            ("10.1.0.0", false, false),
            ("10.1.0.1", false, true),
            ("10.2.0.1", false, false),
            ("fd00::", false, false),
            ("fd00::1", false, true),
            ("fd00::ffff", false, true),
            ("fd01::1", false, false),
            ("fd02::", false, false),
            ("fd02::ffff", true, true),
            // The same number as 10.0.0.1.
            ("::a00:1", false, false),
        ] {
            let address: IpAddr = address.parse().unwrap();
            assert_eq!((ranges.may_give(address), ranges.contain(address)), (gives, contains), "{address}");
        }
    }
}
