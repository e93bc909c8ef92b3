//! Links and their addresses.

use std::net::IpAddr;
use std::os::fd::RawFd;

use families::HasFamily as _;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};
use rtnetlink::packet_route::link::{
    InfoData, InfoKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::{LinkBridge, LinkBridgePort, LinkMessageBuilder, LinkUnspec, LinkVeth, LinkVxlan, LinkWireguard};

use crate::error::{allow, code_of};
use crate::{Error, Mac, Netlink};

/// A link as reported by the kernel.
#[derive(Clone, Debug, Default)]
pub struct Link {
    pub index: u32,
    pub name: String,
    /// `None` for links without a six-byte hardware address, such as tunnels.
    pub mac: Option<Mac>,
    pub mtu: u32,
    pub up: bool,
    /// Whether its cable or its other end is connected.
    pub has_carrier: bool,
    /// The index of the bridge whose port it is.
    pub controller: Option<u32>,
    /// For a veth, the index of its other end, in the namespace of that end.
    pub other_end: Option<u32>,
    /// The number by which rules can match several links.
    pub group: u32,
    pub is_wireguard: bool,
    pub is_bridge: bool,
}

/// A VXLAN device that neither learns nor floods: it knows only the entries that it is given.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Vxlan {
    pub name: String,
    /// The 24-bit network identifier (VNI).
    pub vni: u32,
    /// The UDP port of all endpoints.
    pub port: u16,
    /// The source address of outgoing packets; its family is that of all endpoints. The device is bound to it and not to
    /// an interface, so it survives when the interface is recreated.
    pub local: IpAddr,
    pub mac: Mac,
    pub mtu: u32,
}

impl Netlink {
    pub async fn find(&self, name: &str) -> Result<Option<Link>, Error> {
        Ok(self.find_message(name).await?.as_ref().map(describe))
    }

    fn find_message<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<LinkMessage>, Error>> {
        Box::pin(async move {
            let mut links = self.handle.link().get().match_name(name.to_owned()).execute();
            match links.try_next().await {
                Err(error) if code_of(&error) == Error::NO_DEVICE => Ok(None),
                found => found.map_err(Error::refused(format!("looking for interface {name}"))),
            }
        })
    }

    /// All interfaces.
    pub fn links(&self) -> BoxFuture<'_, Result<Vec<Link>, Error>> {
        Box::pin(async move {
            let links = self.handle.link().get().execute().try_collect::<Vec<_>>().await;
            Ok(links.map_err(Error::refused("listing interfaces"))?.iter().map(describe).collect())
        })
    }

    pub async fn require(&self, name: &str) -> Result<Link, Error> {
        self.find(name).await?.ok_or_else(|| Error::Missing(name.to_owned()))
    }

    /// The link with this index.
    pub fn link(&self, index: u32) -> BoxFuture<'_, Result<Option<Link>, Error>> {
        Box::pin(async move {
            let mut links = self.handle.link().get().match_index(index).execute();
            match links.try_next().await {
                Ok(found) => Ok(found.as_ref().map(describe)),
                Err(error) if code_of(&error) == Error::NO_DEVICE => Ok(None),
                Err(error) => Err(Error::refused(format!("looking for interface number {index}"))(error)),
            }
        })
    }

    /// Returns the bridge with this name, creating it if missing. Its hardware address is fixed: otherwise a bridge takes
    /// the lowest one of its ports, which changes when that pod ends.
    pub fn ensure_bridge<'a>(
        &'a self,
        name: &'a str,
        mac: Mac,
        mtu: Option<u32>,
    ) -> BoxFuture<'a, Result<Link, Error>> {
        Box::pin(async move {
            if let Some(bridge) = self.find(name).await? {
                return Ok(bridge);
            }
            let mut message = LinkBridge::new(name).address(mac.0.to_vec());
            if let Some(mtu) = mtu {
                message = message.mtu(mtu);
            }
            let added = self.handle.link().add(message.build()).execute().await;
            // Another plugin process may have created it first.
            allow(added, &[Error::EXISTS]).map_err(Error::refused(format!("creating bridge {name}")))?;
            self.require(name).await
        })
    }

    /// Creates a veth pair: `host` here, `peer` directly inside the namespace `netns`, so that its name cannot clash
    /// here.
    pub async fn add_veth(
        &self,
        host: &str,
        peer: &str,
        mac: Mac,
        netns: RawFd,
        mtu: Option<u32>,
    ) -> Result<Link, Error> {
        let mut inner =
            LinkMessageBuilder::<LinkUnspec>::new().name(peer.to_owned()).address(mac.0.to_vec()).setns_by_fd(netns);
        let mut outer = LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth).name(host.to_owned());
        if let Some(mtu) = mtu {
            inner = inner.mtu(mtu);
            outer = outer.mtu(mtu);
        }
        let outer = outer.set_info_data(InfoData::Veth(InfoVeth::Peer(inner.build())));
        let added = self.handle.link().add(outer.build()).execute().await;
        added.map_err(Error::refused(format!("creating interfaces {host} and {peer}")))?;
        self.require(host).await
    }

    /// Returns the VXLAN device, up. An existing one that differs in a fixed property is recreated.
    pub async fn ensure_vxlan(&self, wanted: &Vxlan) -> Result<Link, Error> {
        let name = &wanted.name;
        let link = match self.find_message(name).await? {
            Some(found) if is_like(&found, wanted) => describe(&found),
            found => {
                if found.is_some() {
                    self.delete(name).await?;
                }
                let message = LinkVxlan::new(name, wanted.vni)
                    .append_info_data(local(wanted))
                    .port(wanted.port)
                    .learning(false)
                    .address(wanted.mac.0.to_vec())
                    .mtu(wanted.mtu);
                let added = self.handle.link().add(message.build()).execute().await;
                added.map_err(Error::refused(format!("creating VXLAN device {name}")))?;
                self.require(name).await?
            }
        };
        let mut change = LinkUnspec::new_with_index(link.index).up();
        if link.mac != Some(wanted.mac) {
            change = change.address(wanted.mac.0.to_vec());
        }
        if link.mtu != wanted.mtu {
            change = change.mtu(wanted.mtu);
        }
        if !link.up || link.mac != Some(wanted.mac) || link.mtu != wanted.mtu {
            let changed = self.handle.link().set(change.build()).execute().await;
            changed.map_err(Error::refused(format!("setting up VXLAN device {name}")))?;
        }
        Ok(Link { mac: Some(wanted.mac), mtu: wanted.mtu, up: true, ..link })
    }

    /// Returns the link with this name. If it is missing, this creates a WireGuard device.
    pub async fn ensure_wireguard(&self, name: &str) -> Result<Link, Error> {
        if let Some(link) = self.find(name).await? {
            return Ok(link);
        }

        let added = self.handle.link().add(LinkWireguard::new(name).build()).execute().await;
        added.map_err(Error::refused(format!("creating WireGuard device {name}")))?;
        self.require(name).await
    }

    /// Makes `port` a port of `bridge`, in hairpin mode, and brings it up.
    pub async fn attach(&self, port: u32, bridge: u32) -> Result<(), Error> {
        let failed = || Error::refused("attaching to the bridge");
        let set = LinkUnspec::new_with_index(port).controller(bridge).up().build();
        self.handle.link().set(set).execute().await.map_err(failed())?;
        let hairpin = LinkBridgePort::new(port).hairpin(true).build();
        self.handle.link().set_port(hairpin).execute().await.map_err(failed())
    }

    /// Keeps the bridge from passing frames between this port and other isolated ones.
    pub async fn isolate(&self, port: u32) -> Result<(), Error> {
        let isolated = LinkBridgePort::new(port).isolated(true).build();
        self.handle.link().set_port(isolated).execute().await.map_err(Error::refused("isolating a port of the bridge"))
    }

    pub async fn set_up(&self, index: u32) -> Result<(), Error> {
        let set = LinkUnspec::new_with_index(index).up().build();
        self.handle.link().set(set).execute().await.map_err(Error::refused("bringing an interface up"))
    }

    pub async fn set_group(&self, index: u32, group: u32) -> Result<(), Error> {
        let set = LinkUnspec::new_with_index(index).link_group(group).build();
        self.handle.link().set(set).execute().await.map_err(Error::refused("setting the group of an interface"))
    }

    pub async fn set_mtu(&self, index: u32, mtu: u32) -> Result<(), Error> {
        let set = LinkUnspec::new_with_index(index).mtu(mtu).build();
        self.handle.link().set(set).execute().await.map_err(Error::refused(format!("setting an MTU of {mtu}")))
    }

    /// Adds an address that works at once: the kernel does not first look for a duplicate, as it does by default for
    /// IPv6.
    pub async fn add_address(&self, index: u32, address: IpNet) -> Result<(), Error> {
        let mut request = self.handle.address().add(index, address.addr(), address.prefix_len());
        if address.addr().is_ipv6() {
            request.message_mut().header.flags = AddressHeaderFlags::Nodad;
        }
        allow(request.execute().await, &[Error::EXISTS]).map_err(Error::refused(format!("adding address {address}")))
    }

    /// Adds a single address. An IPv4 address gets a label, by which it can be found later (`ip address flush label`).
    pub fn add_labelled<'a>(&'a self, index: u32, address: IpAddr, label: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let length = if address.is_ipv4() { 32 } else { 128 };
            let mut request = self.handle.address().add(index, address, length);
            if address.is_ipv4() {
                request.message_mut().attributes.push(AddressAttribute::Label(label.to_owned()));
            } else {
                // Otherwise, nobody could listen there until the check for duplicates is over.
                request.message_mut().header.flags |= AddressHeaderFlags::Nodad;
            }
            allow(request.execute().await, &[Error::EXISTS])
                .map_err(Error::refused(format!("adding address {address}")))
        })
    }

    /// Makes `address` the link's only address of its family, apart from a link-local IPv6 address. Routes through
    /// removed addresses disappear with them.
    pub async fn only_address(&self, index: u32, address: IpNet) -> Result<(), Error> {
        self.add_address(index, address).await?;
        let is_other = |net: IpNet| net.family() == address.family() && net != address;
        for message in self.address_messages().await? {
            if message.header.index != index || is_link_local(&message) || !net_of(&message).is_some_and(is_other) {
                continue;
            }
            let deleted = self.handle.address().del(message).execute().await;
            allow(deleted, &[Error::NO_ADDRESS]).map_err(Error::refused("deleting an address"))?;
        }
        Ok(())
    }

    /// The addresses of a link that new connections may use for long: not those that are link-local in IPv6, temporary or
    /// deprecated.
    pub async fn addresses(&self, index: u32) -> Result<Vec<IpAddr>, Error> {
        let all = self.address_messages().await?;
        let lasts = |message: &&AddressMessage| {
            let flags = message.header.flags;
            // IPv4 has the same flag for second addresses of a network.
            let is_temporary =
                message.header.family == AddressFamily::Inet6 && flags.contains(AddressHeaderFlags::Secondary);
            !is_link_local(message) && !is_temporary && !flags.contains(AddressHeaderFlags::Deprecated)
        };
        Ok(all.iter().filter(|m| m.header.index == index).filter(lasts).filter_map(address_of).collect())
    }

    /// The link that has an address.
    pub async fn link_of(&self, address: IpAddr) -> Result<Option<Link>, Error> {
        let all = self.address_messages().await?;
        match all.iter().find(|message| address_of(message) == Some(address)) {
            Some(message) => self.link(message.header.index).await,
            None => Ok(None),
        }
    }

    pub(crate) fn address_messages(&self) -> BoxFuture<'_, Result<Vec<AddressMessage>, Error>> {
        Box::pin(async move {
            let listed = self.handle.address().get().execute().try_collect::<Vec<_>>().await;
            listed.map_err(Error::refused("listing addresses"))
        })
    }

    /// Deletes an interface, if it exists.
    pub fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(link) = self.find(name).await? else { return Ok(()) };
            let deleted = self.handle.link().del(link.index).execute().await;
            allow(deleted, &[Error::NO_DEVICE]).map_err(Error::refused(format!("deleting interface {name}")))
        })
    }
}

/// The link's own address. On point-to-point links `Address` is the remote end, so `Local` comes first.
pub(crate) fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    let local =
        message.attributes.iter().find_map(|a| if let AddressAttribute::Local(ip) = a { Some(*ip) } else { None });
    let plain =
        || message.attributes.iter().find_map(|a| if let AddressAttribute::Address(ip) = a { Some(*ip) } else { None });
    local.or_else(plain)
}

fn net_of(message: &AddressMessage) -> Option<IpNet> {
    IpNet::new(address_of(message)?, message.header.prefix_len).ok()
}

/// Whether this is an IPv6 address that the kernel itself gives to each link.
pub(crate) fn is_link_local(message: &AddressMessage) -> bool {
    message.header.scope == AddressScope::Link && message.header.family == AddressFamily::Inet6
}

pub(crate) fn describe(message: &LinkMessage) -> Link {
    let up = message.header.flags.contains(LinkFlags::Up);
    let has_carrier = message.header.flags.contains(LinkFlags::LowerUp);
    let mut link = Link { index: message.header.index, up, has_carrier, ..Link::default() };
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name.clone_from(name),
            LinkAttribute::Address(mac) => link.mac = Mac::from_bytes(mac),
            LinkAttribute::Controller(index) => link.controller = Some(*index),
            LinkAttribute::Mtu(mtu) => link.mtu = *mtu,
            LinkAttribute::Group(group) => link.group = *group,
            LinkAttribute::Link(index) => link.other_end = Some(*index),
            LinkAttribute::LinkInfo(infos) => {
                link.is_wireguard = infos.contains(&LinkInfo::Kind(InfoKind::Wireguard));
                link.is_bridge = infos.contains(&LinkInfo::Kind(InfoKind::Bridge));
            }
            _ => {}
        }
    }
    link
}

fn local(wanted: &Vxlan) -> InfoVxlan {
    match wanted.local {
        IpAddr::V4(address) => InfoVxlan::Local(address),
        IpAddr::V6(address) => InfoVxlan::Local6(address),
    }
}

/// Whether the device equals `wanted` in all properties that are fixed at creation.
fn is_like(message: &LinkMessage, wanted: &Vxlan) -> bool {
    let infos =
        message.attributes.iter().filter_map(|a| if let LinkAttribute::LinkInfo(i) = a { Some(i) } else { None });
    let data =
        infos.flatten().find_map(|i| if let LinkInfo::Data(InfoData::Vxlan(data)) = i { Some(data) } else { None });
    let Some(data) = data else { return false };
    let fixed = [InfoVxlan::Id(wanted.vni), InfoVxlan::Port(wanted.port), local(wanted), InfoVxlan::Learning(false)];
    fixed.iter().all(|one| data.contains(one))
}
