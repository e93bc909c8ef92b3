//! One server on the link: it sends and hears heartbeats, and acts on the outcome of the election.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use component_base::Shutdown;
use netlink::Link;
use rustix::io::Errno;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::election::{Election, INTERVAL};
use crate::holders::Holders;
use crate::neighbours::{Message, Neighbours};
use crate::office::Office;
use crate::schedule::{Answers, LIFETIME};
use crate::spread::Spread;
use crate::{Config, handover};

const RENEWAL: Duration = Duration::from_secs(1);
/// How long the kernel keeps the addresses of a server that stops without a successor, for its next start.
const RESTART: Duration = Duration::from_secs(10);

enum Event {
    Beat,
    Renewal,
    Message(Message),
    /// Services or Gateways have other addresses.
    Addresses,
    /// An announcement is due, or the own heartbeat has changed.
    Other,
}

pub struct Speaker<'a> {
    pub config: Config,
    pub link: &'a Link,
    pub neighbours: &'a Neighbours,
    pub holders: Option<Holders>,
    pub election: Election,
    pub office: Office<'a>,
    pub spread: Option<Spread>,
}

impl Speaker<'_> {
    pub async fn run(mut self, shutdown: &Shutdown) -> io::Result<()> {
        let [mut beat, mut renewal] = [INTERVAL, RENEWAL].map(|period| {
            let mut timer = interval(period);
            timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
            timer
        });
        let mut is_informed = false;
        loop {
            let speaks = is_informed && self.election.own.holds();
            let next = self.office.schedule.next().filter(|_| speaks);
            let event = tokio::select! {
                biased;
                () = shutdown.triggered() => break,
                _ = beat.tick() => Event::Beat,
                _ = renewal.tick() => Event::Renewal,
                Ok(()) = self.config.fitness.changed() => Event::Other,
                Ok(()) = self.config.leads.changed() => Event::Other,
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => Event::Other,
                () = changed(self.holders.as_ref()), if speaks => Event::Addresses,
                message = self.neighbours.next() => Event::Message(message?),
            };
            is_informed = self.handle(&event).await?;
        }
        // Otherwise the addresses expire soon, after the kernel has sent the rest of the last responses.
        if self.election.own.holds() && !self.election.can_hand_over() {
            self.office.renew(RESTART).await;
        }
        Ok(())
    }

    /// Returns whether this server knows who the holder is.
    async fn handle(&mut self, event: &Event) -> io::Result<bool> {
        let now = Instant::now();
        let before = self.election.own;
        if let Event::Message(Message::Heartbeat(beat)) = event
            && self.election.hear(*beat, now)
        {
            // Neighbours may have believed a second holder, or the kernel of a server that finishes its connections.
            let is_contested = |answers| beat.holds() || (beat.fitness.is_leaving && answers == Answers::Kernel);
            self.office.schedule.repeat(is_contested, now);
        }
        let own = &mut self.election.own;
        (own.fitness, own.leads) = (*self.config.fitness.borrow(), *self.config.leads.borrow());
        own.defers = self.office.defers();
        let is_informed = self.election.decide(now);
        let own = self.election.own;
        match (before.holds(), own.holds()) {
            (false, true) => self.begin().await,
            (true, false) => self.end().await,
            _ => {}
        }
        match event {
            Event::Renewal => self.office.renew(LIFETIME).await,
            Event::Addresses if own.holds() => self.follow(false).await,
            _ => {}
        }
        if is_informed && own.holds() {
            self.speak(event).await;
        }
        // After the announcements: a predecessor closes its ports when it hears of its successor.
        if (own != before || matches!(event, Event::Beat))
            && let Err(error) = self.neighbours.beat(&self.election.own.next_frame()).await
        {
            // The interface was removed. The next run looks for its replacement.
            if Errno::from_io_error(&error) == Some(Errno::NXIO) {
                return Err(error);
            }
            if client::should_log("heartbeat on the link") {
                tracing::warn!(interface = self.link.name, %error, "cannot send heartbeats for the virtual addresses");
            }
        }
        if let Some(spread) = &mut self.spread {
            spread.follow(&own, self.election.living().copied().collect::<Vec<_>>().iter()).await;
        }
        self.config.can_hand_over.send_replace(self.election.can_hand_over());
        Ok(is_informed)
    }

    async fn speak(&mut self, event: &Event) {
        if self.election.has_leader() {
            self.office.succeed_leader().await;
        }
        match event {
            Event::Beat => self.office.ask().await,
            Event::Message(Message::Neighbour(heard)) => self.office.react(heard, &self.election).await,
            _ => {}
        }
        self.office.announce_due().await;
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
        tracing::info!(reason, "taking the virtual addresses");
        if let Some(last) = living.filter(|last| last.fitness.is_leaving) {
            let addresses: Vec<_> = self.wanted().into_keys().collect();
            let passing = handover::pass_connections_to(&last, &addresses, self.link.index);
            // After a longer silence, a third server would take over.
            if timeout(INTERVAL * 4, passing).await.is_err() {
                tracing::warn!("open connections to the virtual addresses break, as nft is too slow");
            }
        }
        self.follow(predecessor.is_some_and(|last| !last.defers)).await;
    }

    async fn end(&mut self) {
        tracing::info!("another server has taken the virtual addresses");
        // A server that stops needs them on its interface to finish its connections.
        if !self.election.own.fitness.is_leaving {
            self.office.set(BTreeMap::new(), |_| false).await;
        }
    }

    /// Has the addresses that are in use now. A successor knows that no other machine has them.
    async fn follow(&mut self, is_successor: bool) {
        let server = self.config.server;
        let has_leader = self.election.has_leader();
        self.office.set(self.wanted(), |address| is_successor || (has_leader && Some(address) != server)).await;
    }

    fn wanted(&self) -> BTreeMap<IpAddr, Answers> {
        let of_pool = self.holders.iter().flat_map(Holders::addresses);
        of_pool.chain(self.config.server.map(|address| (address, Answers::Kernel))).collect()
    }
}

async fn changed(holders: Option<&Holders>) {
    match holders {
        Some(holders) => holders.changed().await,
        None => std::future::pending().await,
    }
}
