//! Handles requests from other members.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use component_base::release::{Release, TooOld};
use component_base::task::spawn;
use futures::stream::FuturesOrdered;
use futures::{Stream, StreamExt, TryStreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::core::MemberCore;
use crate::errors::ProposeError;
use crate::members::MembershipChange;
use crate::peer::proto::peer_server::Peer;
use crate::peer::snapshot::{IncomingSnapshot, KEEP};
use crate::peer::{CLUSTER, COPY, FROM, LISTED, Member, REMOVED, REPLACED, TO, proto, wire};
use crate::types::{LogId, PeerNode, TypeConfig};

/// A transfer of the state ends if its sender is silent for this long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The subject of a refusal, which the refused server shows in its own log.
const CALLER: &str = "the calling server";

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The server side of the peer protocol.
#[derive(Clone)]
pub(crate) struct PeerService {
    core: Arc<MemberCore>,
    incoming: IncomingSnapshot,
    /// Whether a release that may run beside this one has compared the timelines on this connection.
    has_compared: Arc<AtomicBool>,
}

/// The kind of a request, which determines who may send it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerRequestKind {
    /// From a leader to its followers. A leader is recognized by its term, even if this member does not know it yet.
    Following,
    /// Only members may send it.
    Member,
}

impl PeerService {
    pub(crate) fn new(core: Arc<MemberCore>) -> Self {
        Self { incoming: IncomingSnapshot::beside(core.store.clone()), core, has_compared: Arc::default() }
    }

    pub(crate) fn for_connection(&self) -> Self {
        Self { has_compared: Arc::default(), ..self.clone() }
    }

    /// Admits a request on the connection that the sender keeps open. Only a release that is too old begins that with
    /// another call than the comparison. Returns the sender.
    fn admit<T>(&self, request: &Request<T>, what: PeerRequestKind) -> Result<u64, Status> {
        if !self.has_compared.load(Ordering::Relaxed) {
            return Err(too_old(TooOld(CALLER.to_owned())));
        }
        self.admit_sender(request, what)
    }

    /// Checks that a request is meant for this member, comes from its cluster, and that the sender still belongs to it.
    /// Returns the sender.
    fn admit_sender<T>(&self, request: &Request<T>, what: PeerRequestKind) -> Result<u64, Status> {
        let cluster = number(request, CLUSTER)?;
        let from = number(request, FROM)?;
        let to = number(request, TO)?;
        let identity = &self.core.identity;
        if identity.replaces(cluster) {
            let why = "this server was reset or restored, and the other's data is older";
            return Err(marked(why.to_owned(), REPLACED, "true"));
        }
        let listed = listed(request);
        if to != identity.id() {
            // The intended member may be gone and this one may have its address. Perhaps nobody else is left to tell
            // the sender that it was removed.
            if identity.cluster() == Some(cluster) {
                self.refuse_who_left(from, listed)?;
            }
            return Err(Status::failed_precondition(format!("this is member {:016x}, not {to:016x}", identity.id())));
        }
        // A joiner accepts the first cluster that adds it; only its members have certificates of the peers' CA.
        let own = match identity.cluster() {
            Some(own) => own,
            None if cluster == 0 || what != PeerRequestKind::Following => {
                return Err(Status::failed_precondition("this server does not belong to a cluster yet"));
            }
            None => identity.adopt(cluster).map_err(|error| Status::unavailable(error.to_string()))?,
        };
        // A joiner that does not know its cluster yet sends no requests.
        if cluster != own {
            return Err(Status::permission_denied(format!(
                "this server belongs to cluster {own:016x}, the other to cluster {cluster:016x}"
            )));
        }
        if what == PeerRequestKind::Member {
            self.refuse_who_left(from, listed)?;
        }
        if let Some(links) = &self.core.links {
            links.heard_of(from);
        }
        Ok(from)
    }

    /// The questions of a stream, each with its sender. Each is checked, because members leave while streams stay open.
    fn admit_each<T>(
        &self,
        request: Request<Streaming<T>>,
        what: PeerRequestKind,
    ) -> impl Stream<Item = Result<(u64, T), Status>> + use<T> {
        let (metadata, extensions, questions) = request.into_parts();
        let head = Request::from_parts(metadata, extensions, ());
        let service = self.clone();
        questions.map(move |question| Ok((service.admit(&head, what)?, question?)))
    }

    /// The index that a read of another member has to wait for.
    async fn index_for(&self, member: u64, question: proto::ReadIndexRequest) -> proto::ReadIndexReply {
        let asked = async {
            self.only_leader()?;
            self.core.read_index_for(member, question.term).await
        };
        match asked.await {
            Ok(index) => proto::ReadIndexReply { index, refusal: None },
            Err(error) => proto::ReadIndexReply { index: 0, refusal: Some(wire::refusal(&error)) },
        }
    }

    async fn receive(&self, from: u64, mut chunks: Streaming<proto::SnapshotChunk>) -> Result<proto::Vote, Status> {
        let mut receiving = None;
        loop {
            let late = |_| Status::deadline_exceeded("the sender of the state stopped sending");
            let message = timeout(CHUNK_TIMEOUT, chunks.message()).await.map_err(late)??;
            let mut message = message.ok_or_else(|| Status::data_loss("the state is incomplete"))?;
            let receiving = match (&receiving, message.header.take()) {
                (Some(receiving), _) => receiving,
                (None, Some(header)) => &*receiving.insert(self.incoming.begin(from, header)),
                (None, None) => return Err(Status::invalid_argument("state without its header")),
            };
            let taken = receiving.take(&message).map_err(|error| Status::data_loss(error.to_string()))?;
            if let Some((vote, snapshot)) = taken {
                if let Some(keeper) = self.core.keeper.clone() {
                    keeper.before_state(snapshot.snapshot.marks.clone()).await.map_err(unsaved)?;
                }
                let installing = self.core.raft.install_full_snapshot(vote, snapshot);
                let installed = installing.await.map_err(|error| Status::unavailable(error.to_string()))?;
                return Ok(wire::vote(&installed.vote));
            }
        }
    }

    /// Refuses a member that was removed: a membership without it was committed at a later log position than `listed`,
    /// the newest that includes it.
    fn refuse_who_left(&self, member: u64, listed: Option<LogId>) -> Result<(), Status> {
        let metrics = self.core.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let agreed = &metrics.committed_membership_config;
        match (listed, agreed.log_id()) {
            (Some(listed), Some(place)) if listed < *place && agreed.membership().get_node(&member).is_none() => {
                Err(marked(format!("member {member:016x} was removed from the cluster"), REMOVED, &wire::place(place)))
            }
            _ => Ok(()),
        }
    }

    /// Writes a transaction for another member.
    async fn write(&self, transaction: Bytes) -> proto::ProposeReply {
        let done = async {
            self.only_leader()?;
            let _turn = self.core.turn(transaction.len()).await.map_err(|error| match error {
                // Nothing was written, so the sender may ask the successor.
                ProposeError::Stopped(_) => ProposeError::NotLeader { leader: None },
                other => other,
            })?;
            self.core.propose_here(transaction).await
        };
        match done.await {
            Ok((index, outcome)) => proto::ProposeReply { index, outcome: outcome.encode(), refusal: None },
            Err(error) => proto::ProposeReply { refusal: Some(wire::refusal(&error)), ..Default::default() },
        }
    }

    /// Writes the transactions at the same time. Each gets one reply, in their order.
    fn write_batch(&self, batch: proto::ProposeManyRequest) -> Replies<proto::ProposeReply> {
        let write = |transaction| {
            let service = self.clone();
            async move { Ok(service.write(transaction).await) }
        };
        Box::pin(batch.transactions.into_iter().map(write).collect::<FuturesOrdered<_>>())
    }

    fn only_leader(&self) -> Result<(), ProposeError> {
        // Requests are forwarded only once: the sender has to find the leader itself.
        if self.core.leads() { Ok(()) } else { Err(ProposeError::NotLeader { leader: None }) }
    }
}

/// Reads a leader's next message, and returns when Raft may have it.
async fn read_append(
    core: Arc<MemberCore>,
    message: Result<proto::AppendRequest, Status>,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let request = wire::read_append_request(message?)?;
    if request.vote.leader_id.term >= core.vote().leader_id.term {
        core.silence.end();
    }
    if let Some(keeper) = &core.keeper {
        keeper.before_append(&request).await.map_err(unsaved)?;
    }
    Ok(request)
}

fn unsaved(error: io::Error) -> Status {
    Status::unavailable(format!("cannot save the old state: {error}"))
}

/// A number in the metadata of a request.
fn number<T>(request: &Request<T>, key: &str) -> Result<u64, Status> {
    let text = request.metadata().get(key).and_then(|value| value.to_str().ok());
    text.and_then(|text| u64::from_str_radix(text, 16).ok())
        .ok_or_else(|| Status::invalid_argument(format!("request without {key}")))
}

/// The log position of the newest membership that includes the sender of a request.
fn listed<T>(request: &Request<T>) -> Option<LogId> {
    wire::read_place(request.metadata().get(LISTED)?.to_str().ok()?)
}

fn too_old(refusal: TooOld) -> Status {
    Status::failed_precondition(refusal.to_string())
}

/// A refusal with metadata that the sender evaluates.
fn marked(why: String, mark: &'static str, value: &str) -> Status {
    let mut status = Status::permission_denied(why);
    // Hexadecimal digits and points are always valid.
    if let Ok(value) = MetadataValue::try_from(value) {
        status.metadata_mut().insert(mark, value);
    }
    status
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = Replies<proto::AppendReply>;
    type ProposeManyStream = Replies<proto::ProposeReply>;
    type ProposeBatchesStream = Replies<proto::ProposeReply>;
    type ReadIndexesStream = Replies<proto::ReadIndexReply>;
    type TermsStream = Replies<proto::TermReply>;

    async fn append(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.admit(&request, PeerRequestKind::Following)?;
        // An unreadable message ends the stream, like a broken connection.
        let core = self.core.clone();
        let requests = request.into_inner().then(move |message| read_append(core.clone(), message));
        let requests = requests.scan((), |(), request| {
            if let Err(error) = &request {
                tracing::debug!(%error, "a leader's stream broke");
            }
            std::future::ready(request.ok())
        });
        let replies = self.core.raft.stream_append(requests).map(|result| match result {
            Ok(result) => Ok(wire::append_reply(&result)),
            Err(error) => Err(Status::unavailable(format!("the store has stopped: {error}"))),
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        self.admit(&request, PeerRequestKind::Member)?;
        let (request, pre) = wire::read_vote_request(request.into_inner(), self.core.vote())?;
        let asking = self.core.answer_vote(request, pre);
        Ok(Response::new(wire::vote_reply(&asking.await.map_err(wire::stopped)?)))
    }

    async fn transfer_leadership(
        &self,
        request: Request<proto::TransferRequest>,
    ) -> Result<Response<proto::TransferReply>, Status> {
        self.admit(&request, PeerRequestKind::Following)?;
        let request = wire::read_transfer_request(request.into_inner())?;
        if *request.from_leader() == self.core.vote() {
            let to = self.core.name_of(*request.to_node_id());
            tracing::info!(to, "the leader asks for an election to transfer its leadership");
            self.core.silence.give_up();
        }
        let asking = self.core.raft.handle_transfer_leader(request);
        let answer = asking.await.map_err(|error| Status::unavailable(error.to_string()))?;
        let refused = answer.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(Response::new(proto::TransferReply { refused }))
    }

    async fn snapshot_progress(
        &self,
        request: Request<proto::SnapshotProgressRequest>,
    ) -> Result<Response<proto::SnapshotProgressReply>, Status> {
        let from = self.admit_sender(&request, PeerRequestKind::Following)?;
        let chunks = self.incoming.progress(from, request.get_ref().id);
        Ok(Response::new(proto::SnapshotProgressReply { chunks }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotReply>, Status> {
        let from = self.admit_sender(&request, PeerRequestKind::Following)?;
        let received = self.receive(from, request.into_inner()).await;
        if let Err(error) = &received {
            tracing::warn!(error = error.message(), from = format!("{from:016x}"), "received an incomplete state");
            let incoming = self.incoming.clone();
            spawn(async move {
                tokio::time::sleep(KEEP).await;
                incoming.forget_old();
            });
        }
        Ok(Response::new(proto::SnapshotReply { vote: Some(received?) }))
    }

    async fn propose_many(
        &self,
        request: Request<proto::ProposeManyRequest>,
    ) -> Result<Response<Self::ProposeManyStream>, Status> {
        self.admit(&request, PeerRequestKind::Member)?;
        Ok(Response::new(self.write_batch(request.into_inner())))
    }

    async fn propose_batches(
        &self,
        request: Request<Streaming<proto::ProposeManyRequest>>,
    ) -> Result<Response<Self::ProposeBatchesStream>, Status> {
        let service = self.clone();
        let batches = self.admit_each(request, PeerRequestKind::Member);
        Ok(Response::new(Box::pin(batches.map_ok(move |(_, batch)| service.write_batch(batch)).try_flatten())))
    }

    async fn read_indexes(
        &self,
        request: Request<Streaming<proto::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexesStream>, Status> {
        let service = self.clone();
        let replies = self.admit_each(request, PeerRequestKind::Member).and_then(move |(from, question)| {
            let service = service.clone();
            async move { Ok(service.index_for(from, question).await) }
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn terms(
        &self,
        request: Request<Streaming<proto::TermRequest>>,
    ) -> Result<Response<Self::TermsStream>, Status> {
        let core = self.core.clone();
        let questions = self.admit_each(request, PeerRequestKind::Following);
        Ok(Response::new(Box::pin(questions.map_ok(move |_| proto::TermReply { term: core.log.term() }))))
    }

    async fn change(&self, request: Request<proto::ChangeRequest>) -> Result<Response<proto::ChangeReply>, Status> {
        use proto::change_request::Change as Sent;
        self.admit(&request, PeerRequestKind::Member)?;
        let change = match request.into_inner().change {
            Some(Sent::Add(proto::Addition { id, name, address, non_voting })) => {
                MembershipChange::Add { id, node: PeerNode { name, address, non_voting } }
            }
            Some(Sent::Remove(id)) => MembershipChange::Remove { id },
            None => return Err(Status::invalid_argument("empty change")),
        };
        let done = async {
            self.only_leader()?;
            self.core.change_here(change).await
        };
        let refusal = done.await.err().map(|error| wire::refusal(&error));
        Ok(Response::new(proto::ChangeReply { refusal }))
    }

    async fn state(&self, request: Request<proto::StateRequest>) -> Result<Response<proto::StateReply>, Status> {
        self.admit(&request, PeerRequestKind::Member)?;
        let proto::StateRequest { index, revision } = request.into_inner();
        Ok(Response::new(wire::state(self.core.report_at(index, revision).await)))
    }

    async fn ask(&self, request: Request<proto::Message>) -> Result<Response<proto::Message>, Status> {
        self.admit(&request, PeerRequestKind::Member)?;
        let body = self
            .core
            .answer(request.into_inner().body)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(proto::Message { body }))
    }

    async fn locate(&self, request: Request<proto::LocateRequest>) -> Result<Response<proto::LocateReply>, Status> {
        if self.core.identity.cluster() != Some(number(&request, CLUSTER)?) {
            return Err(Status::permission_denied("this server belongs to another cluster"));
        }

        let from = number(&request, FROM)?;
        if let Some(copy) = request.metadata().get(COPY).and_then(|value| value.to_str().ok())
            && from == self.core.identity.id()
        {
            self.core.copies.note_copy(copy);
        }
        Ok(Response::new(self.core.answer_search(from, request.into_inner().address)))
    }

    async fn compare(&self, request: Request<proto::CompareRequest>) -> Result<Response<proto::CompareReply>, Status> {
        Release::of_peer(&request.get_ref().version).check(CALLER).map_err(too_old)?;
        self.has_compared.store(true, Ordering::Relaxed);
        let from = self.admit(&request, PeerRequestKind::Following)?;
        // A member that knows of newer entries asks for no vote, so no other call would tell it of its removal.
        self.refuse_who_left(from, listed(&request))?;
        let reply = self.core.answer_comparison(from, request.into_inner());
        reply.map(Response::new).map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn members(&self, request: Request<proto::MembersRequest>) -> Result<Response<proto::MembersReply>, Status> {
        self.admit(&request, PeerRequestKind::Member)?;
        Ok(Response::new(match self.only_leader() {
            Ok(()) => {
                let members: Vec<Member> = self.core.members_here();
                proto::MembersReply { members: members.iter().map(wire::member).collect(), refusal: None }
            }
            Err(error) => proto::MembersReply { members: Vec::new(), refusal: Some(wire::refusal(&error)) },
        }))
    }
}
