//! Other machines that use an address of this one, as after a DHCP lease. Without I/O, apart from the list for the status.
//!
//! One claim proves little, because an address may just be changing hands. So each claim is followed by a question, and
//! only a machine that answers it is a rival. It stays one until it leaves several questions without an answer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use component_base::lasting::ProblemKind;
use netlink::Mac;
use tokio::time::Instant;

/// Its cause begins with the address and a colon.
pub const ADDRESS_TAKEN: ProblemKind = ProblemKind::standing(
    "VirtualIPTaken",
    "Give the device with that hardware address another IP address, and keep the DHCP server from leasing this one.",
)
.of_cluster();

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE: Duration = Duration::from_secs(2);
const UNANSWERED_MAX: u8 = 3;

struct Suspect {
    mac: Mac,
    is_rival: bool,
    unanswered: u8,
    next_question: Instant,
}

#[derive(Default)]
pub struct Rivals(BTreeMap<IpAddr, Suspect>);

impl Rivals {
    /// A machine that is no server of a cluster has claimed the address.
    pub fn hear(&mut self, address: IpAddr, mac: Mac, now: Instant) {
        let new = Suspect { mac, is_rival: false, unanswered: 0, next_question: now + FIRST_PAUSE };
        let suspect = self.0.entry(address).or_insert(new);
        if suspect.mac == mac && std::mem::take(&mut suspect.unanswered) > 0 && !suspect.is_rival {
            suspect.is_rival = true;
            let cause = format_args!(
                "{address}: another device uses this virtual IP, so clients may reach it instead; its hardware address is {mac}"
            );
            ADDRESS_TAKEN.note(&address.to_string(), cause);
        }
    }

    pub fn forget(&mut self, address: IpAddr) {
        if self.0.remove(&address).is_some_and(|suspect| suspect.is_rival) {
            ADDRESS_TAKEN.end(&address.to_string());
        }
    }

    /// When [`due`](Self::due) has something to do.
    pub fn next(&self) -> Option<Instant> {
        self.0.values().map(|suspect| suspect.next_question).min()
    }

    /// The addresses to ask for now.
    pub fn due(&mut self, now: Instant) -> Vec<IpAddr> {
        let mut due = Vec::new();
        let mut silent = Vec::new();
        for (address, suspect) in self.0.iter_mut().filter(|(_, suspect)| suspect.next_question <= now) {
            (suspect.unanswered, suspect.next_question) = (suspect.unanswered + 1, now + PAUSE);
            if suspect.unanswered > UNANSWERED_MAX { &mut silent } else { &mut due }.push(*address);
        }

        for address in silent {
            self.forget(address);
        }
        due
    }
}

/// The next holder of the addresses looks for itself.
impl Drop for Rivals {
    fn drop(&mut self) {
        while let Some(address) = self.0.keys().next().copied() {
            self.forget(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = Mac([2, 0, 0, 0, 0, 7]);

    fn listed(address: IpAddr) -> Option<String> {
        let mut causes = component_base::lasting::current().into_iter().map(|problem| problem.cause);
        causes.find(|cause| cause.starts_with(&format!("{address}:")))
    }

    #[test]
    fn a_rival_is_listed_while_it_answers() {
        let address = IpAddr::from([192, 0, 2, 71]);
        let mut rivals = Rivals::default();
        rivals.hear(address, MAC, Instant::now());
        rivals.hear(address, MAC, Instant::now());
        assert_eq!(listed(address), None);

        for _ in 0..2 * UNANSWERED_MAX {
            let now = rivals.next().unwrap();
            assert_eq!(rivals.due(now), [address]);
            rivals.hear(address, MAC, now);
            assert!(listed(address).unwrap().ends_with("02:00:00:00:00:07"));
        }

        while let Some(now) = rivals.next() {
            rivals.due(now);
        }
        assert_eq!(listed(address), None);
    }

    #[test]
    fn a_machine_that_stops_announcing_lists_no_rival() {
        let address = IpAddr::from([192, 0, 2, 72]);
        let mut rivals = Rivals::default();
        rivals.hear(address, MAC, Instant::now());
        rivals.due(rivals.next().unwrap());
        rivals.hear(address, MAC, Instant::now());
        assert!(listed(address).is_some());

        drop(rivals);
        assert_eq!(listed(address), None);
    }
}
