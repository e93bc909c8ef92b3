//! Network namespaces that are connected like pods, but have no process. No policy selects them, and no sidecar changes
//! them, so the fate of their packets depends on the node alone.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use families::PerFamily;
use ipnet::IpNet;
use netlink::{Link, Mac, Netlink};

use crate::ipam::{Ipam, PROBE_ID};
use crate::plugin::host_interface;
use crate::pool::AddressPool;
use crate::{Error, between_pods, netns, pod_link};

/// The names of the interfaces inside the two probes.
const INTERFACES: [&str; 2] = ["client", "server"];

/// The kernel removes its interfaces when it and its sockets are dropped, or when the process ends.
pub struct NetworkProbe {
    namespace: File,
    /// In the primary family.
    pub address: IpAddr,
}

impl NetworkProbe {
    /// Connects two probes to the bridge, and disconnects the earlier ones. Blocks.
    pub fn pair(bridge: &str, pod_cidrs: &PerFamily<IpNet>, data_dir: &Path) -> Result<[Self; 2], Error> {
        let pool = AddressPool::new(pod_cidrs)?;
        let [first, second] = INTERFACES.map(|interface| Self::connect(bridge, pool, data_dir, interface));
        Ok([first?, second?])
    }

    fn connect(bridge: &str, pool: AddressPool, data_dir: &Path, interface: &str) -> Result<Self, Error> {
        let host = host_interface(PROBE_ID, interface);
        netlink::block_on(async |netlink| netlink.delete(&host).await)?;
        let addresses = Ipam::open(data_dir, pool)?.reserve_for_probe(interface)?;

        let namespace = netns::in_scratch_namespace(|| File::open("/proc/thread-self/ns/net"))?
            .map_err(Error::io("opening the network namespace"))?;
        let address = *addresses.primary();
        netlink::block_on(async |netlink| {
            let bridge = netlink.require(bridge).await?;
            let port =
                netlink.add_veth(&host, interface, Mac::of(address), namespace.as_raw_fd(), Some(bridge.mtu)).await?;
            netlink.set_group(port.index, nft::pod_group(address)).await?;
            netlink.attach(port.index, bridge.index).await
        })?;

        let inside = pod_link::plan(&addresses, &pool.gateways(), None, between_pods::is_in_force());
        netns::enter_open(&namespace, || pod_link::set_up(interface, &inside))?;
        Ok(Self { namespace, address })
    }

    /// Runs `open` inside the probe. Its sockets stay there, whichever thread uses them. Blocks.
    pub fn open_sockets<T: Send>(&self, open: impl FnOnce() -> io::Result<T> + Send) -> Result<T, Error> {
        netns::enter_open(&self.namespace, || open().map_err(Error::io("opening a socket")))
    }
}

pub(crate) fn owns(link: &Link) -> bool {
    INTERFACES.iter().any(|interface| host_interface(PROBE_ID, interface) == link.name)
}

/// Reconnects the interfaces of pods that another program has switched off or detached, which no probe would notice.
/// Returns whether the node has pods.
pub async fn reconnect_pods(bridge: &str) -> Result<bool, Error> {
    let netlink = Netlink::open()?;
    let bridge = netlink.require(bridge).await?;
    let mut ports = netlink.links().await?;
    ports.retain(|link| nft::is_pod_group(link.group) && link.name.starts_with("veth"));

    for port in &ports {
        if !port.up || port.controller.is_none() {
            netlink.attach(port.index, bridge.index).await?;
        }
    }
    Ok(!ports.iter().all(owns))
}
