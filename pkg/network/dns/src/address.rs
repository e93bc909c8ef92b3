//! Puts the server's address on the node.

use std::net::IpAddr;

use netlink::{Event, Netlink, Watch};

use crate::Error;

const LOOPBACK: &str = "lo";
/// Marks our addresses, so that `ip address flush label lo:coracle` removes them.
const LABEL: &str = "lo:coracle";

/// Adds `address` to the loopback interface unless it is there already.
pub async fn ensure(address: IpAddr) -> Result<(), Error> {
    if address.is_loopback() {
        return Ok(());
    }
    let outcome = async {
        let netlink = Netlink::open()?;
        let loopback = netlink.require(LOOPBACK).await?;
        netlink.add_labelled(loopback.index, address, LABEL).await
    };
    outcome.await.map_err(|source| Error::Address { address, source })
}

/// Reports changes of the loopback interface's addresses, which a restart of the machine's network may flush.
pub fn watch() -> Result<Watch, Error> {
    // The loopback interface is always the first.
    Watch::open(|event| *event == Event::Address { index: 1 }).map_err(Error::Watch)
}
