//! Finds the program that listens on a port. It binds nothing, so a server that is starting meanwhile gets its port.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// The state of a listening socket in the kernel's tables.
const LISTENING: &str = "0A";

/// Describes the process that keeps a server from listening on `address`. Coracle's own does not count, because a restart
/// frees its ports. Only root sees the processes of other users.
pub fn other_listener(address: SocketAddr) -> Option<String> {
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default());
    let sockets = Vec::from_iter(tables.iter().flat_map(|table| colliding_sockets(table, address)));
    if sockets.is_empty() {
        return None;
    }

    let is_process = |entry: &fs::DirEntry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit);
    let mut processes = fs::read_dir("/proc").ok()?.flatten().filter(is_process).map(|entry| entry.path());
    let process = processes.find(|process| has_any(process, &sockets))?;
    let name = fs::read_to_string(process.join("comm")).ok()?;
    let description = format!("{}, process {}", name.trim(), process.file_name()?.display());
    (!name.starts_with("coracle")).then_some(description)
}

/// The sockets, as the links in a process's directory `fd` name them.
fn colliding_sockets(table: &str, wanted: SocketAddr) -> impl Iterator<Item = String> {
    table.lines().filter_map(move |line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let [_, local, _, LISTENING, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        let (address, port) = local.split_once(':')?;
        let address = parse_address(address)?;
        let overlaps = address.is_unspecified() || wanted.ip().is_unspecified() || address == wanted.ip();
        (overlaps && u16::from_str_radix(port, 16) == Ok(wanted.port())).then(|| format!("socket:[{inode}]"))
    })
}

/// The kernel prints words of 32 bits in the processor's byte order.
fn parse_address(digits: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let short = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    short.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok().map(|address| address.to_canonical())
}

fn has_any(process: &Path, sockets: &[String]) -> bool {
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.any(|target| sockets.iter().any(|socket| target == Path::new(socket)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_found_only_for_addresses_that_collide() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = |address: [u8; 4]| other_listener((address, listener.local_addr().unwrap().port()).into());

        assert!(at([0, 0, 0, 0]).unwrap().ends_with(&format!(", process {}", std::process::id())));
        assert!(at([127, 0, 0, 1]).is_some());
        assert_eq!(at([192, 0, 2, 1]), None);
    }
}
