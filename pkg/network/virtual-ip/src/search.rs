//! A server without data looks for its cluster on the link. `founding` has the rules.

use std::io;
use std::net::IpAddr;

use component_base::Shutdown;
use futures::future::BoxFuture;
use netlink::Netlink;
use tokio::time::{Instant, timeout_at};

use crate::founding::{FoundingDecision, ROUND, SearchOutcome, SearchRole};
use crate::neighbours::{LinkMessage, NeighborSockets};
use crate::place::find_link;
use crate::{Error, presence};

pub struct ClusterSearch {
    address: IpAddr,
    interface: String,
    neighbours: NeighborSockets,
    decision: FoundingDecision,
}

impl ClusterSearch {
    pub fn open(address: IpAddr, interface: Option<&str>, role: SearchRole) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let link = find_link(&Netlink::open()?, address, interface).await?;
            let mac = link.mac.ok_or_else(|| Error::NoHardwareAddress(link.name.clone()))?;
            let failed = |source| Error::Packets { interface: link.name.clone(), source };
            let neighbours = NeighborSockets::open(&link, mac).map_err(failed)?;
            Ok(Self { address, interface: link.name, neighbours, decision: FoundingDecision::new(mac, address, role) })
        })
    }

    /// After [`SearchOutcome::ClusterExists`], a further call waits for that cluster's next frame.
    pub fn outcome(&mut self) -> BoxFuture<'_, Result<SearchOutcome, Error>> {
        Box::pin(async move {
            loop {
                let played = self.play_round().await;
                played.map_err(|source| Error::Packets { interface: self.interface.clone(), source })?;
                if let Some(outcome) = self.decision.end_round() {
                    return Ok(outcome);
                }
            }
        })
    }

    async fn play_round(&mut self) -> io::Result<()> {
        if let Some(bid) = self.decision.bid() {
            self.neighbours.bid(&bid).await?;
            if let Err(error) = self.neighbours.ask(self.address).await {
                tracing::debug!(address = %self.address, %error, "cannot ask who has the address");
            }
        }

        let end = Instant::now() + ROUND;
        while let Ok(message) = timeout_at(end, self.neighbours.next()).await {
            match message? {
                LinkMessage::Heartbeat(beat) => self.decision.hear_heartbeat(&beat),
                LinkMessage::Neighbour(heard) => self.decision.hear_neighbour(&heard),
                LinkMessage::Bid(bid) => {
                    if self.decision.hear_bid(&bid) && client::should_log("founder") {
                        tracing::info!(mac = %bid.from, "waiting for another server to found the cluster");
                    }
                }
            }
        }
        Ok(())
    }

    /// Tells the others that this server founds the cluster, until shortly after its `heartbeats` have begun.
    pub fn keep_claim(self, heartbeats: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Some(bid) = self.decision.bid() {
                presence::repeat(&self.neighbours, &bid, &heartbeats).await;
            }
        })
    }
}
