//! A timer in the kernel: packets leave a network namespace only while somebody renews it.
//!
//! Renewals come every second and must work when memory is short, so they use netlink and start no program.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{self, RecvFlags, SendFlags};

use crate::message::{
    NESTED, NFPROTO_IPV4, NFPROTO_IPV6, NFTABLES, NLMSG_ERROR, attribute, message, socket, text_attribute,
};

const SET: &str = "open";
/// The element that shows that the timer runs. No packet has this family.
const RUNNING: u8 = 0;

/// The kernel's numbers.
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const ADD_ELEMENTS: u16 = NFTABLES << 8 | 12;
const DELETE_ELEMENTS: u16 = NFTABLES << 8 | 14;
const NFPROTO_INET: u8 = 1;

/// The timer in a table of the family `inet`, in the network namespace of the thread that opened it.
pub struct KernelTimer {
    socket: OwnedFd,
    table: &'static str,
}

impl KernelTimer {
    /// The script that creates the table. A new timer has run out.
    pub fn script(table: &str, length: Duration) -> String {
        let seconds = length.as_secs();
        format!(
            "add table inet {table}\n\
             add set inet {table} {SET} {{ type nf_proto; flags timeout; timeout {seconds}s; }}\n\
             add chain inet {table} out {{ type filter hook postrouting priority 0; policy drop; }}\n\
             flush chain inet {table} out\n\
             add rule inet {table} out oifname \"lo\" accept\n\
             add rule inet {table} out meta nfproto @{SET} accept\n"
        )
    }

    pub fn open(table: &'static str) -> io::Result<Self> {
        Ok(Self { socket: socket(0)?, table })
    }

    /// Starts a timer that has run out, but lets no packet pass yet. Returns false if the table is missing.
    pub fn prime(&self) -> io::Result<bool> {
        self.commit(&[(ADD_ELEMENTS, &[RUNNING])])
    }

    /// Lets packets pass for the timer's length. Returns false, and does nothing, if the timer has run out. So a caller
    /// that froze before this call cannot open the way long afterwards.
    pub fn renew(&self) -> io::Result<bool> {
        let all = [RUNNING, NFPROTO_IPV4, NFPROTO_IPV6];
        self.commit(&[(DELETE_ELEMENTS, &[RUNNING]), (DELETE_ELEMENTS, &[]), (ADD_ELEMENTS, &all)])
    }

    /// Lets the timer run out now.
    pub fn end(&self) -> io::Result<()> {
        self.commit(&[(DELETE_ELEMENTS, &[])]).map(drop)
    }

    /// Runs one transaction. A deletion without elements empties the set. Returns false if something is missing.
    fn commit(&self, changes: &[(u16, &[u8])]) -> io::Result<bool> {
        let mut batch = message(BATCH_BEGIN, 0, &[]);
        for (kind, keys) in changes {
            batch.extend(message(*kind, NFPROTO_INET, &self.elements(keys)));
        }
        batch.extend(message(BATCH_END, 0, &[]));
        net::send(&self.socket, &batch, SendFlags::empty())?;
        // The kernel answers before `send` returns, and only with errors.
        let mut outcome = Ok(true);
        loop {
            let mut answer = [0; 20];
            match net::recv(&self.socket, &mut answer, RecvFlags::empty()) {
                Err(Errno::AGAIN) => return outcome,
                received => received?,
            };
            let [.., a, b, c, d] = answer;
            let code = i32::from_ne_bytes([a, b, c, d]).saturating_neg();
            if answer[4..6] == NLMSG_ERROR.to_ne_bytes() && code != 0 {
                let is_missing = code == Errno::NOENT.raw_os_error();
                outcome = outcome.and(if is_missing { Ok(false) } else { Err(io::Error::from_raw_os_error(code)) });
            }
        }
    }

    /// The attributes with the table, the set and a list of elements, each of which has a key with a value.
    fn elements(&self, keys: &[u8]) -> Vec<u8> {
        let element = |key: &u8| attribute(NESTED | 1, &attribute(NESTED | 1, &attribute(1, &[*key])));
        let list: Vec<u8> = keys.iter().flat_map(element).collect();
        let list = if list.is_empty() { list } else { attribute(NESTED | 3, &list) };
        [text_attribute(1, self.table), text_attribute(2, SET), list].concat()
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::apply::apply;

    #[test]
    fn packets_leave_only_while_the_timer_runs() {
        if !netns::privileged_with_nftables() {
            return;
        }
        let space = netns::Space::new("timer");
        space.ip_lines("link set lo up\nlink add out type veth peer name in\naddr add 192.0.2.1/24 dev out");
        space.ip_lines("link set out up\nlink set in up");
        space.block_on(async || {
            let sends = |to: &str| UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"x", (to, 9)).is_ok();
            let timer = KernelTimer::open("test").unwrap();
            assert!(!timer.prime().unwrap(), "there is no table");
            apply(&KernelTimer::script("test", Duration::from_secs(60))).await.unwrap();
            assert!(!timer.renew().unwrap() && !sends("192.0.2.2") && sends("127.0.0.1"));
            assert!(timer.prime().unwrap() && !sends("192.0.2.2"));
            assert!(timer.renew().unwrap() && timer.renew().unwrap() && sends("192.0.2.2"));
            timer.end().unwrap();
            assert!(!timer.renew().unwrap() && !sends("192.0.2.2"));

            apply("add element inet test open { 0 timeout 10ms, ipv4 timeout 10ms }").await.unwrap();
            // The kernel has no event for the end of a timeout.
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert!(!sends("192.0.2.2") && !timer.renew().unwrap() && !sends("192.0.2.2"));
            assert!(timer.prime().unwrap() && timer.renew().unwrap() && sends("192.0.2.2"));
        });
    }
}
