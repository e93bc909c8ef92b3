//! One server on the link: it sends and hears heartbeats, and acts on the outcome of the election.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use component_base::{Shutdown, lasting};
use netlink::{Link, Netlink};
use rustix::io::Errno;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::announcer::VipAnnouncer;
use crate::election::{Election, INTERVAL};
use crate::holders::AddressOwners;
use crate::neighbours::{LinkMessage, NeighborSockets};
use crate::schedule::{ArpResponder, LIFETIME};
use crate::spread::ApiBalancer;
use crate::{Config, handover};

const RENEWAL: Duration = Duration::from_secs(1);
/// How long the kernel keeps the addresses of a server that stops without a successor, for its next start.
const RESTART: Duration = Duration::from_secs(10);

enum SpeakerEvent {
    Beat,
    Renewal,
    Message(LinkMessage),
    /// Services or Gateways have other addresses.
    Addresses,
    /// Somebody wants the status.
    Question,
    /// An announcement is due, or the own heartbeat has changed.
    Other,
}

pub struct Speaker<'a> {
    pub config: Config,
    pub netlink: &'a Netlink,
    pub link: &'a Link,
    pub neighbours: &'a NeighborSockets,
    pub holders: Option<AddressOwners>,
    pub election: Election,
    pub announcer: VipAnnouncer<'a>,
    pub spread: Option<ApiBalancer>,
}

impl Speaker<'_> {
    pub async fn run(mut self, shutdown: &Shutdown) -> io::Result<()> {
        let [mut beat, mut renewal] = [INTERVAL, RENEWAL].map(|period| {
            let mut timer = interval(period);
            timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
            timer
        });
        let mut is_informed = false;
        let mut questions = lasting::questions();
        loop {
            let speaks = is_informed && self.election.own.holds();
            let next = self.announcer.next_due().filter(|_| speaks);
            let event = tokio::select! {
                biased;
                () = shutdown.triggered() => break,
                _ = beat.tick() => SpeakerEvent::Beat,
                _ = renewal.tick() => SpeakerEvent::Renewal,
                Ok(()) = self.config.fitness.changed() => SpeakerEvent::Other,
                Ok(()) = self.config.leads.changed() => SpeakerEvent::Other,
                Ok(()) = questions.changed() => SpeakerEvent::Question,
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => SpeakerEvent::Other,
                () = changed(self.holders.as_ref()), if speaks => SpeakerEvent::Addresses,
                message = self.neighbours.next() => SpeakerEvent::Message(message?),
            };
            if (self.config.is_outdated)() {
                break;
            }
            is_informed = self.handle(&event).await?;
        }
        // In the other cases, the addresses expire soon, after the kernel has sent the rest of the last responses.
        if (self.config.is_outdated)() {
            self.announcer.set(BTreeMap::new(), |_| false).await;
            self.config.can_hand_over.send_replace(false);
            shutdown.triggered().await;
        } else if self.election.own.holds() && !self.election.can_hand_over() {
            self.announcer.renew(RESTART).await;
        }
        Ok(())
    }

    /// Returns whether this server knows who the holder is.
    async fn handle(&mut self, event: &SpeakerEvent) -> io::Result<bool> {
        let now = Instant::now();
        let before = self.election.own;
        if matches!(event, SpeakerEvent::Renewal) && before.holds() && self.is_unplugged().await {
            self.election.break_tenure();
        }
        if let SpeakerEvent::Message(LinkMessage::Heartbeat(beat)) = event
            && self.election.hear(*beat, now)
        {
            // Neighbours may have believed a second holder, or the kernel of a server that finishes its connections.
            let is_contested = |answers| beat.holds() || (beat.fitness.is_leaving && answers == ArpResponder::Kernel);
            self.announcer.schedule.repeat(is_contested, now);
        }
        let own = &mut self.election.own;
        (own.fitness, own.leads) = (*self.config.fitness.borrow(), *self.config.leads.borrow());
        own.defers = self.announcer.defers();
        let is_informed = self.election.decide(now);
        let own = self.election.own;
        match (before.holds(), own.holds()) {
            (false, true) => self.begin().await,
            (true, false) => self.end().await,
            _ => {}
        }
        match event {
            SpeakerEvent::Renewal => self.announcer.renew(LIFETIME).await,
            SpeakerEvent::Addresses if own.holds() => self.follow(false).await,
            _ => {}
        }
        if is_informed && own.holds() {
            self.speak(event).await;
        }
        // After the announcements: a predecessor closes its ports when it hears of its successor.
        if (own != before || matches!(event, SpeakerEvent::Beat))
            && let Err(error) = self.neighbours.beat(&self.election.next_frame(Instant::now())).await
        {
            // The interface was removed. The next run looks for its replacement.
            if Errno::from_io_error(&error) == Some(Errno::NXIO) {
                return Err(error);
            }
            if client::should_log("heartbeat on the link") {
                tracing::warn!(interface = self.link.name, %error, "cannot send heartbeats for the virtual IPs");
            }
        }
        if let Some(spread) = &mut self.spread {
            spread.follow(&own, self.election.living().copied().collect::<Vec<_>>().iter()).await;
        }
        self.config.can_hand_over.send_replace(self.election.can_hand_over());
        let conflict = self.election.conflicting_cluster();
        if *self.config.conflicting_cluster.borrow() != conflict {
            self.config.conflicting_cluster.send_replace(conflict);
        }
        Ok(is_informed)
    }

    async fn is_unplugged(&self) -> bool {
        matches!(self.netlink.link(self.link.index).await, Ok(Some(link)) if !link.has_carrier)
    }

    async fn speak(&mut self, event: &SpeakerEvent) {
        match event {
            SpeakerEvent::Beat => self.announcer.ask().await,
            SpeakerEvent::Question => self.announcer.look_for_rivals().await,
            SpeakerEvent::Message(LinkMessage::Neighbour(heard)) => self.announcer.react(heard, &self.election).await,
            _ => {}
        }
        self.announcer.announce_due().await;
    }

    async fn begin(&mut self) {
        let predecessor = self.election.predecessor().copied();
        let living = predecessor.filter(|last| self.election.living().any(|beat| beat == last));
        let reason = match (predecessor, living) {
            (None, _) => "no server has them",
            (_, None) => "their server is silent",
            (_, Some(last)) if last.fitness.is_leaving => "their server stops",
            (_, Some(last)) if self.election.relieves(&last) => "their server loses packets",
            _ => "their server is not ready",
        };
        tracing::info!(reason, "taking the virtual IPs");
        if let Some(last) = living.filter(|last| last.fitness.is_leaving) {
            let addresses: Vec<_> = self.wanted().into_keys().collect();
            let passing = handover::pass_connections_to(&last, &addresses, self.link.index);
            // After a longer silence, a third server would take over.
            if timeout(INTERVAL * 4, passing).await.is_err() {
                tracing::warn!("open connections to the virtual IPs break, as nft is too slow");
            }
        }
        self.follow(predecessor.is_some_and(|last| !last.defers)).await;
    }

    async fn end(&mut self) {
        tracing::info!("another server has taken the virtual IPs");
        // A server that stops needs them on its interface to finish its connections.
        if !self.election.own.fitness.is_leaving {
            self.announcer.set(BTreeMap::new(), |_| false).await;
        }
    }

    /// Has the addresses that are in use now. A successor knows that no other machine has them.
    async fn follow(&mut self, is_successor: bool) {
        let server = self.config.server;
        self.announcer.set(self.wanted(), |address| is_successor || Some(address) != server).await;
    }

    fn wanted(&self) -> BTreeMap<IpAddr, ArpResponder> {
        let of_pool = self.holders.iter().flat_map(AddressOwners::addresses);
        of_pool.chain(self.config.server.map(|address| (address, ArpResponder::Kernel))).collect()
    }
}

async fn changed(holders: Option<&AddressOwners>) {
    match holders {
        Some(holders) => holders.changed().await,
        None => std::future::pending().await,
    }
}
