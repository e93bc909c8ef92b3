//! nftables: the contents of a table as a value, scripts that change one value into another, and their execution.
//!
//! It must not know Services, policies or pods. Start reading at [`TableContents`].

mod apply;
pub mod conntrack;
mod contents;
mod family;
pub mod loopback;
mod marks;
mod message;
mod objects;
mod protocol;
mod timer;
mod watch;

pub use apply::{Error, apply, remove};
pub use contents::{TableContents, set_of};
pub use family::{address_type, prefix};
pub use marks::{
    ADMITTED_MARK, GATEWAY_MARK, MASQUERADE_MARK, POD_BRIDGE_TABLE, POD_GROUP_BYTE, REFUSED_MARK, is_pod_group,
    pod_group,
};
pub use objects::{TableObjects, counted_packets};
pub use protocol::Protocol;
pub use timer::KernelTimer;
pub use watch::{RulesetWatch, TABLE_PREFIX, has_rules};
