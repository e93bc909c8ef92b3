//! When to tell the neighbours about addresses, and how to react to what they say. Without I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::heard::NeighborMessage;

/// After this time the kernel removes the servers' address from the interface of a holder that was killed.
pub const LIFETIME: Duration = Duration::from_secs(3);
/// Pauses after the announcements of a new address. One alone may be lost, and the kernel of a holder whose process was
/// killed still answers questions until [`LIFETIME`] is over; so the last one comes after that.
const PAUSES: [Duration; 5] = [
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(400),
    Duration::from_millis(900),
    Duration::from_millis(1900),
];
/// Between two answers to somebody who claims an address. Two machines must not flood the link.
const DEFENCE_INTERVAL: Duration = Duration::from_secs(1);

/// Who answers questions about an address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ArpResponder {
    /// The kernel, as the address is on the interface.
    Kernel,
    Us,
}

/// The reaction to a message of a neighbour.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NeighborReaction {
    Answer(IpAddr),
    Announce(IpAddr),
    /// A machine that is no other server keeps claiming the address: announce it, and tell the user.
    Defend(IpAddr),
}

#[derive(Debug)]
struct HeldAddress {
    answers: ArpResponder,
    /// The number of announcements so far, and the time of the next; `None` after the last.
    told: usize,
    next: Option<Instant>,
    defended: Option<Instant>,
}

/// The addresses that this machine has.
#[derive(Debug, Default)]
pub struct AnnouncementSchedule(BTreeMap<IpAddr, HeldAddress>);

impl AnnouncementSchedule {
    /// Adds an address, to be announced at once. Returns false if it is there already.
    pub fn add(&mut self, address: IpAddr, answers: ArpResponder, now: Instant) -> bool {
        let is_new = !self.0.contains_key(&address);
        if is_new {
            self.0.insert(address, HeldAddress { answers, told: 0, next: Some(now), defended: None });
        }
        is_new
    }

    /// Starts the announcements of some addresses again, after the first pause.
    pub fn repeat(&mut self, is_chosen: impl Fn(ArpResponder) -> bool, now: Instant) {
        let soon = now + PAUSES[0];
        for held in self.0.values_mut().filter(|held| is_chosen(held.answers)) {
            (held.told, held.next) = (1, Some(held.next.map_or(soon, |next| next.min(soon))));
        }
    }

    pub fn remove(&mut self, address: IpAddr) {
        self.0.remove(&address);
    }

    /// When [`due`](Self::due) has something to return.
    pub fn next(&self) -> Option<Instant> {
        self.0.values().filter_map(|held| held.next).min()
    }

    /// The addresses to announce now.
    pub fn due(&mut self, now: Instant) -> Vec<IpAddr> {
        let due = self.0.iter_mut().filter(|(_, held)| held.next.is_some_and(|next| next <= now));
        due.map(|(address, held)| {
            held.next = PAUSES.get(held.told).map(|pause| now + *pause);
            held.told += 1;
            *address
        })
        .collect()
    }

    pub fn react(&mut self, heard: &NeighborMessage, now: Instant) -> Option<NeighborReaction> {
        if let Some((address, held)) = heard.sender.and_then(|sender| Some((sender, self.0.get_mut(&sender)?))) {
            if held.defended.is_some_and(|last| now < last + DEFENCE_INTERVAL) {
                return None;
            }
            // A single claim may come from an earlier holder, or from the next one if this one does not know yet that it
            // is none.
            let is_repeated = held.defended.replace(now).is_some();
            let is_rival = is_repeated && held.next.is_none();
            return Some(if is_rival {
                NeighborReaction::Defend(address)
            } else {
                NeighborReaction::Announce(address)
            });
        }
        let address = heard.question?;
        match self.0.get(&address)? {
            HeldAddress { answers: ArpResponder::Us, .. } => Some(NeighborReaction::Answer(address)),
            // An earlier holder's kernel may answer as well. An announcement counts more than its answer.
            HeldAddress { next: Some(_), .. } => Some(NeighborReaction::Announce(address)),
            HeldAddress { next: None, .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use netlink::Mac;

    use super::*;

    const SERVER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));
    const SERVICE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 20));
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 30));

    fn schedule(now: Instant) -> AnnouncementSchedule {
        let mut schedule = AnnouncementSchedule::default();
        assert!(schedule.add(SERVER, ArpResponder::Kernel, now) && schedule.add(SERVICE, ArpResponder::Us, now));
        schedule
    }

    #[test]
    fn a_new_address_is_announced_until_an_earlier_holder_has_lost_it() {
        let start = Instant::now();
        let mut schedule = schedule(start);
        let mut times = Vec::new();
        while let Some(next) = schedule.next() {
            times.push((next - start).as_millis());
            assert_eq!(schedule.due(next), [SERVER, SERVICE]);
            assert!(schedule.due(next).is_empty());
        }
        assert_eq!(times, [0, 100, 300, 700, 1600, 3500]);
        assert!(Duration::from_millis(3500) > LIFETIME);

        let later = start + Duration::from_secs(60);
        assert!(!schedule.add(SERVER, ArpResponder::Kernel, later), "it is known");
        assert!(schedule.add(OTHER, ArpResponder::Us, later));
        assert_eq!(schedule.due(later), [OTHER]);
        schedule.remove(OTHER);
        assert_eq!(schedule.next(), None);
    }

    #[test]
    fn neighbours_get_answers_and_rivals_a_contradiction() {
        let asks = |address| NeighborMessage { by: Mac([2; 6]), sender: Some(OTHER), question: Some(address) };
        let claims = |address| NeighborMessage { by: Mac([2; 6]), sender: Some(address), question: Some(OTHER) };
        for (heard, early, late) in [
            (asks(SERVER), Some(NeighborReaction::Announce(SERVER)), None),
            (asks(SERVICE), Some(NeighborReaction::Answer(SERVICE)), Some(NeighborReaction::Answer(SERVICE))),
            (asks(OTHER), None, None),
            (claims(SERVER), Some(NeighborReaction::Announce(SERVER)), Some(NeighborReaction::Defend(SERVER))),
            (claims(SERVICE), Some(NeighborReaction::Announce(SERVICE)), Some(NeighborReaction::Defend(SERVICE))),
            (claims(OTHER), None, None),
        ] {
            let mut now = Instant::now();
            let mut schedule = schedule(now);
            assert_eq!(schedule.react(&heard, now), early, "{heard:?}");
            while let Some(next) = schedule.next() {
                now = next;
                schedule.due(now);
            }
            assert_eq!(schedule.react(&heard, now), late, "{heard:?}");
        }
    }

    #[test]
    fn two_rivals_do_not_flood_the_link() {
        let mut now = Instant::now();
        let mut schedule = schedule(now);
        while let Some(next) = schedule.next() {
            now = next;
            schedule.due(now);
        }
        let claim = NeighborMessage { by: Mac([2; 6]), sender: Some(SERVER), question: None };
        let first = Some(NeighborReaction::Announce(SERVER));
        let later = Some(NeighborReaction::Defend(SERVER));
        for (after, expected) in [(0, first), (1, None), (999, None), (1000, later), (1001, None), (2500, later)] {
            assert_eq!(schedule.react(&claim, now + Duration::from_millis(after)), expected, "after {after} ms");
        }
    }
}
