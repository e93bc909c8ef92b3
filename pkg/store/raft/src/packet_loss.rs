//! What a member is told about lost packets, which TCP hides from it.
//!
//! Followers that shun their leader ask for an election, and give their votes although they hear it. So a quorum with
//! good links replaces a leader with a bad one, without a message over that link. A minority changes nothing, because
//! it fails at the pre-votes. Only progress depends on all this.

use std::collections::BTreeSet;

/// The members whose links to this one lose packets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PacketLoss {
    /// They should not lead: this member has good links to a quorum without them.
    pub shunned: BTreeSet<u64>,
    /// Their machines run, and this member has no better links. As leaders they may be silent for longer.
    pub excused: BTreeSet<u64>,
}
