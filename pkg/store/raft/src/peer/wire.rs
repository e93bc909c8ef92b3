//! Conversion between protobuf messages and our types.

use std::time::Duration;

use component_base::version::git_version;
use mvcc::{StateDigest, TransactionOutcome};
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest};

use super::{Member, proto};
use crate::ProposeError;
use crate::batch::Answer;
use crate::forks::plan::{EntryMark, LogPosition, VoterSet};
use crate::integrity_state::StateReport;
use crate::log::{get_entry, put_entry};
use crate::types::{LogId, TypeConfig, Vote};

type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;

/// A message that this version does not send.
#[derive(Debug, thiserror::Error)]
#[error("a message without {0}")]
pub(crate) struct IncompleteMessage(&'static str);

impl From<IncompleteMessage> for tonic::Status {
    fn from(error: IncompleteMessage) -> Self {
        tonic::Status::invalid_argument(error.to_string())
    }
}

fn log_id(id: &LogId) -> proto::LogId {
    proto::LogId { term: id.committed_leader_id().term, index: id.index() }
}

fn read_log_id(id: proto::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

/// A log position as request metadata.
pub(crate) fn place(id: &LogId) -> String {
    format!("{:x}.{:x}", id.committed_leader_id().term, id.index())
}

pub(crate) fn read_place(text: &str) -> Option<LogId> {
    let (term, index) = text.split_once('.')?;
    Some(LogId::new_term_index(u64::from_str_radix(term, 16).ok()?, u64::from_str_radix(index, 16).ok()?))
}

fn entry_mark(mark: EntryMark) -> proto::EntryMark {
    proto::EntryMark { id: Some(log_id(&mark.id)), checksum: mark.checksum }
}

fn read_entry_mark(mark: proto::EntryMark) -> Option<EntryMark> {
    Some(EntryMark { id: read_log_id(mark.id?), checksum: mark.checksum })
}

pub(crate) fn position(position: &LogPosition) -> proto::LogPosition {
    proto::LogPosition {
        name: position.name.clone(),
        committed: position.committed.map(entry_mark),
        last: position.last.map(entry_mark),
        voters: position.voters.ids.iter().copied().collect(),
        membership: position.voters.index,
        marks: postcard::to_vec(&position.marks).unwrap_or_default().into(),
    }
}

pub(crate) fn read_position(position: Option<proto::LogPosition>) -> LogPosition {
    let position = position.unwrap_or_default();
    LogPosition {
        name: position.name,
        committed: position.committed.and_then(read_entry_mark),
        last: position.last.and_then(read_entry_mark),
        voters: VoterSet { ids: position.voters.into_iter().collect(), index: position.membership },
        marks: postcard::from_bytes(&position.marks).unwrap_or_default(),
    }
}

/// The first call of a comparison.
pub(crate) fn compare_request(own: &LogPosition) -> proto::CompareRequest {
    proto::CompareRequest { position: Some(position(own)), version: git_version(), ..proto::CompareRequest::default() }
}

pub(crate) fn vote(vote: &Vote) -> proto::Vote {
    proto::Vote { term: vote.leader_id.term, member: vote.leader_id.voted_for, committed: vote.committed }
}

pub(crate) fn read_vote(vote: Option<proto::Vote>) -> Result<Vote, IncompleteMessage> {
    let vote = vote.ok_or(IncompleteMessage("a vote"))?;
    let new = if vote.committed { Vote::new_committed } else { Vote::new };
    Ok(new(vote.term, vote.member))
}

pub(crate) fn append_request(request: &AppendEntriesRequest<TypeConfig>) -> proto::AppendRequest {
    let mut entries = Vec::new();
    for entry in &request.entries {
        put_entry(&mut entries, entry);
    }
    proto::AppendRequest {
        vote: Some(vote(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id),
        commit: request.leader_commit.as_ref().map(log_id),
        entries: entries.into(),
    }
}

pub(crate) fn read_append_request(
    request: proto::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, IncompleteMessage> {
    let mut entries = Vec::new();
    let mut rest = request.entries;
    while !rest.is_empty() {
        entries.push(get_entry(&mut rest).ok_or(IncompleteMessage("whole entries"))?);
    }
    Ok(AppendEntriesRequest {
        vote: read_vote(request.vote)?,
        prev_log_id: request.previous.map(read_log_id),
        leader_commit: request.commit.map(read_log_id),
        entries,
    })
}

pub(crate) fn append_reply(result: &AppendResult<TypeConfig>) -> proto::AppendReply {
    use proto::append_reply::Result as Reply;
    let result = match result {
        Ok(last) => Reply::Matched(proto::Matched { last: last.as_ref().map(log_id) }),
        Err(AppendError::Conflict { log_id: id, .. }) => Reply::Conflict(log_id(id)),
        Err(AppendError::HigherVote(higher)) => Reply::Higher(vote(higher)),
    };
    proto::AppendReply { result: Some(result) }
}

pub(crate) fn read_append_reply(reply: proto::AppendReply) -> Result<AppendResult<TypeConfig>, IncompleteMessage> {
    use proto::append_reply::Result as Reply;
    Ok(match reply.result.ok_or(IncompleteMessage("a result"))? {
        Reply::Matched(matched) => Ok(matched.last.map(read_log_id)),
        Reply::Conflict(id) => Err(AppendError::Conflict { log_id: read_log_id(id), hint: None }),
        Reply::Higher(vote) => Err(AppendError::HigherVote(read_vote(Some(vote))?)),
    })
}

pub(crate) fn vote_request(request: &VoteRequest, pre: bool) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: Some(vote(&request.vote)),
        last: request.last_log_id.as_ref().map(log_id),
        transfer: request.leadership_transfer_from.is_some(),
        pre,
    }
}

/// The request, and whether it is only a pre-vote. `own` is the receiver's vote.
///
/// The message does not name the leader that asked for a transfer. It is the one of the term before, since a term has only one.
pub(crate) fn read_vote_request(
    request: proto::VoteRequest,
    own: Vote,
) -> Result<(VoteRequest, bool), IncompleteMessage> {
    let mut read = VoteRequest::new(read_vote(request.vote)?, request.last.map(read_log_id));
    let is_next_term = own.leader_id.term.checked_add(1) == Some(read.vote.leader_id.term);
    read.leadership_transfer_from = (request.transfer && is_next_term).then_some(own);
    Ok((read, request.pre))
}

pub(crate) fn vote_reply(reply: &VoteResponse) -> proto::VoteReply {
    proto::VoteReply {
        vote: Some(vote(&reply.vote)),
        granted: reply.vote_granted,
        last: reply.last_log_id.as_ref().map(log_id),
    }
}

pub(crate) fn read_vote_reply(reply: proto::VoteReply) -> Result<VoteResponse, IncompleteMessage> {
    Ok(VoteResponse::new(read_vote(reply.vote)?, reply.last.map(read_log_id), reply.granted))
}

pub(crate) fn transfer_request(request: &TransferLeaderRequest<TypeConfig>) -> proto::TransferRequest {
    proto::TransferRequest {
        from: Some(vote(request.from_leader())),
        to: *request.to_node_id(),
        last: request.last_log_id().map(log_id),
    }
}

pub(crate) fn read_transfer_request(
    request: proto::TransferRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, IncompleteMessage> {
    Ok(TransferLeaderRequest::new(read_vote(request.from)?, request.to, request.last.map(read_log_id)))
}

/// Converts a member's refusal to a message.
pub(crate) fn refusal(error: &ProposeError) -> proto::Refusal {
    use proto::refusal::Kind;
    let (kind, text, bytes) = match error {
        ProposeError::Disk(text) => (Kind::Disk, text.clone(), 0),
        ProposeError::Overloaded => (Kind::Overloaded, String::new(), 0),
        ProposeError::TooLarge(bytes) => (Kind::TooLarge, String::new(), *bytes as u64),
        ProposeError::NotLeader { leader } => (Kind::NotLeader, leader.clone().unwrap_or_default(), 0),
        ProposeError::NoQuorum(text) => (Kind::NoQuorum, text.clone(), 0),
        ProposeError::NoSpace(text) => (Kind::NoSpace, text.clone(), 0),
        ProposeError::Membership(text) => (Kind::Membership, text.clone(), 0),
        ProposeError::Timeout => (Kind::Unconfirmed, String::new(), 0),
        ProposeError::Stopped(text) => (Kind::Stopped, text.clone(), 0),
    };
    proto::Refusal { kind: kind.into(), text, bytes }
}

pub(crate) fn read_refusal(refusal: proto::Refusal) -> ProposeError {
    use proto::refusal::Kind;
    match refusal.kind() {
        Kind::Disk => ProposeError::Disk(refusal.text),
        Kind::Overloaded => ProposeError::Overloaded,
        Kind::TooLarge => ProposeError::TooLarge(refusal.bytes as usize),
        Kind::NotLeader => ProposeError::NotLeader { leader: Some(refusal.text).filter(|text| !text.is_empty()) },
        Kind::NoQuorum => ProposeError::NoQuorum(refusal.text),
        Kind::NoSpace => ProposeError::NoSpace(refusal.text),
        Kind::Membership => ProposeError::Membership(refusal.text),
        // A later version may have other kinds, so do not claim that nothing happened.
        Kind::Unconfirmed | Kind::Stopped | Kind::Unspecified => ProposeError::Timeout,
    }
}

pub(crate) fn member(member: &Member) -> proto::Member {
    proto::Member {
        id: member.id,
        name: member.name.clone(),
        address: member.address.clone(),
        voter: member.voter,
        non_voting: member.non_voting,
        leader: member.leader,
        silent_ms: member.silent.map(|silent| silent.as_millis() as u64),
        silent_max_ms: member.silent_max.as_millis() as u64,
        matched: member.matched,
    }
}

pub(crate) fn read_member(member: proto::Member) -> Member {
    Member {
        id: member.id,
        name: member.name,
        address: member.address,
        voter: member.voter,
        non_voting: member.non_voting,
        leader: member.leader,
        silent: member.silent_ms.map(Duration::from_millis),
        silent_max: Duration::from_millis(member.silent_max_ms),
        matched: member.matched,
    }
}

pub(crate) fn state(report: StateReport) -> proto::StateReply {
    proto::StateReply {
        applied: report.applied,
        revision: report.revision,
        keys: report.keys,
        bytes: report.bytes,
        history_bytes: report.history_bytes,
        log_bytes: report.log_bytes,
        checkpoint_bytes: report.checkpoint_bytes,
        fsyncs: report.fsyncs,
        checkpoints: report.checkpoints,
        checkpoint_failures: report.checkpoint_failures,
        quota_bytes: report.quota_bytes,
        limited_by_memory: report.is_limited_by_memory,
        capacity_bytes: report.capacity_bytes,
        quota_alarm: report.quota_alarm,
        digest: report.digest.map(|digest| digest.to_bytes().to_vec().into()).unwrap_or_default(),
        behind: report.behind,
        disk_problem: report.disk_problem,
        unready: report.unready,
        version: report.version,
        warnings: report.warnings,
        problem: report.problem.unwrap_or_default(),
    }
}

pub(crate) fn read_state(reply: proto::StateReply) -> StateReport {
    StateReport {
        applied: reply.applied,
        revision: reply.revision,
        keys: reply.keys,
        bytes: reply.bytes,
        history_bytes: reply.history_bytes,
        log_bytes: reply.log_bytes,
        checkpoint_bytes: reply.checkpoint_bytes,
        fsyncs: reply.fsyncs,
        checkpoints: reply.checkpoints,
        checkpoint_failures: reply.checkpoint_failures,
        quota_bytes: reply.quota_bytes,
        is_limited_by_memory: reply.limited_by_memory,
        capacity_bytes: reply.capacity_bytes,
        quota_alarm: reply.quota_alarm,
        digest: StateDigest::from_bytes(&reply.digest),
        behind: reply.behind,
        disk_problem: reply.disk_problem,
        unready: reply.unready,
        version: reply.version,
        warnings: reply.warnings,
        problem: Some(reply.problem).filter(|problem| !problem.is_empty()),
    }
}

/// The reply of a stopped core.
pub(crate) fn stopped<E: std::error::Error>(error: RaftError<TypeConfig, E>) -> tonic::Status {
    tonic::Status::unavailable(format!("the store has stopped: {error}"))
}

pub(crate) fn read_propose_reply(reply: proto::ProposeReply) -> Answer {
    match reply.refusal {
        Some(refusal) => Err(read_refusal(refusal)),
        None => Ok((reply.index, TransactionOutcome::decode(reply.outcome).map_err(|_| ProposeError::Timeout)?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_receivers_leader_can_ask_for_a_transfer() {
        let own = Vote::new_committed(7, 1);
        for (term, transfer, expected) in [(8, true, Some(own)), (8, false, None), (7, true, None), (9, true, None)] {
            let request =
                proto::VoteRequest { vote: Some(vote(&Vote::new(term, 2))), last: None, transfer, pre: false };
            assert_eq!(read_vote_request(request, own).unwrap().0.leadership_transfer_from, expected, "term {term}");
        }
    }
}
