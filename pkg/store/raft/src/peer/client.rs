//! openraft's side of the network: requests to a peer.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::time::timeout;

use super::links::{Client, PeerLink, PeerLinks};
use super::{snapshot, wire};
use crate::forks::ForkWatch;
use crate::integrity_state::IntegrityState;
use crate::timing::Timeouts;
use crate::types::{MarkedState, PeerNode, Snapshot, TypeConfig, Vote};

/// Connects to members. In a group of one there are no links and every peer is unreachable, which does not matter.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) links: Option<Arc<PeerLinks>>,
    pub(crate) integrity_state: Arc<IntegrityState>,
    pub(crate) timeouts: Arc<Timeouts>,
    pub(crate) forks: Arc<ForkWatch>,
}

/// One member. Its link is looked up for each request, because openraft keeps this value for long and the address may
/// change.
pub(crate) struct Peer {
    id: u64,
    links: Option<Arc<PeerLinks>>,
    integrity_state: Arc<IntegrityState>,
    timeouts: Arc<Timeouts>,
    forks: Arc<ForkWatch>,
    /// How many entries the member has confirmed through this value.
    confirmed: Arc<AtomicU64>,
}

type Appended = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

fn unreachable(error: &io::Error) -> Unreachable<TypeConfig> {
    Unreachable::new(error)
}

fn warn_of_lost_entries(link: &PeerLink, confirmed: &AtomicU64, result: &AppendResult<TypeConfig>) {
    match result {
        Ok(last) => confirmed.store(last.map_or(0, |last| last.index() + 1), Ordering::Relaxed),
        Err(AppendError::Conflict { log_id: missing, .. })
            if missing.index() < confirmed.swap(0, Ordering::Relaxed) =>
        {
            tracing::warn!(
                address = link.address,
                "a server has lost entries that it had confirmed; sending them again. Was its disk rolled back?"
            );
        }
        Err(_) => {}
    }
}

impl Peer {
    fn link(&self) -> io::Result<Arc<PeerLink>> {
        let none = || {
            let text = format!("this server has no connection to member {:016x}", self.id);
            io::Error::new(io::ErrorKind::NotConnected, text)
        };
        self.links.as_ref().and_then(|links| links.find(self.id)).ok_or_else(none)
    }

    /// A client for the entries or the state of a leader with this vote. It fails if they would replace newer data.
    async fn client_of_leader(&self, link: &Arc<PeerLink>, vote: Vote) -> io::Result<Client> {
        let client = link.client().await?;
        if self.forks.would_overwrite(self.id, vote.leader_id.term) {
            return Err(io::Error::other(format!("member {:016x} has entries that this leader has lost", self.id)));
        }
        Ok(client)
    }

    /// Sends requests as they arrive. Replies come back in the same order while further requests are in flight.
    async fn stream(
        &self,
        mut requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> io::Result<BoxStream<'static, Appended>> {
        // openraft pauses after a failure when it is asked for the next request, so that has to come first.
        let Some(first) = requests.next().await else { return Ok(stream::empty().boxed()) };
        let link = self.link()?;
        let mut client = self.client_of_leader(&link, first.vote).await?;
        let mut begun = Some(Instant::now());
        let opening = async {
            let requests = stream::iter([first]).chain(requests).map(|request| wire::append_request(&request));
            client.append(link.request(requests)).await.map_err(|status| link.failed(&status))
        };
        let replies = timeout(self.timeouts.limits.election_timeout_max, opening).await??.into_inner();
        let timeouts = self.timeouts.clone();
        let confirmed = self.confirmed.clone();
        let read = move |reply| {
            let read = match reply {
                Ok(reply) => wire::read_append_reply(reply).map_err(io::Error::other),
                Err(status) => Err(link.failed(&status)),
            };
            if let Ok(result) = &read {
                if let Some(begun) = begun.take() {
                    timeouts.observe(begun.elapsed());
                }
                warn_of_lost_entries(&link, &confirmed, result);
            }
            read.map_err(|error| RPCError::Unreachable(unreachable(&error)))
        };
        Ok(replies.map(read).boxed())
    }

    async fn ask(&self, pre: bool, request: VoteRequest<TypeConfig>) -> io::Result<VoteResponse<TypeConfig>> {
        let link = self.link()?;
        let mut client = link.client().await?;
        let begun = Instant::now();
        // openraft never drops this call, or a transfer. They would pile up for a member whose disk hangs.
        let asking = client.vote(link.request(wire::vote_request(&request, pre)));
        let reply = timeout(self.timeouts.limits.election_timeout_max, asking).await?;
        let reply = reply.map_err(|status| link.failed(&status))?;
        self.timeouts.observe(begun.elapsed());
        wire::read_vote_reply(reply.into_inner()).map_err(io::Error::other)
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> Peer {
        if let Some(links) = &self.links
            && links.find(target).is_none()
        {
            links.get(target, &node.address);
        }
        Peer {
            id: target,
            links: self.links.clone(),
            integrity_state: self.integrity_state.clone(),
            timeouts: self.timeouts.clone(),
            forks: self.forks.clone(),
            confirmed: Arc::default(),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = MarkedState;

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, _: RPCOption) -> Appended {
        let mut replies = self.stream(stream::iter([request])).await.map_err(|error| unreachable(&error))?;
        let none = || Unreachable::new(&io::Error::from(io::ErrorKind::UnexpectedEof));
        replies.next().await.ok_or_else(none)?
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let replies = self.stream(input).await.map_err(|error| unreachable(&error))?;
            // openraft keeps reading until a reply tells it to stop.
            let replies = replies.scan(false, |stopped, reply| {
                let stop = std::mem::replace(stopped, !matches!(reply, Ok(Ok(_))));
                std::future::ready((!stop).then_some(reply))
            });
            Ok(replies.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.ask(false, request).await.map_err(|error| unreachable(&error))?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.ask(true, request).await.map_err(|error| unreachable(&error))?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if !self.integrity_state.is_trusted() {
            let why = io::Error::other("the state of this server is wrong and must not be copied");
            return Err(unreachable(&why).into());
        }
        let link = self.link().map_err(|error| unreachable(&error))?;
        self.client_of_leader(&link, vote).await.map_err(|error| unreachable(&error))?;
        tokio::select! {
            sent = snapshot::send(|| self.link(), vote, snapshot) => Ok(sent.map_err(|error| unreachable(&error))?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let link = self.link().map_err(|error| unreachable(&error))?;
        let asking = async {
            let message = link.request(wire::transfer_request(&request));
            let mut client = link.client().await?;
            let reply = timeout(self.timeouts.limits.election_timeout_max, client.transfer_leadership(message)).await?;
            reply.map_err(|status| link.failed(&status))
        };
        let reply = asking.await.map_err(|error| unreachable(&error))?;
        if reply.get_ref().refused.is_empty() {
            return Ok(Ok(()));
        }
        // The reason is in the other member's log; openraft only needs to know that there is one.
        let expected = *request.from_leader();
        Ok(Err(TransferLeaderError::VoteChanged { expected, actual: expected }))
    }
}
