//! Tries the features of nft and the kernel. Versions say little: distributions add features to old kernels, and leave
//! modules out of new ones.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;

use ::nft::conntrack::{self, ConntrackScope};
use ipnet::IpNet;
use netlink::{Mac, Vxlan};

use crate::{Error, netns, nft, perimeter, ruleset};

/// Something that a node's network uses.
#[derive(Clone, Debug)]
pub enum KernelFeature {
    Bridge,
    Veth,
    Vxlan,
    WireGuard,
    /// Limits for the bandwidth of pods.
    Shaping,
    /// The removal of entries from connection tracking.
    Conntrack,
    /// The rules of this script for nft.
    Rules(String),
}

impl KernelFeature {
    /// The plugin's own rules.
    pub fn pod_rules(cluster: IpNet) -> Self {
        Self::Rules(
            ruleset::script("bridge", cluster, cluster)
                + &perimeter::script("bridge", cluster, None, &Default::default()),
        )
    }

    fn attempt(&self) -> Result<(), Error> {
        let local = IpAddr::from(Ipv4Addr::LOCALHOST);
        let mac = Mac::of(local);
        match self {
            Self::Bridge => {
                Ok(netlink::block_on(async |netlink| netlink.ensure_bridge("bridge", mac, None).await.map(drop))?)
            }
            Self::Veth => {
                let here =
                    File::open("/proc/thread-self/ns/net").map_err(Error::io("opening the network namespace"))?;
                Ok(netlink::block_on(async |netlink| {
                    netlink.add_veth("veth0", "veth1", mac, here.as_raw_fd(), None).await.map(drop)
                })?)
            }
            Self::Vxlan => {
                let device = Vxlan { name: "vxlan".into(), vni: 1, port: 4789, local, mac, mtu: 1400 };
                Ok(netlink::block_on(async |netlink| netlink.ensure_vxlan(&device).await.map(drop))?)
            }
            Self::WireGuard => Ok(netlink::block_on(async |netlink| netlink.ensure_wireguard("wg").await.map(drop))?),
            // The loopback interface is always the first.
            Self::Shaping => Ok(netlink::block_on(async |netlink| netlink.limit_receiving(1, "ifb", 1 << 20).await)?),
            Self::Conntrack => {
                conntrack::remove(ConntrackScope::All, |_| false).map_err(Error::io("listing conntrack entries"))
            }
            Self::Rules(script) => nft::apply(script),
        }
    }
}

/// Tries each feature in a scratch network namespace, so that the machine's own stays as it is. Fails if it cannot create one.
pub fn try_all<'a>(features: impl Iterator<Item = &'a KernelFeature> + Send) -> Result<Vec<Result<(), Error>>, Error> {
    netns::in_scratch_namespace(|| features.map(KernelFeature::attempt).collect())
}
