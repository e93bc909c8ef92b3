//! What this server tells the status about its own machine, so that its faults do not pass for those of the others.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use admin_api::servers::{LinkFault, ServerList};
use admin_api::service::ServiceManager;
use futures::future::join_all;
use netlink::{Link, Netlink};
use tokio::net::TcpStream;

/// A machine that runs refuses a connection at once.
const REFUSAL_LIMIT: Duration = Duration::from_millis(500);

/// What has started this process.
pub fn service_manager() -> ServiceManager {
    let has = |name| std::env::var_os(name).is_some();
    let is_main_process = std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|id| id == std::process::id().to_string());
    if has("RC_SVCNAME") {
        ServiceManager::OpenRc
    } else if has("NOTIFY_SOCKET") || is_main_process {
        ServiceManager::Systemd
    } else {
        ServiceManager::Other
    }
}

/// Adds the reasons why servers do not answer. `own_address` is that of this server's node.
pub async fn explain_silence(list: &mut ServerList, own_address: IpAddr) {
    let others = || list.members.iter().filter(|member| member.id != list.answered_by);
    if others().all(|member| !member.reachable) {
        let addresses = Vec::from_iter(others().filter_map(|member| member.address.parse().ok()));
        // A kernel that does not answer proves nothing.
        let of_link = link_with(own_address).await.ok().and_then(|link| judge_link(link.as_ref(), own_address));
        list.link_fault = of_link.or_else(|| missing_routes(&addresses));
    }

    if !list.has_leader() {
        let silent = list.members.iter_mut().filter(|member| !member.reachable);
        join_all(silent.map(async |member| member.refuses = refuses(&member.address).await)).await;
    }
}

async fn refuses(address: &str) -> bool {
    let outcome = tokio::time::timeout(REFUSAL_LIMIT, TcpStream::connect(address)).await;
    matches!(outcome, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

async fn link_with(address: IpAddr) -> Result<Option<Link>, netlink::Error> {
    let netlink = Netlink::open()?;
    match netlink.lasting_addresses().await?.into_iter().find(|own| own.net.addr() == address) {
        Some(own) => netlink.link(own.link).await,
        None => Ok(None),
    }
}

fn judge_link(link: Option<&Link>, address: IpAddr) -> Option<LinkFault> {
    let (cause, remedy) = match link {
        None => (
            format!("no interface has its address {address}"),
            "Check its cable, and give it that address again. `ip address` shows its interfaces.".to_owned(),
        ),
        Some(Link { name, up: false, .. }) => (
            format!("its link {name} is down"),
            format!(
                "Run `ip link set {name} up`, and restore the routes that went with it, such as the default route."
            ),
        ),
        Some(Link { name, has_carrier: false, .. }) => (
            format!("its link {name} is down, with no carrier"),
            format!(
                "Check its cable and its port of the switch. `ip link show {name}` says NO-CARRIER until it is connected."
            ),
        ),
        Some(_) => return None,
    };
    Some(LinkFault { cause, remedy })
}

fn missing_routes(servers: &[SocketAddr]) -> Option<LinkFault> {
    let first = servers.first()?.ip();
    servers.iter().all(lacks_route).then(|| LinkFault {
        cause: format!("it has no route to {first}"),
        remedy: format!("Restore its routes; `ip route` shows them. {}", admin_api::remedies::NEW_ADDRESSES),
    })
}

/// Connecting a UDP socket only looks the route up, and sends nothing.
fn lacks_route(address: &SocketAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0)).is_ok_and(|socket| socket.connect(address).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_needs_its_address_and_a_carrier() {
        let cause = |link: Option<&Link>| judge_link(link, [192, 0, 2, 1].into()).map(|fault| fault.cause);
        let link = |up, has_carrier| Link { name: "eth0".to_owned(), up, has_carrier, ..Link::default() };

        assert_eq!(cause(Some(&link(true, true))), None);
        assert_eq!(cause(Some(&link(true, false))).unwrap(), "its link eth0 is down, with no carrier");
        assert_eq!(cause(Some(&link(false, false))).unwrap(), "its link eth0 is down");
        assert_eq!(cause(None).unwrap(), "no interface has its address 192.0.2.1");
    }
}
