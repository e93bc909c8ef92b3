//! The sockets of both families in the network namespace of the calling thread.

use procfs::net::{TcpNetEntries, TcpNetEntry, UdpNetEntries, UdpNetEntry};
use procfs::{FromReadSI, ProcError, ProcResult};

pub fn tcp() -> ProcResult<Vec<TcpNetEntry>> {
    read(["tcp", "tcp6"], |TcpNetEntries(entries)| entries)
}

pub fn udp() -> ProcResult<Vec<UdpNetEntry>> {
    read(["udp", "udp6"], |UdpNetEntries(entries)| entries)
}

fn read<Table: FromReadSI, Entry>(files: [&str; 2], entries: fn(Table) -> Vec<Entry>) -> ProcResult<Vec<Entry>> {
    let mut all = Vec::new();
    for file in files {
        match Table::from_file(format!("/proc/thread-self/net/{file}"), procfs::current_system_info()) {
            // A kernel without IPv6 lacks the second file.
            Err(ProcError::NotFound(_)) => {}
            table => all.extend(entries(table?)),
        }
    }
    Ok(all)
}
