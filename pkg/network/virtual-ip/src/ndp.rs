//! Neighbour discovery: who has an IPv6 address (RFC 4861). The kernel adds the IPv6 header and the checksum.
//! See <https://www.rfc-editor.org/rfc/rfc4861>.

use std::net::Ipv6Addr;

use netlink::Mac;

use crate::heard::NeighborMessage;

pub const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The message without its option, and the option with a hardware address.
const HEAD: usize = 24;
const LENGTH: usize = HEAD + 8;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Flags of an advertisement: it answers a question; it replaces what was known.
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
/// Options with the hardware address of the sender or of the address in question.
const SOURCE: u8 = 1;
const TARGET: u8 = 2;

pub type Message = [u8; LENGTH];

/// Tells everybody that `address` is at `own`.
pub fn announcement(own: Mac, address: Ipv6Addr) -> Message {
    message([ADVERTISEMENT, 0, 0, 0, OVERRIDE], address, TARGET, own)
}

/// Answers a question about `address`.
pub fn answer(own: Mac, address: Ipv6Addr) -> Message {
    message([ADVERTISEMENT, 0, 0, 0, SOLICITED | OVERRIDE], address, TARGET, own)
}

/// Asks who has `address`.
pub fn question(own: Mac, address: Ipv6Addr) -> Message {
    message([SOLICITATION, 0, 0, 0, 0], address, SOURCE, own)
}

/// The group that hears the questions about an address.
pub fn group(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c])
}

fn message(start: [u8; 5], address: Ipv6Addr, option: u8, own: Mac) -> Message {
    let mut message = [0; LENGTH];
    message[..5].copy_from_slice(&start);
    message[8..HEAD].copy_from_slice(&address.octets());
    message[HEAD] = option;
    // The option's length in units of eight bytes.
    message[HEAD + 1] = 1;
    message[HEAD + 2..].copy_from_slice(&own.0);
    message
}

/// Reads a message that came from this address. Without a hardware address it says too little.
pub fn read(message: &[u8], from: Ipv6Addr) -> Option<NeighborMessage> {
    let (head, options) = message.split_at_checked(HEAD)?;
    let address = Ipv6Addr::from(<[u8; 16]>::try_from(&head[8..]).ok()?);
    let (sender, question) = match head[0] {
        SOLICITATION => ((!from.is_unspecified()).then_some(from), Some(address)),
        ADVERTISEMENT => (Some(address), None),
        _ => return None,
    };
    // A machine that wants the address itself asks without a sender and without the option.
    let by = hardware_address(options).or_else(|| sender.is_none().then_some(Mac([0; 6])))?;
    Some(NeighborMessage { by, sender: sender.map(Into::into), question: question.map(Into::into) })
}

fn hardware_address(mut options: &[u8]) -> Option<Mac> {
    while let [kind, units, rest @ ..] = options {
        let length = usize::from(*units) * 8;
        if [SOURCE, TARGET].contains(kind) && length == 8 {
            return Mac::from_bytes(rest.get(..6)?);
        }
        // A length of zero is invalid.
        options = options.get(length..).filter(|_| length > 0)?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const VIRTUAL: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0x12, 0x3456);
    const ASKER: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2);

    #[test]
    fn messages_are_as_in_the_standard() {
        let address = "20010db8000000000000000000123456";
        for (message, expected) in [
            (announcement(OWN, VIRTUAL), format!("8800000020000000{address}0201020000000001")),
            (answer(OWN, VIRTUAL), format!("8800000060000000{address}0201020000000001")),
            (question(OWN, VIRTUAL), format!("8700000000000000{address}0101020000000001")),
        ] {
            assert_eq!(message.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), expected);
        }
        assert_eq!(group(VIRTUAL).to_string(), "ff02::1:ff12:3456");
    }

    #[test]
    fn senders_and_questions_are_read() {
        let heard = |by: Mac, sender: Option<Ipv6Addr>, question: Option<Ipv6Addr>| {
            Some(NeighborMessage { by, sender: sender.map(Into::into), question: question.map(Into::into) })
        };
        let question = question(OWN, VIRTUAL);
        // With a nonce before the address, as some systems send it.
        let with_nonce = [&question[..HEAD], &[14, 1, 1, 2, 3, 4, 5, 6], &question[HEAD..]].concat();
        let endless = [&question[..HEAD], &[14, 0, 1, 2, 3, 4, 5, 6]].concat();
        for (message, from, expected) in [
            (&question[..], ASKER, heard(OWN, Some(ASKER), Some(VIRTUAL))),
            (&with_nonce, ASKER, heard(OWN, Some(ASKER), Some(VIRTUAL))),
            (&announcement(OWN, VIRTUAL), ASKER, heard(OWN, Some(VIRTUAL), None)),
            (&question[..HEAD], Ipv6Addr::UNSPECIFIED, heard(Mac([0; 6]), None, Some(VIRTUAL))),
            (&question[..HEAD], ASKER, None),
            (&endless, ASKER, None),
            (&question[..HEAD - 1], ASKER, None),
            (&[128; LENGTH], ASKER, None),
        ] {
            assert_eq!(read(message, from), expected, "{message:02x?}");
        }
    }
}
