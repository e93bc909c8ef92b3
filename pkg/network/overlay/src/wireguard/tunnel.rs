//! Makes the WireGuard device match the peers.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use component_base::task::spawn_blocking;
use ipnet::IpNet;
use netlink::{Link, Netlink};

use super::device::{DeviceChange, DeviceState};
use super::peers::WireGuardPeer;
use super::search::EndpointSearch;
use super::{in_kernel, in_program};
use crate::kernel::give_own_address;
use crate::key::{PrivateKey, PublicKey};
use crate::peer::Node;
use crate::transport::WireGuardIdentity;
use crate::{Config, DEVICE_WIREGUARD, Error};

const KEY_FILE: &str = "wireguard-key";

#[derive(Default)]
pub struct WireGuardTunnel {
    /// The UID of the own Node, and its keys.
    keys: Option<(String, PrivateKey, PublicKey)>,
    searches: BTreeMap<PublicKey, EndpointSearch>,
}

/// The device after a sync.
pub struct OpenTunnel {
    pub link: u32,
    pub identity: WireGuardIdentity,
    /// The ranges of the peers that have not completed a handshake.
    pub unconfirmed: Vec<IpNet>,
}

impl WireGuardTunnel {
    pub fn new(learned: &BTreeMap<PublicKey, SocketAddr>) -> Self {
        let searches = learned.iter().map(|(key, endpoint)| (*key, EndpointSearch::starting_at(*endpoint)));
        Self { keys: None, searches: searches.collect() }
    }

    pub fn learned(&self) -> BTreeMap<PublicKey, SocketAddr> {
        self.searches.iter().filter_map(|(key, search)| Some((*key, search.learned?))).collect()
    }

    pub fn next_turn(&self) -> Option<Instant> {
        self.searches.values().filter_map(EndpointSearch::next_turn).min()
    }

    /// Whether the peer answers from an address that its link does not have.
    pub fn is_translated(&self, peer: &WireGuardPeer) -> bool {
        let learned = self.searches.get(&peer.identity.key).and_then(|search| search.learned);
        learned.is_some_and(|learned| !peer.identity.internal.contains(&learned))
    }

    /// `addresses` are those of the uplinks.
    pub async fn sync(
        &mut self,
        netlink: &Netlink,
        config: &Config,
        own: &Node,
        addresses: &[IpAddr],
        mtu: u32,
        peers: &[WireGuardPeer],
    ) -> Result<OpenTunnel, Error> {
        let link = netlink.ensure_wireguard(DEVICE_WIREGUARD).await.map_err(|error| match error.code() {
            netlink::Error::NOT_SUPPORTED => Error::NoWireGuard,
            _ => Error::Netlink(error),
        })?;
        let device = read(&link).await.map_err(Error::WireGuard)?;
        // No later failure may keep a deleted Node in.
        self.revoke_others(&link, &device, peers).await?;

        let (private, key) = self.keys(config, &own.metadata.uid).await?;
        let port = config.wireguard_port;
        if device.key != Some(private) {
            write(&link, DeviceChange::Key(private)).await.map_err(Error::WireGuard)?;
        }
        listen(netlink, &link, &device, port, mtu).await?;
        for range in own.ranges() {
            give_own_address(netlink, &link, range).await?;
        }

        let with_port = |addresses: &[IpAddr]| addresses.iter().map(|ip| SocketAddr::new(*ip, port)).collect();
        let identity =
            WireGuardIdentity { key, internal: with_port(addresses), external: with_port(&config.external_ips) };
        let cluster = Vec::from_iter(config.cluster_cidr.iter().copied());
        let mut unconfirmed = Vec::new();
        for peer in peers {
            self.sync_peer(&link, &device, peer, &peer.candidates(&identity.internal, &cluster)).await;
            if !device.peers.get(&peer.identity.key).is_some_and(|present| present.has_handshake) {
                unconfirmed.extend(&peer.ranges);
            }
        }
        Ok(OpenTunnel { link: link.index, identity, unconfirmed })
    }

    /// One bad peer must not make the others unreachable, so this only logs a failure.
    async fn sync_peer(&mut self, link: &Link, device: &DeviceState, peer: &WireGuardPeer, candidates: &[SocketAddr]) {
        let key = peer.identity.key;
        let present = device.peers.get(&key);
        let endpoint = self.searches.entry(key).or_default().step(present, candidates, Instant::now());
        let ranges = present.is_none_or(|present| present.ranges != peer.ranges).then(|| peer.ranges.clone());

        if (endpoint.is_some() || ranges.is_some())
            && let Err(error) = write(link, DeviceChange::SetPeer { key, ranges, endpoint }).await
            && client::should_log(format!("WireGuard peer {}", peer.name))
        {
            tracing::warn!(%error, node = peer.name, "the WireGuard device refuses a peer; retrying");
        }
    }

    async fn revoke_others(&mut self, link: &Link, device: &DeviceState, peers: &[WireGuardPeer]) -> Result<(), Error> {
        let is_member = |key: &PublicKey| peers.iter().any(|peer| peer.identity.key == *key);
        self.searches.retain(|key, _| is_member(key));
        for key in device.peers.keys().filter(|key| !is_member(key)) {
            write(link, DeviceChange::RemovePeer(*key)).await.map_err(Error::WireGuard)?;
        }
        Ok(())
    }

    async fn keys(&mut self, config: &Config, uid: &str) -> Result<(PrivateKey, PublicKey), Error> {
        if let Some((owner, private, public)) = &self.keys
            && owner == uid
        {
            return Ok((*private, *public));
        }

        let file = config.agent_dir.join(KEY_FILE);
        let private =
            PrivateKey::of_node(&file, uid).await.map_err(|cause| Error::Key { file: file.clone(), cause })?;
        let public = private.public();
        self.keys = Some((uid.to_owned(), private, public));
        Ok((private, public))
    }

    /// Deletes the device. That of a program only loses its peers, because the program would end with it.
    pub async fn close(&mut self, netlink: &Netlink) -> Result<(), Error> {
        self.searches.clear();
        match netlink.find(DEVICE_WIREGUARD).await? {
            Some(link) if link.is_wireguard => Ok(netlink.delete(DEVICE_WIREGUARD).await?),
            Some(link) if link.up => {
                self.revoke_others(&link, &read(&link).await.map_err(Error::WireGuard)?, &[]).await
            }
            _ => Ok(()),
        }
    }
}

/// The reason why this node could not open the device. The text follows the node's name.
pub async fn obstacle(netlink: &Netlink, port: u16) -> Option<String> {
    if let Ok(Some(_)) = netlink.find(DEVICE_WIREGUARD).await {
        return None;
    }
    if let Ok(Err(_)) = spawn_blocking(in_kernel::family_id).await {
        return Some(
            "has no WireGuard in its kernel; install the module or run `wireguard-go coracle-wg`, and restart Coracle there"
                .to_owned(),
        );
    }

    // A trial with a socket could take the port from a VPN that is just starting.
    let sockets = component_base::sockets::udp().ok()?;
    sockets
        .iter()
        .any(|socket| socket.local_address.port() == port && socket.remote_address.ip().is_unspecified())
        .then(|| format!("uses UDP {port} already; give it another wireguard-port"))
}

/// A device that is up binds a new port at once, and so reports that it is in use.
async fn listen(netlink: &Netlink, link: &Link, device: &DeviceState, port: u16, mtu: u32) -> Result<(), Error> {
    if link.mtu != mtu {
        netlink.set_mtu(link.index, mtu).await?;
    }
    if !link.up {
        netlink.set_up(link.index).await?;
    }
    if device.port != port {
        write(link, DeviceChange::Port(port)).await.map_err(|cause| Error::Port { port, cause })?;
    }
    Ok(())
}

async fn read(link: &Link) -> io::Result<DeviceState> {
    spawn_blocking(if link.is_wireguard { in_kernel::read } else { in_program::read }).await?
}

async fn write(link: &Link, change: DeviceChange) -> io::Result<()> {
    let write = if link.is_wireguard { in_kernel::write } else { in_program::write };
    spawn_blocking(move || write(&change)).await?
}
