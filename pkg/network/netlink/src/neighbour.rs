//! Permanent entries of the neighbour table (IP address → hardware address) and of a VXLAN device's forwarding table
//! (hardware address → machine).

use std::collections::BTreeMap;
use std::net::IpAddr;

use families::{Family, HasFamily as _};
use futures::TryStreamExt as _;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::packet_route::route::RouteType;

use crate::error::allow;
use crate::{Error, Mac, Netlink};

impl Netlink {
    /// The permanent neighbours of a link: IP address → hardware address.
    pub async fn neighbours(&self, index: u32, family: Family) -> Result<BTreeMap<IpAddr, Mac>, Error> {
        let entries = self.entries(number_of(family), index).await?;
        Ok(entries.iter().filter_map(|entry| Some((address_of(entry)?, mac_of(entry)?))).collect())
    }

    /// The permanent forwarding entries of a VXLAN device: hardware address → machine.
    pub async fn forwarding(&self, index: u32) -> Result<BTreeMap<Mac, IpAddr>, Error> {
        let entries = self.entries(AddressFamily::Bridge, index).await?;
        Ok(entries.iter().filter_map(|entry| Some((mac_of(entry)?, address_of(entry)?))).collect())
    }

    async fn entries(&self, family: AddressFamily, index: u32) -> Result<Vec<NeighbourMessage>, Error> {
        let mut entries = self.all_entries(family, index).await?;
        entries.retain(|entry| entry.header.state == NeighbourState::Permanent);
        Ok(entries)
    }

    async fn all_entries(&self, family: AddressFamily, index: u32) -> Result<Vec<NeighbourMessage>, Error> {
        let listed = self.handle.neighbours().get().set_address_family(family).execute().try_collect::<Vec<_>>().await;
        let listed = listed.map_err(Error::refused("listing neighbours"))?;
        Ok(listed.into_iter().filter(|entry| entry.header.ifindex == index).collect())
    }

    /// Whether the kernel can send to this neighbour without asking for its hardware address first.
    pub async fn is_resolved(&self, index: u32, address: IpAddr) -> Result<bool, Error> {
        use NeighbourState::{Failed, Incomplete, None};
        let entries = self.all_entries(number_of(address.family()), index).await?;
        let mut own = entries.iter().filter(|entry| address_of(entry) == Some(address));
        Ok(own.any(|entry| !matches!(entry.header.state, Failed | Incomplete | None)))
    }

    /// Makes the kernel ask for a neighbour's hardware address, as a packet to it would.
    pub async fn resolve(&self, index: u32, address: IpAddr) -> Result<(), Error> {
        let request = self.handle.neighbours().add(index, address).state(NeighbourState::None);
        let asked = request.flags(NeighbourFlags::Use).replace().execute().await;
        asked.map_err(Error::refused(format!("asking for neighbour {address}")))
    }

    /// Adds or replaces a permanent neighbour.
    pub async fn set_neighbour(&self, index: u32, address: IpAddr, mac: Mac) -> Result<(), Error> {
        let request = self.handle.neighbours().add(index, address).link_layer_address(&mac.0).replace();
        request.execute().await.map_err(Error::refused(format!("adding neighbour {address} with {mac}")))
    }

    pub async fn delete_neighbour(&self, index: u32, address: IpAddr) -> Result<(), Error> {
        let (family, destination) = match address {
            IpAddr::V4(address) => (AddressFamily::Inet, NeighbourAddress::Inet(address)),
            IpAddr::V6(address) => (AddressFamily::Inet6, NeighbourAddress::Inet6(address)),
        };
        let mut entry = entry(family, index);
        entry.attributes.push(NeighbourAttribute::Destination(destination));
        self.delete_entry(entry, format!("deleting neighbour {address}")).await
    }

    /// Adds or replaces a permanent forwarding entry.
    pub async fn set_forwarding(&self, index: u32, mac: Mac, machine: IpAddr) -> Result<(), Error> {
        let request = self.handle.neighbours().add_bridge(index, &mac.0).destination(machine);
        let request = request.flags(NeighbourFlags::Own).replace();
        request.execute().await.map_err(Error::refused(format!("adding the forwarding entry of {mac} to {machine}")))
    }

    pub async fn delete_forwarding(&self, index: u32, mac: Mac) -> Result<(), Error> {
        let mut entry = entry(AddressFamily::Bridge, index);
        entry.header.flags = NeighbourFlags::Own;
        entry.attributes.push(NeighbourAttribute::LinkLayerAddress(mac.0.to_vec()));
        self.delete_entry(entry, format!("deleting the forwarding entry of {mac}")).await
    }

    async fn delete_entry(&self, entry: NeighbourMessage, what: String) -> Result<(), Error> {
        let deleted = self.handle.neighbours().del(entry).execute().await;
        allow(deleted, &[Error::NO_ENTRY]).map_err(Error::refused(what))
    }
}

fn entry(family: AddressFamily, index: u32) -> NeighbourMessage {
    let mut entry = NeighbourMessage::default();
    entry.header.family = family;
    entry.header.ifindex = index;
    entry.header.state = NeighbourState::Permanent;
    entry.header.kind = RouteType::Unspec;
    entry
}

pub(crate) fn number_of(family: Family) -> AddressFamily {
    match family {
        Family::V4 => AddressFamily::Inet,
        Family::V6 => AddressFamily::Inet6,
    }
}

fn address_of(entry: &NeighbourMessage) -> Option<IpAddr> {
    let mut destinations = entry
        .attributes
        .iter()
        .filter_map(|a| if let NeighbourAttribute::Destination(to) = a { Some(to) } else { None });
    match destinations.next()? {
        NeighbourAddress::Inet(address) => Some(IpAddr::V4(*address)),
        NeighbourAddress::Inet6(address) => Some(IpAddr::V6(*address)),
        // The decoder does not know the address family of forwarding entries.
        NeighbourAddress::Other(bytes) => {
            let v4 = || <[u8; 4]>::try_from(bytes.as_slice()).ok().map(IpAddr::from);
            v4().or_else(|| <[u8; 16]>::try_from(bytes.as_slice()).ok().map(IpAddr::from))
        }
        _ => None,
    }
}

fn mac_of(entry: &NeighbourMessage) -> Option<Mac> {
    let macs = entry.attributes.iter();
    macs.filter_map(|a| if let NeighbourAttribute::LinkLayerAddress(mac) = a { Some(mac) } else { None })
        .find_map(|mac| Mac::from_bytes(mac))
}
