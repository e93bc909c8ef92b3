//! Notices when another program removes our rules, as `nft flush ruleset` does with each reload of a firewall, or changes its own.

use std::os::fd::OwnedFd;

use futures::future::BoxFuture;
use rustix::io::Errno;
use rustix::net::{self, RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::apply::Error;
use crate::message::{self, DATAGRAM_MAX, NFTABLES, NLMSG_DONE, socket};

/// The names of all our tables start like this.
pub const TABLE_PREFIX: &str = "coracle_";

/// The kernel's numbers: the bit of `NFNLGRP_NFTABLES`, and `NFT_MSG_…` with their subsystem.
const EVENTS: u32 = 1 << 6;
const NEW_TABLE: u16 = NFTABLES << 8;
const NEW_RULE: u16 = NFTABLES << 8 | 6;
const GET_RULE: u16 = NFTABLES << 8 | 7;
const DELETE_ELEMENT: u16 = NFTABLES << 8 | 14;
/// The attribute with the table's name, in messages about tables, chains, rules and sets; and that with a rule's chain.
const TABLE: u16 = 1;
const CHAIN: u16 = 2;

/// Watches the rules of the calling thread's network namespace.
pub struct RulesetWatch {
    events: AsyncFd<OwnedFd>,
    places: Vec<String>,
}

impl RulesetWatch {
    /// Each place is a table or a chain, as for [`has_rules`].
    #[allow(deprecated, reason = "the `unsafe` replacement asks for what an `OwnedFd` guarantees")]
    pub fn open(places: impl IntoIterator<Item = String>) -> Result<Self, Error> {
        let events = socket(EVENTS).and_then(|socket| AsyncFd::with_interest(socket, Interest::READABLE));
        Ok(Self { events: events.map_err(Error::Watch)?, places: places.into_iter().collect() })
    }

    pub fn set_places(&mut self, places: Vec<String>) {
        self.places = places;
    }

    /// Returns when one of the places is missing or empty after a transaction. Safe to cancel.
    pub fn removed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.until(|| {
                // Large transactions overflow the socket, so events are only a reason to look.
                while let Ok(_) | Err(Errno::NOBUFS) = net::recv(&self.events, &mut [0; 1], RecvFlags::empty()) {}
                self.is_missing()
            })
            .await;
        })
    }

    /// Returns when the chains, rules or sets in a table of another program may have changed. Safe to cancel.
    pub async fn foreign_change(&self) {
        let is_foreign = |event: message::ReceivedMessage<'_>| {
            (NEW_TABLE..=DELETE_ELEMENT).contains(&event.kind)
                && message::find(event.attributes, TABLE).is_some_and(|name| !name.starts_with(TABLE_PREFIX.as_bytes()))
        };
        self.until(|| {
            let mut datagram = [0; DATAGRAM_MAX];
            let mut has_changed = false;
            loop {
                match net::recv(&self.events, &mut datagram, RecvFlags::empty()) {
                    Ok((size, _)) => has_changed |= message::received(&datagram[..size]).any(is_foreign),
                    Err(Errno::NOBUFS) => has_changed = true,
                    Err(_) => return has_changed,
                }
            }
        })
        .await;
    }

    /// `read` takes all events from the socket, and returns whether the wait is over.
    async fn until(&self, read: impl Fn() -> bool) {
        while let Ok(mut ready) = self.events.readable().await {
            ready.clear_ready();
            if read() {
                return;
            }
        }
        // The runtime is shutting down.
        std::future::pending().await
    }

    /// Whether one of the places is missing or empty.
    pub fn is_missing(&self) -> bool {
        self.places.iter().any(|place| has_rules(place) == Some(false))
    }
}

/// Whether a table (`ip NAME`, `ip6 NAME`, `bridge NAME`) or a chain (`ip NAME CHAIN`) has a rule; `None` if the kernel does not say.
pub fn has_rules(place: &str) -> Option<bool> {
    let mut words = place.split(' ');
    let family = message::family_number(words.next()?);
    let names: Vec<u8> =
        words.zip([TABLE, CHAIN]).flat_map(|(name, number)| message::text_attribute(number, name)).collect();
    // A new socket, because the rest of the list stays unread.
    let socket = socket(0).ok()?;
    net::send(&socket, &message::list_request(GET_RULE, family, &names), SendFlags::empty()).ok()?;
    let mut head = [0; 6];
    net::recv(&socket, &mut head, RecvFlags::empty()).ok()?;
    match u16::from_ne_bytes([head[4], head[5]]) {
        NEW_RULE => Some(true),
        NLMSG_DONE => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;
    use crate::apply::apply;

    const RULES: &str = "flush ruleset
        table ip coracle_one { chain a { accept; }; chain b { accept; }; }
        table ip6 coracle_two { chain a { accept; }; }";
    const PATIENCE: Duration = Duration::from_secs(30);

    #[test]
    fn only_missing_rules_are_reported() {
        if !netns::privileged_with_nftables() {
            return;
        }
        netns::Space::new("watch").block_on(async || {
            let watch = RulesetWatch::open(["ip coracle_one b", "ip6 coracle_two"].map(str::to_owned)).unwrap();
            for removal in [
                "flush ruleset",
                "delete table ip6 coracle_two",
                "flush table ip6 coracle_two",
                "flush chain ip coracle_one b",
            ] {
                apply(RULES).await.unwrap();
                assert!(timeout(Duration::ZERO, watch.removed()).await.is_err());
                apply(removal).await.unwrap();
                timeout(PATIENCE, watch.removed()).await.expect(removal);
            }
        });
    }

    #[test]
    fn changes_of_our_tables_are_not_foreign() {
        if !netns::privileged_with_nftables() {
            return;
        }
        netns::Space::new("foreign").block_on(async || {
            let watch = RulesetWatch::open([]).unwrap();
            apply(RULES).await.unwrap();
            assert!(timeout(Duration::ZERO, watch.foreign_change()).await.is_err());
            apply("add table inet filter").await.unwrap();
            timeout(PATIENCE, watch.foreign_change()).await.unwrap();
        });
    }
}
