//! ARP frames: who has an IPv4 address (RFC 826, RFC 5227).
//! See <https://www.rfc-editor.org/rfc/rfc826>.

use std::net::Ipv4Addr;

use netlink::Mac;

use crate::heard::NeighborMessage;

pub const LENGTH: usize = 42;
const BROADCAST: Mac = Mac([0xff; 6]);
const UNKNOWN: Mac = Mac([0; 6]);
/// ARP in Ethernet; then Ethernet addresses of 6 bytes for IPv4 addresses of 4.
const ETHERTYPE: [u8; 2] = [0x08, 0x06];
const HEADER: [u8; 6] = [0, 1, 0x08, 0, 6, 4];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;

pub type Frame = [u8; LENGTH];

/// Tells everybody that `address` is at `own`. Some devices heed only requests, others only replies.
pub fn announcements(own: Mac, address: Ipv4Addr) -> [Frame; 2] {
    [
        frame(BROADCAST, REQUEST, (own, address), (UNKNOWN, address)),
        frame(BROADCAST, REPLY, (own, address), (own, address)),
    ]
}

/// Asks who has `address`, without a sender, so that nobody remembers the question.
pub fn probe(own: Mac, address: Ipv4Addr) -> Frame {
    frame(BROADCAST, REQUEST, (own, Ipv4Addr::UNSPECIFIED), (UNKNOWN, address))
}

/// Answers a question about `address`.
pub fn answer(own: Mac, address: Ipv4Addr, to: (Mac, Ipv4Addr)) -> Frame {
    frame(to.0, REPLY, (own, address), to)
}

fn frame(to: Mac, operation: u8, sender: (Mac, Ipv4Addr), target: (Mac, Ipv4Addr)) -> Frame {
    let mut frame = [0; LENGTH];
    let operation = [0, operation];
    let sender_address = sender.1.octets();
    let target_address = target.1.octets();
    let parts: [&[u8]; 9] = [
        &to.0,
        &sender.0.0,
        &ETHERTYPE,
        &HEADER,
        &operation,
        &sender.0.0,
        &sender_address,
        &target.0.0,
        &target_address,
    ];
    let mut rest = &mut frame[..];
    for part in parts {
        let (head, tail) = rest.split_at_mut(part.len());
        head.copy_from_slice(part);
        rest = tail;
    }
    frame
}

/// Reads a frame.
pub fn read(frame: &[u8]) -> Option<NeighborMessage> {
    let frame: &Frame = frame.get(..LENGTH)?.try_into().ok()?;
    if frame[12..14] != ETHERTYPE || frame[14..20] != HEADER {
        return None;
    }
    let address = |at: usize| Ipv4Addr::from([frame[at], frame[at + 1], frame[at + 2], frame[at + 3]]);
    let sender = address(28);
    let target = address(38);
    Some(NeighborMessage {
        by: Mac::from_bytes(&frame[22..28])?,
        sender: (!sender.is_unspecified()).then_some(sender.into()),
        question: (frame[21] == REQUEST && sender != target).then_some(target.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const OTHER: Mac = Mac([2, 0, 0, 0, 0, 2]);
    const VIRTUAL: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 10);
    const ASKER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

    #[test]
    fn frames_are_as_in_the_standard() {
        let hex = |frame: &Frame| frame.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let [request, reply] = announcements(OWN, VIRTUAL);
        let own = "020000000001";
        let other = "020000000002";
        let broadcast = "ffffffffffff";
        let none = "000000000000";
        let head = "08060001080006040001";
        let reply_head = "08060001080006040002";
        for (frame, expected) in [
            (request, format!("{broadcast}{own}{head}{own}c000020a{none}c000020a")),
            (reply, format!("{broadcast}{own}{reply_head}{own}c000020a{own}c000020a")),
            (probe(OWN, VIRTUAL), format!("{broadcast}{own}{head}{own}00000000{none}c000020a")),
            (answer(OWN, VIRTUAL, (OTHER, ASKER)), format!("{other}{own}{reply_head}{own}c000020a{other}c0000202")),
        ] {
            assert_eq!(hex(&frame), expected);
        }
    }

    #[test]
    fn senders_and_questions_are_read() {
        let [request, reply] = announcements(OTHER, VIRTUAL);
        for (frame, sender, question) in [
            (request, Some(VIRTUAL), None),
            (reply, Some(VIRTUAL), None),
            (answer(OTHER, VIRTUAL, (OWN, ASKER)), Some(VIRTUAL), None),
            (probe(OTHER, VIRTUAL), None, Some(VIRTUAL)),
            (frame(BROADCAST, REQUEST, (OTHER, ASKER), (UNKNOWN, VIRTUAL)), Some(ASKER), Some(VIRTUAL)),
        ] {
            let heard =
                NeighborMessage { by: OTHER, sender: sender.map(Into::into), question: question.map(Into::into) };
            assert_eq!(read(&frame), Some(heard));
        }
        let mut other = request;
        other[12] = 0x86;
        assert_eq!(read(&other), None);
        assert_eq!(read(&request[..LENGTH - 1]), None);
    }
}
