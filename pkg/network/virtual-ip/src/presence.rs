//! A server with data keeps blank ones from founding a cluster, also while it cannot take part in the election.
//!
//! It sends the bid of a founder, because a heartbeat would disturb the election of the others.

use std::net::IpAddr;

use component_base::Shutdown;
use futures::future::BoxFuture;
use netlink::Netlink;
use tokio::time::sleep;

use crate::Error;
use crate::founding::{FoundingBid, ROUND};
use crate::neighbours::NeighborSockets;
use crate::place::find_link;

/// The rounds in which bids and heartbeats overlap, so that there is no gap between them.
const ROUNDS_AFTER_END: u32 = 20;
/// The rounds between two attempts to find the interface, which may get its address after the server has started.
const ROUNDS_WITHOUT_LINK: u32 = 5;

/// Tells the link that a cluster has `address`, until shortly after `end`. The first frame has left on return, as the
/// server may be about to end.
pub fn announce_cluster(address: IpAddr, interface: Option<String>, end: Shutdown) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut opened = announce_first(address, interface.as_deref()).await;
        component_base::task::spawn(async move {
            while opened.is_err() && !end.is_triggered() {
                sleep(ROUND * ROUNDS_WITHOUT_LINK).await;
                opened = announce_first(address, interface.as_deref()).await;
            }
            match opened {
                Ok((neighbours, bid)) => repeat(&neighbours, &bid, &end).await,
                Err(error) => tracing::debug!(%address, %error, "the cluster was not announced"),
            }
        });
    })
}

async fn announce_first(address: IpAddr, interface: Option<&str>) -> Result<(NeighborSockets, FoundingBid), Error> {
    let link = find_link(&Netlink::open()?, address, interface).await?;
    let mac = link.mac.ok_or_else(|| Error::NoHardwareAddress(link.name.clone()))?;
    let bid = FoundingBid { from: mac, group: address, has_won: true, has_data: true };
    let failed = |source| Error::Packets { interface: link.name.clone(), source };
    let neighbours = NeighborSockets::open(&link, mac).map_err(failed)?;
    neighbours.bid(&bid).await.map_err(failed)?;
    Ok((neighbours, bid))
}

/// Sends the bid in each round, until shortly after `end`.
pub async fn repeat(neighbours: &NeighborSockets, bid: &FoundingBid, end: &Shutdown) {
    let mut rounds_left = ROUNDS_AFTER_END;
    while rounds_left > 0 {
        if let Err(error) = neighbours.bid(bid).await {
            tracing::debug!(%error, "cannot tell other servers about this one's cluster");
        }
        sleep(ROUND).await;
        rounds_left -= u32::from(end.is_triggered());
    }
}
