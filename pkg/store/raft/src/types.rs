//! The types that openraft is configured with.
#![allow(deprecated)] // The macro's default runtime goes by a name that openraft means to move.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::marks::Marks;

openraft::declare_raft_types!(
    /// The types of the one Raft group.
    pub(crate) TypeConfig:
        D = Command,
        R = ApplyResponse,
        NodeId = u64,
        Node = PeerNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
);

pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, PeerNode>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, MarkedState>;
pub(crate) type IoFlushed = openraft::storage::IOFlushed<TypeConfig>;

/// A state on its way to another member, with the marks of the log that has led to it.
#[derive(Clone)]
pub(crate) struct MarkedState {
    pub(crate) state: mvcc::Snapshot,
    pub(crate) marks: Marks,
}

/// A member as the group knows it.
///
/// Serialized as one string: the address, then a space and the name, then [`NON_VOTING`] if that applies. Members of single servers from before names were
/// introduced are read as just an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerNode {
    pub(crate) name: String,
    pub(crate) address: String,
    /// It follows the log for good, and is never promoted.
    pub(crate) non_voting: bool,
}

const NON_VOTING: &str = " non-voting";

impl Serialize for PeerNode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.name.as_str() {
            "" => serializer.serialize_str(&self.address),
            name if self.non_voting => serializer.collect_str(&format_args!("{} {name}{NON_VOTING}", self.address)),
            name => serializer.collect_str(&format_args!("{} {name}", self.address)),
        }
    }
}

impl<'de> Deserialize<'de> for PeerNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let (address, name) = text.split_once(' ').unwrap_or((&text, ""));
        let (name, non_voting) = name.strip_suffix(NON_VOTING).map_or((name, false), |name| (name, true));
        Ok(Self { name: name.to_owned(), address: address.to_owned(), non_voting })
    }
}

/// An encoded transaction.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<u8>::deserialize(deserializer).map(|bytes| Self(bytes.into()))
    }
}

/// The result of applying an entry, passed from the state machine to the proposer within this process.
#[derive(Debug)]
pub(crate) enum ApplyResponse {
    /// The entry was not a transaction.
    Nothing,
    /// The transaction's outcome.
    Outcome(mvcc::TransactionOutcome),
}

// openraft requires both traits so that applications can forward responses; ours never leave the process.
impl Serialize for ApplyResponse {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom("responses are never sent"))
    }
}

impl<'de> Deserialize<'de> for ApplyResponse {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom("responses are never sent"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_from_before_there_were_names_is_read() {
        let old = postcard::to_vec(&openraft::impls::BasicNode::new("10.0.0.1:6444")).unwrap();
        let read: PeerNode = postcard::from_bytes(&old).unwrap();
        assert_eq!(read, PeerNode { name: String::new(), address: "10.0.0.1:6444".to_owned(), non_voting: false });
        assert_eq!(postcard::to_vec(&read).unwrap(), old);
        for (name, address) in [("a", "b:1"), ("a", ""), ("", "")] {
            let node = PeerNode { name: name.to_owned(), address: address.to_owned(), non_voting: false };
            let bytes = postcard::to_vec(&node).unwrap();
            assert_eq!(postcard::from_bytes::<PeerNode>(&bytes).unwrap(), node);
        }
    }
}
