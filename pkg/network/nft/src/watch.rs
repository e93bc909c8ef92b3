//! Notices when another program removes our tables, as `nft flush ruleset` does with each reload of a firewall.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::apply::Error;

/// The kernel's numbers: the bit of `NFNLGRP_NFTABLES`, `NFT_MSG_GETTABLE` with its subsystem, and so on.
const EVENTS: u32 = 1 << 6;
const GET_TABLE: u16 = 10 << 8 | 1;
pub(crate) const NLM_F_REQUEST: u16 = 1;
pub(crate) const NLMSG_ERROR: u16 = 2;
const NFTA_TABLE_NAME: u16 = 1;
pub(crate) const NFPROTO_IPV4: u8 = 2;
pub(crate) const NFPROTO_IPV6: u8 = 10;

/// Watches tables in the network namespace of the thread that opened it.
pub struct Watch {
    events: AsyncFd<OwnedFd>,
    questions: OwnedFd,
    requests: Vec<Vec<u8>>,
}

impl Watch {
    /// Each table is `ip` or `ip6` and a name.
    #[allow(deprecated, reason = "the `unsafe` replacement asks for what an `OwnedFd` guarantees")]
    pub fn open(tables: impl IntoIterator<Item = String>) -> Result<Self, Error> {
        let events = socket(EVENTS).and_then(|socket| AsyncFd::with_interest(socket, Interest::READABLE));
        Ok(Self {
            events: events.map_err(Error::Watch)?,
            questions: socket(0).map_err(Error::Watch)?,
            requests: tables.into_iter().map(|table| request(&table)).collect(),
        })
    }

    /// Returns when a table is missing after a transaction. Safe to cancel.
    pub async fn removed(&self) {
        while let Ok(mut ready) = self.events.readable().await {
            // Large transactions overflow the socket, so events are only a reason to look.
            while let Ok(_) | Err(Errno::NOBUFS) = net::recv(&self.events, &mut [0; 1], RecvFlags::empty()) {}
            ready.clear_ready();
            if self.is_missing() {
                return;
            }
        }
        // The runtime is shutting down.
        std::future::pending().await
    }

    /// Whether the kernel lacks one of the tables.
    pub fn is_missing(&self) -> bool {
        self.requests.iter().any(|request| {
            let mut answer = [0; 20];
            // The kernel answers before `send` returns.
            net::send(&self.questions, request, SendFlags::empty()).is_ok()
                && net::recv(&self.questions, &mut answer, RecvFlags::empty()).is_ok()
                && answer[4..6] == NLMSG_ERROR.to_ne_bytes()
                && answer[16..] == (-Errno::NOENT.raw_os_error()).to_ne_bytes()
        })
    }
}

pub(crate) fn socket(groups: u32) -> std::io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER))?;
    net::bind(&socket, &SocketAddrNetlink::new(0, groups))?;
    Ok(socket)
}

/// The message that asks for a table: netlink's header, netfilter's header, and the name as an attribute.
fn request(table: &str) -> Vec<u8> {
    let (family, name) = table.split_once(' ').unwrap_or_default();
    let family = if family == "ip6" { NFPROTO_IPV6 } else { NFPROTO_IPV4 };
    let attribute = 4 + name.len() + 1;
    let length = 20 + attribute.next_multiple_of(4);
    let mut message = (length as u32).to_ne_bytes().to_vec();
    message.extend([GET_TABLE, NLM_F_REQUEST, 0, 0, 0, 0].map(u16::to_ne_bytes).concat());
    message.extend([family, 0, 0, 0]);
    message.extend([attribute as u16, NFTA_TABLE_NAME].map(u16::to_ne_bytes).concat());
    message.extend(name.bytes());
    message.resize(length, 0);
    message
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::apply::apply;

    #[test]
    fn only_a_missing_table_is_reported() {
        if !netns::privileged_with_nftables() {
            return;
        }
        netns::Space::new("watch").block_on(async || {
            let watch = Watch::open(["ip one", "ip6 other"].map(str::to_owned)).unwrap();
            for removal in ["flush ruleset", "delete table ip6 other"] {
                apply("add table ip one\ndelete table ip one\nadd table ip one\nadd table ip6 other").await.unwrap();
                assert!(tokio::time::timeout(Duration::ZERO, watch.removed()).await.is_err());
                apply(removal).await.unwrap();
                tokio::time::timeout(Duration::from_secs(30), watch.removed()).await.expect(removal);
            }
        });
    }
}
