//! Divides the hosts into two sides. Both still reach the gateway, as they would reach shared storage.

use super::Host;
use crate::host::shell;

/// Lets these hosts reach each other, and no other host. An empty list ends the partition.
pub fn set_apart(apart: &[&Host]) -> anyhow::Result<()> {
    let mut script = "add table bridge partition; flush table bridge partition; \
                      add chain bridge partition between { type filter hook forward priority 0; }"
        .to_owned();
    if !apart.is_empty() {
        let plugs = apart.iter().map(|host| host.plug.as_str()).collect::<Vec<_>>().join(",");
        for (from, to) in [("==", "!="), ("!=", "==")] {
            script += &format!(
                "; add rule bridge partition between iifname {from} {{{plugs}}} oifname {to} {{{plugs}}} drop"
            );
        }
    }
    shell(&format!("nft {script}")).map(drop)
}
