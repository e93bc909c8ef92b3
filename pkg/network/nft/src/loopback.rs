//! Lets connections to 127.0.0.1 reach pods, without the sysctl `route_localnet`.
//!
//! The kernel routes no packet with a loopback address through another interface. That sysctl lifts the ban, but also opens
//! the machine's 127.0.0.1 to its neighbours (CVE-2020-8558), and outlasts any rule that guards it. So these rules hide the
//! address from a translated connection's packets while the kernel routes them, and put it back afterwards.

use std::process::Stdio;
use std::sync::LazyLock;

/// The chain that an IPv4 table jumps to before it translates a connection from a loopback address. [`script`] fills it.
pub const CHAIN: &str = "from-loopback";

/// The script that adds the rules to `table`, with the caller's own `chains`. It is empty where the kernel refuses them, as newer ones do in an unprivileged
/// container. The first call blocks while it asks the kernel.
pub fn script(table: &str, chains: &str) -> String {
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(may_change_packets);
    if *IS_ALLOWED { rules(table, chains) } else { String::new() }
}

/// The kernel translates at the priority -100, and routes the packet again there.
fn rules(table: &str, chains: &str) -> String {
    format!(
        r"table {table} {{
    chain {CHAIN} {{
        ip saddr set 0.0.0.0
    }}
    chain hide-loopback-source {{
        type filter hook output priority -101; policy accept;
        ip saddr 127.0.0.0/8 ct direction original ct status dnat ip saddr set 0.0.0.0
    }}
    chain show-loopback-source {{
        type filter hook output priority -99; policy accept;
        ip saddr 0.0.0.0 ct original ip saddr 127.0.0.0/8 ip saddr set ct original ip saddr
    }}
    chain hide-loopback-destination {{
        type filter hook prerouting priority -99; policy accept;
        ip daddr 127.0.0.0/8 iif != lo ct direction reply ct status dnat ip daddr set ct reply ip daddr
    }}
    chain show-loopback-destination {{
        type filter hook input priority -300; policy accept;
        ct direction reply ct status dnat ct original ip saddr 127.0.0.0/8 iif != lo ip daddr set ct original ip saddr
    }}
{chains}}}
"
    )
}

/// Only the kernel's refusal counts. After any other failure, the real transaction reports its cause.
fn may_change_packets() -> bool {
    let mut command = component_base::programs::command("nft");
    command.args(["--check", "table ip coracle_trial { chain trial { ip saddr set 0.0.0.0; }; }"]);
    let output = command.env("LC_ALL", "C").stdin(Stdio::null()).output();
    let is_refused = output.is_ok_and(|output| String::from_utf8_lossy(&output.stderr).contains("not permitted"));
    if is_refused {
        tracing::warn!(
            "the kernel lets no rule change packets here, so ports of pods answer at the node's address, but not at 127.0.0.1"
        );
    }
    !is_refused
}
