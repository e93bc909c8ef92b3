//! A home router: the hosts behind it have private IPv4 addresses, and nobody outside can connect to them.

use super::Host;
use crate::host;

/// Every site has the same network, as most homes do.
const NETWORK: &str = "192.168.1";
pub(super) const SITE_GATEWAY: &str = "192.168.1.1";

pub struct NatRouter {
    /// Its `eth0` is on the hosts' switch, and its `lan0` on that of the site.
    pub host: Host,
    switch: String,
}

impl NatRouter {
    /// `number` is the router's place on the hosts' switch.
    pub fn start(number: u8) -> anyhow::Result<Self> {
        let router = Self { host: Host::start(&format!("router-{number}"), number)?, switch: format!("site{number}") };
        let Self { host, switch } = &router;
        host::shell(&format!("ip link add {switch} up type bridge"))?;
        host::shell(&format!("ip link add {switch}-lan type veth peer name lan0 netns {}", host.holder.id()))?;
        host::shell(&format!("ip link set {switch}-lan master {switch} up"))?;

        host.run(&format!("ip addr add {SITE_GATEWAY}/24 dev lan0"))?;
        host.run("ip link set lan0 up")?;
        host.run("sysctl -w net.ipv4.ip_forward=1")?;
        host.run(
            "nft table ip router { \
             chain out { type nat hook postrouting priority srcnat; oifname eth0 masquerade fully-random; }; \
             chain in { type filter hook prerouting priority filter; iifname eth0 ct state new drop; }; }",
        )?;
        Ok(router)
    }

    /// Starts an idle host with the address 192.168.1.`last`. No other host of any site may have its `number`.
    pub fn start_host(&self, name: &str, number: u8, last: u8) -> anyhow::Result<Host> {
        let mut host = Host::start(name, number)?;
        host::shell(&format!("ip link delete {}", host.plug))?;

        host.address = format!("{NETWORK}.{last}");
        host.addresses = vec![host.address.clone()];
        host.site = Some(self.switch.clone());
        host.connect()?;
        Ok(host)
    }

    /// The flows that go on get other ports.
    pub fn forget_udp_flows(&self) -> anyhow::Result<()> {
        super::traffic::from(&self.host.proc_dir(), || {
            Ok(nft::conntrack::remove(nft::conntrack::ConntrackScope::All, |_| true)?)
        })
    }
}

impl Drop for NatRouter {
    fn drop(&mut self) {
        for link in [format!("{}-lan", self.switch), self.switch.clone()] {
            // A start that failed may not have created it.
            let _ = host::shell(&format!("ip link delete {link}"));
        }
    }
}
