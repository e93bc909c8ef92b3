//! nftables: the contents of a table as a value, scripts that change one value into another, and their execution.
//!
//! It must not know Services, policies or pods. Start reading at [`Contents`].

mod apply;
mod contents;
mod family;
mod timer;
mod watch;

pub use apply::{Error, apply, remove};
pub use contents::Contents;
pub use family::{address_type, prefix};
pub use timer::Timer;
pub use watch::Watch;

/// The bit in the mark of packets that the gateway sends to pods. Network policies judge them, unlike others of the node.
pub const GATEWAY_MARK: u32 = 0x1000;
