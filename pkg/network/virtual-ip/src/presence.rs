//! A server with a cluster keeps others from creating one, also while it cannot take part in the election.
//!
//! It has a frame of its own for that, because a heartbeat would disturb the election of the others.

use std::net::IpAddr;
use std::time::Duration;

use component_base::Shutdown;
use futures::future::BoxFuture;
use netlink::Netlink;
use tokio::time::sleep;

use crate::Error;
use crate::neighbours::NeighborSockets;
use crate::place::find_link;

/// Between two frames.
pub const ROUND: Duration = Duration::from_millis(100);
/// The rounds in which these frames and heartbeats overlap, so that there is no gap between them.
const ROUNDS_AFTER_END: u32 = 20;
/// The rounds between two attempts to find the interface, which may get its address after the server has started.
const ROUNDS_WITHOUT_LINK: u32 = 5;

/// Tells the link that a cluster has `address`, until shortly after `end`. The first frame has left on return, as the
/// server may be about to end.
pub fn announce_cluster(address: IpAddr, interface: Option<String>, end: Shutdown) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut opened = open(address, interface.as_deref()).await;
        if let Ok(neighbours) = &opened {
            announce(neighbours, address).await;
        }
        component_base::task::spawn(async move {
            while opened.is_err() && !end.is_triggered() {
                sleep(ROUND * ROUNDS_WITHOUT_LINK).await;
                opened = open(address, interface.as_deref()).await;
            }
            let Ok(neighbours) = opened else { return };
            let mut rounds_left = ROUNDS_AFTER_END;
            while rounds_left > 0 {
                announce(&neighbours, address).await;
                sleep(ROUND).await;
                rounds_left -= u32::from(end.is_triggered());
            }
        });
    })
}

/// The sockets of the link that has `address`.
pub async fn open(address: IpAddr, interface: Option<&str>) -> Result<NeighborSockets, Error> {
    let link = find_link(&Netlink::open()?, address, interface).await?;
    let mac = link.mac.ok_or_else(|| Error::NoHardwareAddress(link.name.clone()))?;
    NeighborSockets::open(&link, mac).map_err(|source| Error::Packets { interface: link.name, source })
}

pub async fn announce(neighbours: &NeighborSockets, address: IpAddr) {
    if let Err(error) = neighbours.show_presence(address).await {
        tracing::debug!(%error, "cannot tell other servers about this one's cluster");
    }
}
