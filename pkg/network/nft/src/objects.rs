//! The chains, sets, maps and counters that a table has in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use rustix::net::{self, RecvFlags, SendFlags};

use crate::message::{self, DATAGRAM_MAX, NFTABLES, NLMSG_DONE, NLMSG_ERROR, find};

/// The kernel's numbers, from `nf_tables.h`.
const GET_CHAIN: u16 = NFTABLES << 8 | 4;
const GET_SET: u16 = NFTABLES << 8 | 10;
const GET_OBJECT: u16 = NFTABLES << 8 | 19;
const OBJECT_NAME: u16 = 2;
const OBJECT_DATA: u16 = 4;
const COUNTER_PACKETS: u16 = 2;
const TABLE: u16 = 1;
const CHAIN_NAME: u16 = 3;
const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const ANONYMOUS: u32 = 1;
const MAP: u32 = 8;
/// A transaction in any table spoils a list that is under way.
const ATTEMPTS: usize = 10;

/// Without the sets that are a part of a rule.
#[derive(Clone, Debug, Default)]
pub struct TableObjects {
    pub chains: BTreeSet<String>,
    pub sets: BTreeSet<String>,
    pub maps: BTreeSet<String>,
}

impl TableObjects {
    /// Reads a table (family and name) of the calling thread's network namespace. A missing one has no objects. Blocks.
    pub fn read(table: &str) -> io::Result<Self> {
        let mut objects = Self::default();
        for chain in list(GET_CHAIN, table)? {
            objects.chains.extend(text(&chain, CHAIN_NAME));
        }

        for set in list(GET_SET, table)? {
            let flags = find(&set, SET_FLAGS).and_then(|bytes| bytes.first_chunk()).copied().unwrap_or_default();
            let flags = u32::from_be_bytes(flags);
            if flags & ANONYMOUS == 0 {
                let names = if flags & MAP == 0 { &mut objects.sets } else { &mut objects.maps };
                names.extend(text(&set, SET_NAME));
            }
        }
        Ok(objects)
    }
}

/// The packets of each named counter, in a table that has no other named objects.
pub fn counted_packets(table: &str) -> io::Result<BTreeMap<String, u64>> {
    let read = |counter: &Vec<u8>| {
        let packets = find(find(counter, OBJECT_DATA)?, COUNTER_PACKETS)?.first_chunk()?;
        Some((text(counter, OBJECT_NAME)?, u64::from_be_bytes(*packets)))
    };
    Ok(list(GET_OBJECT, table)?.iter().filter_map(read).collect())
}

fn text(attributes: &[u8], number: u16) -> Option<String> {
    Some(String::from_utf8_lossy(find(attributes, number)?.strip_suffix(&[0])?).into_owned())
}

/// The attributes of each object of one kind.
fn list(kind: u16, table: &str) -> io::Result<Vec<Vec<u8>>> {
    let (family, name) = table.split_once(' ').ok_or(io::ErrorKind::InvalidInput)?;
    for _ in 0..ATTEMPTS {
        if let Some(mut all) = list_family(kind, message::family_number(family))? {
            all.retain(|attributes| text(attributes, TABLE).is_some_and(|owner| owner == name));
            return Ok(all);
        }
    }
    Err(io::ErrorKind::Interrupted.into())
}

/// Returns `None` if the list may have gaps.
fn list_family(kind: u16, family: u8) -> io::Result<Option<Vec<Vec<u8>>>> {
    let socket = message::socket(0)?;
    net::send(&socket, &message::list_request(kind, family, &[]), SendFlags::empty())?;

    let mut all = Vec::new();
    let mut datagram = [0; DATAGRAM_MAX];
    loop {
        let (size, _) = net::recv(&socket, &mut datagram, RecvFlags::empty())?;
        for entry in message::received(&datagram[..size]) {
            match entry.kind {
                _ if entry.is_interrupted => return Ok(None),
                NLMSG_DONE => return Ok(Some(all)),
                NLMSG_ERROR => return Err(io::Error::from_raw_os_error(entry.error)),
                _ => all.push(entry.attributes.to_vec()),
            }
        }
    }
}
