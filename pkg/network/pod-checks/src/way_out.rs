//! Whether the packets of pods would reach the world beyond the cluster. Nothing is sent there.
//!
//! A probe connects to an address for documentation. Its first packet takes the way of all others, through the routes, the
//! firewalls and the masquerading. A rule after all of these counts it and drops it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use failover::node_faults::REMEDY_MARK;
use families::{Family, HasFamily as _};
use ipnet::IpNet;
use netlink::Netlink;
use node_conditions::CheckResult;
use rustix::net::sockopt;
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::round::{WayOutSockets, machine_alone_reaches, socket_at};

const TABLE: &str = "coracle_way_out";
/// A firewall that lets pods out at all allows this port.
const PORT: u16 = 443;
/// The kernel's own work, or a router's answer to ARP, takes far less.
const PATIENCE: Duration = Duration::from_millis(1200);

/// Removes the rules of a node that has checked earlier.
pub async fn remove_rules() {
    for family in [Family::V4, Family::V6] {
        if nft::has_rules(&table(family)) == Some(true) {
            nft::remove(&table(family)).await;
        }
    }
}

fn table(family: Family) -> String {
    format!("{} {TABLE}", nft::prefix(family))
}

fn destination(family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::new(198, 51, 100, 253).into(),
        Family::V6 => Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 0xfd).into(),
    }
}

fn script(pods: IpNet) -> String {
    let table = table(pods.family());
    let ip = nft::prefix(pods.family());
    let trial = format!("{ip} daddr {} tcp dport {PORT}", destination(pods.family()));
    format!(
        "add table {table}
delete table {table}
table {table} {{
    counter bare {{}}
    counter leaving {{}}
    chain postrouting {{
        type filter hook postrouting priority 1000; policy accept;
        {trial} {ip} saddr {pods} counter name bare drop
        {trial} counter name leaving drop
    }}
}}
"
    )
}

/// What became of a packet.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Leaves,
    KeepsPodAddress,
    Lost,
}

#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("the machine has no default route")]
    NoRoute,
    #[error("its router {0} does not answer")]
    SilentRouter(IpAddr),
    #[error("the machine drops its own packets, too")]
    MachineDrops,
    #[error("the machine drops their packets, but not its own")]
    PodsDropped,
    #[error("their packets are not masqueraded")]
    NotMasqueraded,
    #[error("the machine does not forward the answers from {0}")]
    NoForwarding(String),
    #[error("other machines' answers do not return to them")]
    NoAnswers,
}

pub struct WayOutCheck {
    pods: IpNet,
    has_rules: bool,
    /// Whether the check has passed since the node's start.
    has_worked: bool,
    /// The end of `ip route replace default` for the route that worked last.
    last_route: Option<String>,
}

impl WayOutCheck {
    pub fn new(pods: IpNet) -> Self {
        Self { pods, has_rules: false, has_worked: false, last_route: None }
    }

    /// `machine` is a port of another machine that pods may use. `is_usual`: most nodes have a way out.
    pub async fn run(&mut self, sockets: WayOutSockets, machine: Option<SocketAddr>, is_usual: bool) -> CheckResult {
        match self.find_obstacle(sockets, machine).await {
            Ok(obstacle) => self.judge(obstacle, is_usual),
            Err(error) => CheckResult::NotRun(error.to_string()),
        }
    }

    /// A machine that has never had a way out is meant to be without one, unless most others have it.
    fn judge(&mut self, obstacle: Option<Obstacle>, is_usual: bool) -> CheckResult {
        let Some(obstacle) = obstacle else {
            self.has_worked = true;
            return CheckResult::Passed;
        };
        let is_of_route = matches!(obstacle, Obstacle::NoRoute | Obstacle::SilentRouter(_));
        if (is_of_route || matches!(obstacle, Obstacle::MachineDrops)) && !self.has_worked && !is_usual {
            return CheckResult::Off("the machine has had none since its start".to_owned());
        }

        let remedy = self.remedy(&obstacle).map(|remedy| format!(".{REMEDY_MARK}{remedy}")).unwrap_or_default();
        CheckResult::Failed(format!("its pods do not reach the world outside the cluster: {obstacle}{remedy}"))
    }

    /// `None` leaves it to the advice on firewalls.
    fn remedy(&self, obstacle: &Obstacle) -> Option<String> {
        let restore = match &self.last_route {
            Some(route) => format!("`ip route replace default {route}` there restores the route that worked last"),
            None => "`ip route` on another node shows a route that works".to_owned(),
        };
        match obstacle {
            Obstacle::NoRoute => Some(format!("Repair that machine's network configuration: {restore}.")),
            Obstacle::SilentRouter(_) => {
                Some(format!("Switch that router on, or repair the machine's network configuration: {restore}."))
            }
            Obstacle::NoForwarding(link) => Some(format!(
                "Run `sysctl -w net/ipv4/conf/{link}/forwarding=1` on that machine, and correct what has turned it off."
            )),
            _ => None,
        }
    }

    async fn find_obstacle(
        &mut self,
        sockets: WayOutSockets,
        machine: Option<SocketAddr>,
    ) -> Result<Option<Obstacle>, Error> {
        let family = self.pods.family();
        if !self.has_rules || nft::has_rules(&table(family)) != Some(true) {
            nft::apply(&script(self.pods)).await?;
            self.has_rules = true;
        }

        let any = if family == Family::V4 { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let netlink = Netlink::open()?;
        let route = netlink.next_hop(destination(family)).await?;
        match follow_packet(sockets.to_nowhere, family, 2).await? {
            Fate::Leaves => {}
            Fate::KeepsPodAddress => return Ok(Some(Obstacle::NotMasqueraded)),
            Fate::Lost if route.is_none() => return Ok(Some(Obstacle::NoRoute)),
            Fate::Lost => {
                let own = follow_packet(socket_at(any).map_err(Error::Packet)?, family, 1).await?;
                return Ok(Some(if own == Fate::Lost { Obstacle::MachineDrops } else { Obstacle::PodsDropped }));
            }
        }

        // A rule may give the pods a route that the machine itself lacks.
        let Some((index, router)) = route else { return Ok(None) };
        let Some(link) = netlink.link(index).await?.map(|link| link.name) else { return Ok(Some(Obstacle::NoRoute)) };
        if let Some(router) = router
            && !answers(&netlink, index, router).await?
        {
            return Ok(Some(Obstacle::SilentRouter(router)));
        }
        self.last_route = router.map(|router| format!("via {router} dev {link}"));

        let forwarding = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{link}/forwarding"));
        if family == Family::V4 && forwarding.is_ok_and(|value| value.trim() == "0") {
            return Ok(Some(Obstacle::NoForwarding(link)));
        }
        let Some(machine) = machine else { return Ok(None) };
        Ok(machine_alone_reaches(sockets.to_machine, any, machine).await.then_some(Obstacle::NoAnswers))
    }
}

/// The kernel asks the router only if it does not know its hardware address.
async fn answers(netlink: &Netlink, link: u32, router: IpAddr) -> Result<bool, netlink::Error> {
    if netlink.is_resolved(link, router).await? {
        return Ok(true);
    }
    netlink.resolve(link, router).await?;
    sleep(PATIENCE).await;
    netlink.is_resolved(link, router).await
}

/// With so few `hops`, the packet would end at the first router even if another program had just removed the rules.
async fn follow_packet(socket: TcpSocket, family: Family, hops: u8) -> Result<Fate, Error> {
    let limited = match family {
        Family::V4 => sockopt::set_ip_ttl(&socket, hops.into()),
        Family::V6 => sockopt::set_ipv6_unicast_hops(&socket, Some(hops)),
    };
    limited.map_err(|error| Error::Packet(error.into()))?;

    let count = || nft::counted_packets(&table(family)).map_err(Error::Packet);
    let before = count()?;
    let fate = || -> Result<Fate, Error> {
        let after = count()?;
        Ok(match ["leaving", "bare"].map(|name| after.get(name) > before.get(name)) {
            [true, _] => Fate::Leaves,
            [false, true] => Fate::KeepsPodAddress,
            [false, false] => Fate::Lost,
        })
    };

    // The kernel usually does all its work within the call that sends the packet.
    let mut connecting = std::pin::pin!(socket.connect(SocketAddr::new(destination(family), PORT)));
    let outcome = match futures::poll!(&mut connecting) {
        std::task::Poll::Ready(outcome) => Ok(outcome),
        std::task::Poll::Pending => match fate()? {
            Fate::Lost => timeout(PATIENCE, connecting).await,
            known => return Ok(known),
        },
    };
    // A transparent proxy takes the connection.
    if matches!(outcome, Ok(Ok(_))) { Ok(Fate::Leaves) } else { fate() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check() -> WayOutCheck {
        WayOutCheck::new("10.42.0.0/24".parse().unwrap())
    }

    #[test]
    fn only_a_machine_that_should_have_a_way_out_misses_it() {
        let of_machine = || [Obstacle::NoRoute, Obstacle::SilentRouter([192, 0, 2, 1].into()), Obstacle::MachineDrops];
        for (has_worked, is_usual) in [(false, false), (true, false), (false, true)] {
            for obstacle in of_machine() {
                let result = WayOutCheck { has_worked, ..check() }.judge(Some(obstacle), is_usual);
                assert_eq!(matches!(result, CheckResult::Failed(_)), has_worked || is_usual, "{result:?}");
            }
        }
        assert!(matches!(check().judge(Some(Obstacle::PodsDropped), false), CheckResult::Failed(_)));
    }

    #[test]
    fn the_remedy_has_the_route_that_worked() {
        let mut check = WayOutCheck { last_route: Some("via 192.0.2.1 dev eth0".to_owned()), ..check() };
        assert_eq!(check.judge(None, false), CheckResult::Passed);
        let result = check.judge(Some(Obstacle::NoRoute), false);
        let command = "`ip route replace default via 192.0.2.1 dev eth0`";
        assert!(matches!(&result, CheckResult::Failed(cause) if cause.contains(command)), "{result:?}");
    }
}
