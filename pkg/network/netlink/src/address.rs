//! The addresses of all links with their networks, and addresses that the kernel removes by itself.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage, CacheInfo};

use crate::error::allow;
use crate::link::address_of;
use crate::{Error, Netlink};

/// An address of a link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Address {
    /// The link's index.
    pub link: u32,
    /// The address with the length of its network.
    pub net: IpNet,
    /// Whether it stays until somebody removes it.
    pub is_permanent: bool,
}

impl Netlink {
    /// The addresses of all links.
    pub async fn all_addresses(&self) -> Result<Vec<Address>, Error> {
        Ok(self.address_messages().await?.iter().filter_map(describe).collect())
    }

    /// The addresses that suit a node. It leaves out those that are deprecated, such as lent ones and those of a former
    /// IPv6 prefix, and IPv6 addresses that are temporary or not confirmed.
    pub async fn lasting_addresses(&self) -> Result<Vec<Address>, Error> {
        Ok(self.address_messages().await?.iter().filter(|message| is_lasting(message)).filter_map(describe).collect())
    }

    /// Adds a single address that the kernel removes after `lifetime`, in whole seconds. If the link has it already,
    /// its lifetime starts again. New connections from this machine do not use it as their source.
    pub async fn lend_address(&self, link: u32, address: IpAddr, lifetime: Duration) -> Result<(), Error> {
        let mut request = self.handle.address().add(link, address, length(address)).replace();
        let mut cache = CacheInfo::default();
        cache.ifa_valid = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        let attributes = &mut request.message_mut().attributes;
        attributes.push(AddressAttribute::CacheInfo(cache));
        // Otherwise the kernel would spend a second looking for a duplicate.
        attributes.push(AddressAttribute::Flags(AddressFlags::Nodad));
        request.execute().await.map_err(Error::refused(format!("adding address {address}")))
    }

    /// The IPv4 addresses with this label.
    pub async fn labelled_addresses(&self, label: &str) -> Result<Vec<Address>, Error> {
        let label = AddressAttribute::Label(label.to_owned());
        let all = self.address_messages().await?;
        Ok(all.iter().filter(|message| message.attributes.contains(&label)).filter_map(describe).collect())
    }

    /// Removes a single address, if the link has it.
    pub async fn delete_address(&self, link: u32, address: IpAddr) -> Result<(), Error> {
        let message = self.handle.address().add(link, address, length(address)).message_mut().clone();
        let deleted = self.handle.address().del(message).execute().await;
        allow(deleted, &[Error::NO_ADDRESS, Error::NO_DEVICE])
            .map_err(Error::refused(format!("deleting address {address}")))
    }
}

fn length(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn describe(message: &AddressMessage) -> Option<Address> {
    let net = IpNet::new(address_of(message)?, message.header.prefix_len).ok()?;
    let is_permanent = message.header.flags.contains(AddressHeaderFlags::Permanent);
    Some(Address { link: message.header.index, net, is_permanent })
}

fn is_lasting(message: &AddressMessage) -> bool {
    let mut unfit = AddressHeaderFlags::Deprecated | AddressHeaderFlags::Tentative | AddressHeaderFlags::Dadfailed;
    if address_of(message).is_some_and(|address| address.is_ipv6()) {
        // For IPv6, this bit marks a temporary address.
        unfit |= AddressHeaderFlags::Secondary;
    }
    !message.header.flags.intersects(unfit)
}

/// Whether the address is deprecated and has a network. Lent addresses have none.
pub(crate) fn is_of_former_prefix(message: &AddressMessage) -> bool {
    message.header.flags.contains(AddressHeaderFlags::Deprecated)
        && address_of(message).is_some_and(|address| message.header.prefix_len < length(address))
}

/// Whether the kernel reports a new lifetime of an address that was there before.
pub(crate) fn is_renewal(message: &AddressMessage) -> bool {
    let mut attributes = message.attributes.iter();
    attributes.any(|a| matches!(a, AddressAttribute::CacheInfo(cache) if cache.cstamp != cache.tstamp))
}

/// Returns a test for the addresses that this machine has now. Blocks, like [`crate::block_on`].
pub fn local_test() -> Result<impl Fn(IpAddr) -> bool, Error> {
    let all = crate::block_on(Netlink::all_addresses)?;
    Ok(move |address: IpAddr| address.is_loopback() || all.iter().any(|own| own.net.addr() == address))
}
