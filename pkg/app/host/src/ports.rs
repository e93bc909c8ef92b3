//! Finds the program that listens on a port. It binds nothing, so a server that is starting meanwhile gets its port.

use std::net::SocketAddr;

use procfs::net::{TcpNetEntry, TcpState};
use procfs::process::{FDTarget, Process};

/// Describes the process that keeps a server from listening on `address`. Coracle's own does not count, because a restart
/// frees its ports. Only root sees the processes of other users.
pub fn other_listener(address: SocketAddr) -> Option<String> {
    let mut sockets = component_base::sockets::tcp().ok()?;
    sockets.retain(|socket| collides(socket, address));
    if sockets.is_empty() {
        return None;
    }

    let process = procfs::process::all_processes().ok()?.flatten().find(|process| has_any(process, &sockets))?;
    let name = process.stat().ok()?.comm;
    (!name.starts_with("coracle")).then(|| format!("{name}, process {}", process.pid))
}

fn collides(socket: &TcpNetEntry, wanted: SocketAddr) -> bool {
    let address = socket.local_address.ip().to_canonical();
    let overlaps = address.is_unspecified() || wanted.ip().is_unspecified() || address == wanted.ip();
    socket.state == TcpState::Listen && overlaps && socket.local_address.port() == wanted.port()
}

fn has_any(process: &Process, sockets: &[TcpNetEntry]) -> bool {
    let mut files = process.fd().into_iter().flatten().flatten();
    files.any(|file| matches!(file.target, FDTarget::Socket(inode) if sockets.iter().any(|one| one.inode == inode)))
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
