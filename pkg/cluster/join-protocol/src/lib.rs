//! What machines tell each other when one joins a cluster: the messages, and the rules for settings, versions and
//! clocks.
//!
//! An agent reads [`ClusterInfo`]. A server sends a [`KeysRequest`], gets the [`SharedKeys`], opens an empty store with
//! them and sends a [`MemberRequest`]. Both sides may be of different releases, so fields are only ever added.
//!
//! It does no I/O and must not know how messages are sent. Start reading at [`messages`].

pub mod messages;
pub mod settings;
pub mod version_skew;

pub use messages::{ClusterInfo, ClusterInfoResponse, ClusterRanges, KeysRequest, Lineage, MemberRequest, SharedKeys};
pub use settings::SharedSettings;

/// How far the clocks of two machines may differ, in seconds. Certificates start this long in the past.
pub const CLOCK_SKEW_MAX: u64 = 300;
