//! Lets connections finish on the server that had the addresses before.
//!
//! After the announcement, clients send all their packets here. The kernel would reset the connections that it does not
//! know; a rule passes their packets on unchanged instead, and the predecessor answers the clients directly.

use std::net::IpAddr;

use families::HasFamily as _;

use crate::heartbeat::Heartbeat;

/// How long the rule applies. Connections to a predecessor that was switched off meanwhile hang until then.
const SECONDS: u32 = 60;

pub async fn pass_connections_to(predecessor: &Heartbeat, addresses: &[IpAddr], link: u32) {
    let script: String = predecessor.addresses.iter().flatten().filter_map(|to| script(*to, addresses, link)).collect();
    if let Err(error) = nft::apply(&script).await {
        tracing::warn!(%error, "open connections to the virtual IPs break, as they cannot be passed on");
    }
}

fn script(to: IpAddr, addresses: &[IpAddr], link: u32) -> Option<String> {
    let ip = nft::prefix(to.family());
    let kind = nft::address_type(to.family());
    let moved = addresses.iter().filter(|address| address.family() == to.family());
    let moved = moved.map(ToString::to_string).reduce(|all, next| all + ", " + &next)?;
    Some(format!(
        "add table {ip} coracle_handover
delete table {ip} coracle_handover
table {ip} coracle_handover {{
    set moved {{ type {kind}; timeout {SECONDS}s; elements = {{ {moved} }}; }}
    chain pass-on {{
        type filter hook prerouting priority mangle; policy accept;
        iif {link} {ip} daddr @moved tcp flags & syn == 0 ct state new,invalid dup to {to} device {link} drop
    }}
}}
"
    ))
}
