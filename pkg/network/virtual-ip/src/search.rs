//! A server that is to create a cluster first listens for one that has its virtual address.
//!
//! Rounds count instead of time, so that a frozen server takes no pause for silence.

use std::net::IpAddr;

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::Error;
use crate::neighbours::LinkMessage;
use crate::presence::{self, ROUND};

/// For how many silent rounds a server listens.
#[derive(Clone, Copy)]
pub enum Patience {
    /// It hears a cluster that runs.
    Short = 3,
    /// It also hears a server that ends at each start, and whose service waits five seconds before the next one.
    Long = 70,
}

/// Whether another server has a cluster for `address`, or is about to create one.
pub fn has_cluster(address: IpAddr, interface: Option<&str>, patience: Patience) -> BoxFuture<'_, Result<bool, Error>> {
    Box::pin(async move {
        let neighbours = presence::open(address, interface).await?;
        let (mut round, mut rounds) = (0, patience as u32);
        while round < rounds {
            // If two servers are told to create a cluster, the later one hears this.
            if round >= Patience::Short as u32 {
                presence::announce(&neighbours, address).await;
            }
            if let Err(error) = neighbours.ask(address).await {
                tracing::debug!(%address, %error, "cannot ask who has the address");
            }

            let end = Instant::now() + ROUND;
            while let Ok(message) = timeout_at(end, neighbours.next()).await {
                match message.map_err(Error::Listening)? {
                    LinkMessage::Heartbeat(beat) if beat.group == address => return Ok(true),
                    LinkMessage::Presence(group) if group == address => return Ok(true),
                    // The kernel of a server that restarts answers for the address.
                    LinkMessage::Neighbour(heard) if heard.sender == Some(address) => rounds = Patience::Long as u32,
                    _ => {}
                }
            }
            round += 1;
        }
        Ok(false)
    })
}
