//! nftables: the contents of a table as a value, scripts that change one value into another, and their execution.
//!
//! It must not know Services, policies or pods. Start reading at [`TableContents`].

mod apply;
pub mod conntrack;
mod contents;
mod family;
mod message;
mod objects;
mod protocol;
mod timer;
mod watch;

pub use apply::{Error, apply, remove};
pub use contents::TableContents;
pub use family::{address_type, prefix};
pub use objects::{TableObjects, counted_packets};
pub use protocol::Protocol;
pub use timer::KernelTimer;
pub use watch::{RulesetWatch, TABLE_PREFIX, has_rules};

/// The bit in the mark of packets that the gateway sends to pods. Network policies judge them, unlike others of the node.
pub const GATEWAY_MARK: u32 = 0x1000;

/// The chain that must be in force while `route_localnet` is on. With that setting, the kernel accepts loopback addresses
/// in the packets of pods and other machines (CVE-2020-8558).
pub const LOOPBACK_GUARD: &str = r#"    chain guard-loopback {
        type filter hook prerouting priority raw; policy accept;
        iifname != "lo" ip daddr 127.0.0.0/8 drop
        iifname != "lo" ip saddr 127.0.0.0/8 drop
    }
"#;
