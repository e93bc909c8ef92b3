//! Connections to peers.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use component_base::backoff::Backoff;
use component_base::lasting::ProblemKind;
use component_base::release::{Release, TooOld};
use component_base::task::{spawn, spawn_returning};
use http::Uri;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::metadata::MetadataValue;
use tonic::{Code, Response, Status};

use super::compare::{CompareCall, compare};
use super::proto::peer_client::PeerClient;
use super::questions::PeerQuestions;
use super::transport::{GrpcChannel, PeerDialer, PeerStream};
use super::watchdog::{PING_INTERVAL, ReadTimeoutStream};
use super::{
    CLUSTER, CONNECTION_WINDOW, COPY, FROM, LISTED, MESSAGE_BYTES_MAX, PEER_SERVER_NAME, REMOVED, REPLACED,
    STREAM_WINDOW, TO, proto, wire,
};
use crate::batch::ProposalBatches;
use crate::forks::ForkWatch;
use crate::identity::MemberIdentity;
use crate::rounds::CoalescedRequests;
use crate::timing::Timeouts;
use crate::types::PeerNode;
use crate::verdict::Verdict;

/// The least time that a peer's kernel gets to accept a connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Delays between attempts to connect, doubled each time.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);

const TOO_OLD: ProblemKind = ProblemKind::recent("ReleaseTooOld", "Upgrade the server at that address.").of_cluster();

pub(crate) type Client = PeerClient<GrpcChannel>;

/// The connections to all peers.
pub(crate) struct PeerLinks {
    dial: Arc<dyn PeerDialer>,
    tls: TlsConnector,
    identity: Arc<MemberIdentity>,
    timeouts: Arc<Timeouts>,
    /// `None` while the store is closed.
    forks: Option<Arc<ForkWatch>>,
    links: Mutex<HashMap<u64, Arc<PeerLink>>>,
}

impl PeerLinks {
    pub(crate) fn new(
        client: &rustls::ClientConfig,
        dial: Arc<dyn PeerDialer>,
        identity: Arc<MemberIdentity>,
        timeouts: Arc<Timeouts>,
        forks: Option<Arc<ForkWatch>>,
    ) -> Arc<Self> {
        let mut tls = client.clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(Self {
            dial,
            tls: TlsConnector::from(Arc::new(tls)),
            identity,
            timeouts,
            forks,
            links: Mutex::default(),
        })
    }

    /// The link to a member with this address in the membership. If that has changed, this is a new link.
    pub(crate) fn get(self: &Arc<Self>, id: u64, listed: &str) -> Arc<PeerLink> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(&id).filter(|link| link.listed == listed) {
            return link.clone();
        }

        let link = self.new_link(id, listed, listed);
        links.insert(id, link.clone());
        link
    }

    /// Leads a member's link to `address` until the membership changes its address. Returns whether that is news.
    pub(crate) fn redirect(self: &Arc<Self>, id: u64, address: &str) -> bool {
        let mut links = self.links.lock();
        let Some(link) = links.get_mut(&id).filter(|link| link.address != address) else { return false };
        *link = self.new_link(id, &link.listed, address);
        true
    }

    /// Asks who listens at `address`, and tells it this member's `own` one.
    pub(crate) async fn locate(self: &Arc<Self>, address: &str, own: &str) -> io::Result<proto::LocateReply> {
        let link = self.new_link(0, address, address);
        let request = link.request(proto::LocateRequest { address: own.to_owned() });
        let mut client = link.bulk_client().await?;

        let reply = timeout(self.timeouts.limits.election_timeout_max, client.locate(request)).await?;
        reply.map(Response::into_inner).map_err(|status| failed(&status.message()))
    }

    /// Whether a process with the identity `id` answers at `address`, and calls that its own.
    pub(crate) async fn finds_at(self: &Arc<Self>, id: u64, address: &str, own: &str) -> bool {
        self.locate(address, own).await.is_ok_and(|reply| reply.member == id && reply.address == address)
    }

    /// Checks the release of a server that wants to join. No member has the ID 0, so one that knows the call refuses it,
    /// and changes nothing. One that cannot be asked passes: each later connection begins with the same call.
    pub(crate) async fn check_release_at(self: &Arc<Self>, address: &str) -> Result<(), TooOld> {
        let link = self.new_link(0, address, address);
        let Ok(mut client) = link.bulk_client().await else { return Ok(()) };
        let asking = client.compare(link.request(proto::CompareRequest::default()));
        timeout(self.timeouts.limits.election_timeout_max, asking).await.map_or(Ok(()), |it| link.check_release(&it))
    }

    /// Tells the member at `original` that a refused copy of it runs at `own`.
    pub(crate) async fn report_copy(self: &Arc<Self>, original: &str, own: &str) -> io::Result<()> {
        let link = self.new_link(0, original, original);
        // Any other address in the message would start a search.
        let mut request = link.request(proto::LocateRequest { address: original.to_owned() });
        request.metadata_mut().insert(COPY, MetadataValue::try_from(own).map_err(io::Error::other)?);
        let mut client = link.bulk_client().await?;

        let reply = timeout(self.timeouts.limits.election_timeout_max, client.locate(request)).await?;
        reply.map(drop).map_err(|status| failed(&status.message()))
    }

    fn new_link(self: &Arc<Self>, id: u64, listed: &str, address: &str) -> Arc<PeerLink> {
        Arc::new(PeerLink {
            id,
            listed: listed.to_owned(),
            address: address.to_owned(),
            links: self.clone(),
            writes: Arc::default(),
            write_streams: PeerQuestions::default(),
            term_requests: Arc::default(),
            terms: PeerQuestions::default(),
            read_indexes: PeerQuestions::default(),
            state: Arc::default(),
            failing: AtomicBool::new(false),
            is_too_old: AtomicBool::new(false),
        })
    }

    /// The link to a member, whatever its address.
    pub(crate) fn find(&self, id: u64) -> Option<Arc<PeerLink>> {
        self.links.lock().get(&id).cloned()
    }

    /// Updates the links to match this membership.
    pub(crate) fn follow(self: &Arc<Self>, members: &BTreeMap<u64, PeerNode>) {
        self.links.lock().retain(|id, _| members.contains_key(id));
        for (id, member) in members.iter().filter(|(id, _)| **id != self.identity.id()) {
            self.get(*id, &member.address);
        }
    }

    /// Drops all connections.
    pub(crate) fn close(&self) {
        self.links.lock().clear();
    }

    /// Opens the missing connections in the background, so that an election need not wait for them.
    pub(crate) fn keep_connected(&self) {
        for link in self.links.lock().values() {
            if let Ok(mut state) = link.state.clone().try_lock_owned()
                && state.outcome().is_none()
            {
                let link = link.clone();
                spawn(async move { drop(link.prepare(&mut state).await) });
            }
        }
    }

    /// The members whose last connection attempt failed.
    pub(crate) fn failing(&self) -> Vec<u64> {
        self.links.lock().values().filter(|link| link.failing.load(Ordering::Relaxed)).map(|link| link.id).collect()
    }

    /// Resets the retry delay for a member that has just contacted this one.
    pub(crate) fn heard_of(&self, id: u64) {
        let link = self.links.lock().get(&id).cloned();
        // If the link is locked, it is being connected already.
        if let Some(link) = link
            && let Ok(mut state) = link.state.try_lock()
        {
            state.failure = None;
        }
    }
}

/// The connection to one peer.
pub(crate) struct PeerLink {
    pub(crate) id: u64,
    /// The peer's address in the membership, and the one that is dialed.
    listed: String,
    pub(crate) address: String,
    /// Whether the last attempt to connect failed.
    failing: AtomicBool,
    /// Whether the last comparison failed for the peer's release.
    is_too_old: AtomicBool,
    links: Arc<PeerLinks>,
    /// Writes on their way to this peer.
    pub(crate) writes: Arc<ProposalBatches>,
    pub(super) write_streams: PeerQuestions<proto::ProposeManyRequest, proto::ProposeReply>,
    /// The requests that confirm reads; one is on its way at a time.
    pub(crate) term_requests: Arc<CoalescedRequests>,
    terms: PeerQuestions<proto::TermRequest, proto::TermReply>,
    read_indexes: PeerQuestions<proto::ReadIndexRequest, proto::ReadIndexReply>,
    /// Locked while connecting, so that only one connection is opened.
    state: Arc<tokio::sync::Mutex<LinkState>>,
}

#[derive(Default)]
struct LinkState {
    channel: Option<GrpcChannel>,
    /// The last attempt to connect, if it failed.
    failure: Option<ConnectFailure>,
    /// This member's term when the timelines were last compared on this connection.
    compared_in: Option<u64>,
}

impl LinkState {
    /// The result of the last attempt to connect; none if it is time for another.
    fn outcome(&self) -> Option<io::Result<&GrpcChannel>> {
        if let Some(channel) = self.channel.as_ref().filter(|channel| !channel.0.is_closed()) {
            return Some(Ok(channel));
        }
        let failure = self.failure.as_ref().filter(|failure| Instant::now() < failure.until)?;
        Some(Err(io::Error::new(io::ErrorKind::NotConnected, failure.text.clone())))
    }
}

struct ConnectFailure {
    text: String,
    backoff: Backoff,
    until: Instant,
}

impl PeerLink {
    /// A client on the shared connection, which is opened if necessary. If this fails, nothing was sent.
    pub(crate) async fn client(self: &Arc<Self>) -> io::Result<Client> {
        let connected = timeout(self.links.timeouts.election(), self.wait_for_client()).await;
        connected.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, format!("{} does not answer", self.address)))?
    }

    async fn wait_for_client(self: &Arc<Self>) -> io::Result<Client> {
        let mut state = self.state.clone().lock_owned().await;
        if let Some(channel) = state.outcome().transpose()?
            && state.compared_in == self.links.forks.as_ref().map(|forks| forks.term())
        {
            return self.unless_diverged(client(channel.clone()));
        }
        // Connects in a task of its own: the caller may have less time than that takes, and the next caller benefits.
        let link = self.clone();
        let connecting = spawn_returning(async move { link.prepare(&mut state).await });
        connecting.await.map_err(io::Error::other)?
    }

    /// Connects if necessary, and compares the timelines.
    async fn prepare(&self, state: &mut LinkState) -> io::Result<Client> {
        let open = state.outcome().transpose()?.cloned();
        let client = match open {
            Some(channel) => client(channel),
            None => self.reconnect(state).await?,
        };
        if let Some(forks) = &self.links.forks {
            let term = forks.term();
            compare(forks, self.id, |request| self.ask_to_compare(client.clone(), request)).await?;
            state.compared_in = Some(term);
        }
        self.unless_diverged(client)
    }

    fn unless_diverged(&self, client: Client) -> io::Result<Client> {
        if self.links.forks.as_ref().is_some_and(|forks| forks.is_diverged_from(self.id)) {
            return Err(failed(&format_args!("member {:016x} at {} is on another timeline", self.id, self.address)));
        }
        Ok(client)
    }

    /// Repeats the comparison in the background, unless one is on its way.
    pub(crate) fn compare_again(self: Arc<Self>) {
        if let Ok(mut state) = self.state.clone().try_lock_owned() {
            spawn(async move { drop(self.prepare(&mut state).await) });
        }
    }

    pub(crate) fn ask_to_compare(&self, mut client: Client, request: proto::CompareRequest) -> CompareCall<'_> {
        Box::pin(async move {
            let limit = self.links.timeouts.limits.election_timeout_max;
            let reply = timeout(limit, client.compare(self.request(request))).await?;
            let checked = self.check_release(&reply);
            let was_too_old = self.is_too_old.swap(checked.is_err(), Ordering::Relaxed);
            if let Err(refusal) = checked {
                TOO_OLD.note(&self.address, &refusal);
                if !was_too_old {
                    tracing::error!("{refusal}");
                }
                return Err(failed(&refusal));
            }
            reply.map(Response::into_inner).map_err(|status| self.failed(&status))
        })
    }

    /// Every release that may run beside this one knows the comparison.
    fn check_release(&self, reply: &Result<Response<proto::CompareReply>, Status>) -> Result<(), TooOld> {
        let server = format!("the server at {}", self.address);
        match reply {
            Ok(reply) => Release::of_peer(&reply.get_ref().version).check(server),
            Err(status) if status.code() == Code::Unimplemented => Err(TooOld(server)),
            Err(_) => Ok(()),
        }
    }

    async fn reconnect(&self, state: &mut LinkState) -> io::Result<Client> {
        state.compared_in = None;
        let connected = self.connect().await;
        match (&connected, self.failing.swap(connected.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => tracing::warn!(address = self.address, %error, "cannot connect to another server"),
            (Ok(_), true) => tracing::info!(address = self.address, "connected to the other server again"),
            _ => {}
        }
        match connected {
            Ok(channel) => {
                state.channel = Some(channel.clone());
                state.failure = None;
                Ok(client(channel))
            }
            Err(error) => {
                let mut backoff =
                    state.failure.take().map_or(Backoff::new(RETRY_FIRST, RETRY_MAX), |last| last.backoff);
                let text = format!("cannot reach member {:016x} at {}: {error}", self.id, self.address);
                state.failure =
                    Some(ConnectFailure { text: text.clone(), until: Instant::now() + backoff.next_delay(), backoff });
                Err(io::Error::new(error.kind(), text))
            }
        }
    }

    /// Asks for the peer's term.
    pub(crate) async fn term(&self, mut client: Client) -> Result<u64, Status> {
        let open = |questions| async move { client.terms(self.request(questions)).await.map(Response::into_inner) };
        Ok(self.terms.ask(proto::TermRequest {}, open).await?.term)
    }

    /// Asks the peer, which leads, for the index that a read has to wait for.
    pub(crate) async fn read_index(&self, mut client: Client, term: u64) -> Result<proto::ReadIndexReply, Status> {
        let open =
            |questions| async move { client.read_indexes(self.request(questions)).await.map(Response::into_inner) };
        self.read_indexes.ask(proto::ReadIndexRequest { term }, open).await
    }

    /// A client on a separate connection, for large transfers.
    pub(crate) async fn bulk_client(&self) -> io::Result<Client> {
        Ok(client(self.connect().await?))
    }

    /// Opens a plain connection, which the peer's kernel accepts or refuses.
    pub(crate) async fn dial(&self) -> io::Result<Box<dyn PeerStream>> {
        if self.address.is_empty() {
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, "its address is not known"));
        }
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "it does not answer");
        let limit = DIAL_TIMEOUT.max(self.links.timeouts.election() / 2);
        timeout(limit, self.links.dial.dial(self.id, &self.address)).await.map_err(late)?
    }

    async fn connect(&self) -> io::Result<GrpcChannel> {
        let timeouts = &self.links.timeouts;
        let limit = timeouts.limits.election_timeout_max;
        let begun = Instant::now();
        let stream = self.dial().await?;
        let dialed = begun.elapsed();
        let name = ServerName::try_from(PEER_SERVER_NAME).map_err(io::Error::other)?;
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "its port is open, but its process does not answer");
        let stream = timeout(limit, self.links.tls.connect(name, stream)).await.map_err(late)??;
        // Both steps take a round trip. The longer one may include the end of an outage.
        timeouts.observe(dialed.min(begun.elapsed() - dialed));
        let stream = ReadTimeoutStream::new(stream, timeouts.clone());
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(limit)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let id = self.id;
        // Ends with the last client and the last stream, or when the peer disconnects.
        spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, member = format!("{id:016x}"), "a connection broke");
            }
        });
        Ok(GrpcChannel(sender))
    }

    /// A request whose metadata name the sender, the recipient, their cluster, and the newest membership that includes
    /// the sender.
    pub(crate) fn request<T>(&self, message: T) -> tonic::Request<T> {
        let identity = &self.links.identity;
        let mut request = tonic::Request::new(message);
        let metadata = request.metadata_mut();
        let cluster = identity.cluster().unwrap_or(0);
        let numbers = [(CLUSTER, cluster), (FROM, identity.id()), (TO, self.id)];
        let numbers = numbers.map(|(key, value)| (key, format!("{value:016x}")));
        let listed = identity.listed().map(|place| (LISTED, wire::place(&place)));
        for (key, value) in numbers.into_iter().chain(listed) {
            // Hexadecimal digits and points are always valid.
            if let Ok(value) = MetadataValue::try_from(value) {
                metadata.insert(key, value);
            }
        }
        request
    }

    /// Records what an error says about this member's standing, and converts it for openraft.
    pub(crate) fn failed(&self, status: &Status) -> io::Error {
        if let Some(place) = status.metadata().get(REMOVED).and_then(|value| wire::read_place(value.to_str().ok()?)) {
            self.links.identity.note_unlisted(place);
        }
        if status.metadata().contains_key(REPLACED) {
            self.links.identity.note_outdated(Verdict::Replaced);
        }
        failed(&format_args!("member {:016x} at {}: {}", self.id, self.address, status.message()))
    }
}

fn client(channel: GrpcChannel) -> Client {
    PeerClient::with_origin(channel, Uri::from_static("https://coracle-peer"))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn failed(text: &dyn Display) -> io::Error {
    io::Error::other(text.to_string())
}
