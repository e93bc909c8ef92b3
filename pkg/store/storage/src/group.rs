//! Operations of a store that several servers share.

use std::time::Duration;

use raft::{Member, ProposeError};
use tokio::sync::watch;

use crate::{Storage, StorageError};

impl Storage {
    /// Returns when this server votes, knows the leader, and has applied every write that was acknowledged before the
    /// call.
    pub async fn ready(&self, within: Duration) -> Result<(), StorageError> {
        self.node().ready(within).await.map_err(|error| StorageError::from_read(&error))
    }

    /// Returns when each other server has answered since the start, and none has shown that this one is outdated.
    pub async fn meet_others(&self) {
        self.node().meet_others().await;
    }

    /// This server's identity in the group. It is stored in its data directory and never reused.
    pub fn node_id(&self) -> u64 {
        self.node().id()
    }

    /// The cluster's identity; none for a joining server that has not been contacted yet.
    pub fn cluster_id(&self) -> Option<u64> {
        self.node().cluster_id()
    }

    /// The cluster's previous numbers, from before it was restored or reset, newest first.
    pub fn earlier_clusters(&self) -> Vec<u64> {
        self.node().earlier_clusters()
    }

    /// Replaces [`Self::earlier_clusters`], also in the data directory.
    pub fn learn_earlier_clusters(&self, earlier: &[u64]) -> Result<(), raft::OpenError> {
        self.node().learn_earlier_clusters(earlier)
    }

    /// The identities of all servers, as far as this one knows.
    pub fn member_ids(&self) -> Vec<u64> {
        self.node().member_ids()
    }

    /// The whole state at one revision. Costs nothing to take.
    pub fn state(&self) -> mvcc::Snapshot {
        self.store().snapshot()
    }

    /// The leader, as far as this server knows.
    pub fn leader(&self) -> Option<u64> {
        self.node().leader()
    }

    /// Follows whether this server leads. A leader that no quorum answers any more stops being one after an
    /// election timeout. The channel closes when the store does.
    pub fn leadership(&self) -> watch::Receiver<bool> {
        self.node().leadership()
    }

    /// Follows the other servers and the leader. The channel closes when the store does.
    pub fn roster(&self) -> watch::Receiver<raft::MemberRoster> {
        self.node().roster()
    }

    /// Tells the store which links to other servers lose packets.
    pub fn set_packet_loss(&self, loss: raft::PacketLoss) {
        self.node().set_packet_loss(loss);
    }

    /// Sets what this server reports as [`StateReport::unready`](crate::StateReport::unready).
    pub fn set_unready(&self, reason: Option<&str>) {
        self.node().set_unready(reason);
    }

    /// Sets the function that answers [`Self::ask`] on this server.
    pub fn answer_with(&self, answerer: raft::Answerer) {
        self.node().answer_with(answerer);
    }

    /// Sends a message to a server, which may be this one, and returns its answer. The message is not stored.
    pub async fn ask(&self, member: u64, message: bytes::Bytes) -> Result<bytes::Bytes, raft::AskError> {
        self.node().ask(member, message).await
    }

    /// Checks the release of the server that listens at `address`, before it becomes a member.
    pub async fn check_release_at(&self, address: &str) -> Result<(), component_base::release::TooOld> {
        self.node().check_release_at(address).await
    }

    /// Removes replaced and deleted versions of objects from this server's files.
    pub async fn erase_history(&self) -> Result<(), raft::EraseError> {
        self.node().erase_history().await
    }

    /// Shows `visit` the raw bytes of this server's files, in pieces that overlap so that each body is whole in one of
    /// them. Blocks on the disk.
    pub fn search_files(&self, visit: impl FnMut(&[u8])) -> std::io::Result<()> {
        self.node().search_files(visit)
    }

    /// Whether this server is the only one. Then its state is always the newest, and [`Self::read_barrier`] is free.
    pub fn is_alone(&self) -> bool {
        self.node().is_alone()
    }

    /// Whether the others said that this server was removed. To join again it needs an empty data directory.
    pub fn is_removed(&self) -> bool {
        self.node().is_removed()
    }

    /// Why this server's data is outdated, if it has found that out since its start.
    pub fn verdict(&self) -> Option<raft::Verdict> {
        self.node().verdict()
    }

    /// Whether this server is in contact with a leader now.
    pub fn hears_leader(&self) -> bool {
        self.node().hears_leader()
    }

    /// The other servers that have said that they went back to older data.
    pub fn outdated_servers(&self) -> Vec<raft::OutdatedServer> {
        self.node().outdated_servers()
    }

    /// Returns when [`is_removed`](Self::is_removed) becomes true.
    pub async fn removed(&self) {
        self.node().removed().await;
    }

    /// The servers of the group as seen by the leader. If there is none, as seen by this server, and then none counts
    /// as reachable.
    pub async fn members(&self) -> Vec<Member> {
        self.node().members().await
    }

    /// Like [`Self::members`], but also finds a leader that this server has not heard of. It is meant for diagnoses.
    pub async fn members_by_majority(&self) -> Vec<Member> {
        self.node().members_by_majority().await
    }

    /// Adds a server whose store was opened with [`Config::join`](crate::Config::join); works on any server. Returns
    /// when the group knows it. The leader promotes it to voter when it has caught up, and removes it if it is silent
    /// for 30 s or has not caught up within 10 minutes.
    ///
    /// For an existing server this changes name and address. If another server has the name, that one is removed if it
    /// has been silent for 5 s; otherwise the call is refused.
    pub async fn add_member(&self, id: u64, name: &str, address: &str) -> Result<(), StorageError> {
        self.node().add_member(id, name, address).await.map_err(changed)
    }

    /// Announces another address of this server to the others, and to those that join later.
    pub fn move_to(&self, address: String) {
        self.node().move_to(address);
    }

    /// Sets further machines on which this server looks for missing ones. IPv6 addresses are in brackets.
    pub fn search_at(&self, hosts: Vec<String>) {
        self.node().search_at(hosts);
    }

    /// Like [`Self::add_member`], for a server that never gets a vote.
    pub async fn add_non_voting(&self, id: u64, name: &str, address: &str) -> Result<(), StorageError> {
        self.node().add_non_voting(id, name, address).await.map_err(changed)
    }

    /// The servers that vote or will, as far as this one knows.
    pub fn voter_ids(&self) -> Vec<u64> {
        self.node().voter_ids()
    }

    /// Sets what this server reports as [`StateReport::warnings`](crate::StateReport::warnings).
    pub fn set_warnings(&self, warnings: Vec<String>) {
        self.node().set_warnings(warnings);
    }

    /// The stored changes of all keys after a revision, for backups.
    pub fn changes(&self, after: u64) -> Result<mvcc::Watcher, mvcc::OutOfRange> {
        self.store().watch(b"/", after)
    }

    /// Removes a server for good; works on any server. Refused if the others would not be a quorum, or if there are
    /// no others.
    pub async fn remove_member(&self, id: u64) -> Result<(), StorageError> {
        self.node().remove_member(id).await.map_err(changed)
    }
}

fn changed(error: ProposeError) -> StorageError {
    StorageError::from_propose(&error)
}
