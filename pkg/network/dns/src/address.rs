//! Puts the server's address on the node.

use std::net::IpAddr;

use netlink::Netlink;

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
