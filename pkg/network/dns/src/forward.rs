//! Forwards queries for all other names to the host's resolvers, with a short-lived cache.
//!
//! Equal queries in flight share one response. This also ends loops: a query that comes back to us through a resolver
//! waits for itself, and both end with the timeout.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::resolv_conf::ResolvConf;
use component_base::task;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RData;
use parking_lot::Mutex;
use tokio::sync::watch;

pub use crate::exchange::{Question, UDP_PAYLOAD};
use crate::metrics;
use crate::resolver::{self, Resolver};

/// The longest time that a response is cached, and the size of the cache.
const TTL_MAX: u32 = 30;
const CACHE_MAX: usize = 10_000;
/// The number of queries in flight.
const IN_FLIGHT_MAX: usize = 1_000;
/// The same limit as in the C library.
const RESOLVERS_MAX: usize = 3;
const PORT: u16 = 53;
/// Resolvers that nobody has needed for this long have no fault, as on a machine that is offline on purpose.
const UNUSED_AFTER: Duration = Duration::from_mins(5);

type Outcome = Result<Arc<Message>, ResponseCode>;

struct CachedResponse {
    message: Arc<Message>,
    since: Instant,
    until: Instant,
}

impl CachedResponse {
    fn new(message: Arc<Message>, since: Instant, until: Instant) -> Self {
        metrics::cache_entries(&message).inc();
        Self { message, since, until }
    }
}

impl Drop for CachedResponse {
    fn drop(&mut self) {
        metrics::cache_entries(&self.message).dec();
    }
}

#[derive(Default)]
struct ForwarderState {
    cache: HashMap<Question, CachedResponse>,
    in_flight: HashMap<Question, Shared<BoxFuture<'static, Outcome>>>,
    resolvers: Vec<Resolver>,
    /// The servers of other nodes, which are asked first while the resolvers fail.
    detour: Vec<Resolver>,
    last_query: Option<Instant>,
}

/// Forwards queries to the host's resolvers. Cheap to clone.
#[derive(Clone)]
pub struct Forwarder {
    /// `None` if the resolvers are fixed.
    resolv_conf: Option<Arc<PathBuf>>,
    own: Arc<[IpAddr]>,
    state: Arc<Mutex<ForwarderState>>,
    /// The first query that has failed since the resolvers last gave an answer.
    failed: watch::Sender<Option<Question>>,
}

impl Forwarder {
    /// Reads the resolvers from `resolv_conf`, except `own`: the addresses of this server.
    pub fn new(resolv_conf: PathBuf, own: Vec<IpAddr>) -> Self {
        Self {
            resolv_conf: Some(Arc::new(resolv_conf)),
            own: own.into(),
            state: Arc::default(),
            failed: watch::Sender::default(),
        }
    }

    /// Uses only these resolvers.
    pub fn to(resolvers: &[SocketAddr]) -> Self {
        let state = ForwarderState {
            resolvers: resolvers.iter().copied().map(Resolver::new).collect(),
            ..ForwarderState::default()
        };
        Self {
            resolv_conf: None,
            own: Arc::default(),
            state: Arc::new(Mutex::new(state)),
            failed: watch::Sender::default(),
        }
    }

    /// The response code and the records, with their remaining time to live.
    pub async fn resolve(&self, question: Question) -> Outcome {
        let now = Instant::now();
        let (flight, mine) = {
            let mut state = self.state.lock();
            let cached = state.cache.get(&question).filter(|known| known.until > now);
            metrics::looked_up(cached.map(|known| &*known.message));
            if let Some(known) = cached {
                return Ok(aged(known, now));
            }
            match state.in_flight.get(&question) {
                Some(flight) => (flight.clone(), false),
                None if state.in_flight.len() >= IN_FLIGHT_MAX => {
                    metrics::rejected();
                    return Err(ResponseCode::ServFail);
                }
                None => {
                    let resolvers = [state.detour.clone(), self.resolvers(&mut state)].concat();
                    let flight = ask_all(resolvers, question.clone()).boxed().shared();
                    state.in_flight.insert(question.clone(), flight.clone());
                    (flight, true)
                }
            }
        };
        if !mine {
            return flight.await;
        }
        // On a separate task, so that the entry is cleared even if the client goes away.
        let forwarder = self.clone();
        let task = task::spawn_returning(async move {
            let outcome = flight.await;
            forwarder.finish(question, &outcome);
            outcome
        });
        task.await.unwrap_or(Err(ResponseCode::ServFail))
    }

    pub(crate) fn failures(&self) -> watch::Receiver<Option<Question>> {
        self.failed.subscribe()
    }

    /// Asks the host's resolvers past the cache and the detour. Returns their addresses.
    pub(crate) async fn probe(&self, question: &Question) -> Vec<IpAddr> {
        let resolvers = self.resolvers(&mut self.state.lock());
        let addresses: Vec<IpAddr> = resolvers.iter().map(|resolver| resolver.address().ip()).collect();
        let is_unused = self.state.lock().last_query.is_none_or(|at| at.elapsed() > UNUSED_AFTER);
        if is_unused || addresses.is_empty() || !is_failure(&ask_all(resolvers, question.clone()).await) {
            self.note(question, false);
        }
        addresses
    }

    pub(crate) fn set_detour(&self, servers: Vec<SocketAddr>) {
        let mut state = self.state.lock();
        if !state.detour.iter().map(Resolver::address).eq(servers.iter().copied()) {
            state.detour = servers.into_iter().map(Resolver::new).collect();
        }
    }

    fn note(&self, question: &Question, has_failed: bool) {
        if self.failed.borrow().is_some() != has_failed {
            self.failed.send_replace(has_failed.then(|| question.clone()));
        }
    }

    fn finish(&self, question: Question, outcome: &Outcome) {
        let mut state = self.state.lock();
        state.in_flight.remove(&question);
        state.last_query = Some(Instant::now());
        if state.detour.is_empty() {
            self.note(&question, is_failure(outcome) && !state.resolvers.is_empty());
        }
        let Ok(message) = outcome else { return };
        let Some(seconds) = keep_for(message).filter(|seconds| *seconds > 0) else { return };
        let now = Instant::now();
        if state.cache.len() >= CACHE_MAX {
            state.cache.retain(|_, known| known.until > now);
            if state.cache.len() >= CACHE_MAX {
                state.cache.clear();
            }
        }
        let until = now + Duration::from_secs(seconds.into());
        state.cache.insert(question, CachedResponse::new(message.clone(), now, until));
    }

    /// The resolvers that the host's configuration names now. The file's time would not show every change: a link may lead
    /// to another file of the same age, and an interface may get another number.
    fn resolvers(&self, state: &mut ForwarderState) -> Vec<Resolver> {
        let named = self.resolv_conf.as_ref().map(|path| read_resolvers(path, &self.own));
        if let Some(named) =
            named.filter(|named| !state.resolvers.iter().map(Resolver::address).eq(named.iter().copied()))
        {
            let known = |address| state.resolvers.iter().find(|resolver| resolver.address() == address).cloned();
            state.resolvers =
                named.into_iter().map(|address| known(address).unwrap_or_else(|| Resolver::new(address))).collect();
            // Those of a VPN know other names.
            state.cache.clear();
        }
        state.resolvers.clone()
    }
}

/// A local stub, such as systemd-resolved, answers `SERVFAIL` if its own resolvers are dead.
fn is_failure(outcome: &Outcome) -> bool {
    !outcome.as_ref().is_ok_and(|message| message.metadata.response_code != ResponseCode::ServFail)
}

fn read_resolvers(path: &Path, own: &[IpAddr]) -> Vec<SocketAddr> {
    let servers = ResolvConf::read_or_problem(path).unwrap_or_default().servers;
    let resolvers = parse_resolvers(&servers, own, index_of);
    if resolvers.is_empty() && client::should_log("no resolver") {
        tracing::warn!(file = %path.display(), "no resolver configured; pods can resolve only names of the cluster");
    }
    resolvers
}

/// The number of a network interface.
fn index_of(interface: &str) -> Option<u32> {
    let text = std::fs::read_to_string(Path::new("/sys/class/net").join(interface).join("ifindex")).ok()?;
    text.trim().parse().ok()
}

fn parse_resolvers(servers: &[String], own: &[IpAddr], index_of: impl Fn(&str) -> Option<u32>) -> Vec<SocketAddr> {
    let named = servers.iter().filter_map(|address| {
        match address.split_once('%') {
            // Routers announce themselves with an address that is valid on one link only.
            Some((address, interface)) => {
                let scope = interface.parse().ok().or_else(|| index_of(interface))?;
                Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, scope).into())
            }
            None => Some(SocketAddr::new(address.parse().ok()?, PORT)),
        }
    });
    named.filter(|resolver: &SocketAddr| !own.contains(&resolver.ip())).take(RESOLVERS_MAX).collect()
}

/// How long a response may be cached: the shortest time to live or, for names that do not exist, the time given by the
/// SOA.
fn keep_for(message: &Message) -> Option<u32> {
    if message.metadata.truncation {
        return None;
    }
    let shortest = match message.metadata.response_code {
        ResponseCode::NoError if !message.answers.is_empty() => message.answers.iter().map(|r| r.ttl).min(),
        ResponseCode::NoError | ResponseCode::NXDomain => message.authorities.iter().find_map(|r| match &r.data {
            RData::SOA(soa) => Some(r.ttl.min(soa.minimum)),
            _ => None,
        }),
        _ => None,
    };
    shortest.map(|ttl| ttl.min(TTL_MAX))
}

fn aged(known: &CachedResponse, now: Instant) -> Arc<Message> {
    let age = u32::try_from((now - known.since).as_secs()).unwrap_or(u32::MAX);
    if age == 0 {
        return known.message.clone();
    }
    let mut message = known.message.as_ref().clone();
    let Message { answers, authorities, additionals, .. } = &mut message;
    for record in answers.iter_mut().chain(authorities).chain(additionals) {
        record.ttl = record.ttl.saturating_sub(age);
    }
    Arc::new(message)
}

async fn ask_all(resolvers: Vec<Resolver>, question: Question) -> Outcome {
    resolver::ask_all(resolvers, &question).await.map(Arc::new).ok_or(ResponseCode::ServFail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolvers_are_read_as_libc_reads_them() {
        let text = "# nameserver 9.9.9.9\nsearch a b\nnameserver 10.43.0.10\nnameserver 192.0.2.1\nnameserver fe80::1%eth0\n\
                    nameserver nonsense\nnameserver fe80::2%gone\nnameserver 192.0.2.2\nnameserver 192.0.2.3\n";
        let own = ["10.43.0.10".parse().unwrap()];
        let index_of = |interface: &str| (interface == "eth0").then_some(7);
        let servers = ResolvConf::parse(text).servers;
        let resolvers: Vec<_> = parse_resolvers(&servers, &own, index_of).iter().map(ToString::to_string).collect();
        assert_eq!(resolvers, ["192.0.2.1:53", "[fe80::1%7]:53", "192.0.2.2:53"], "never ourselves");
    }

    #[test]
    fn a_comment_in_latin_1_costs_no_resolver() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"nameserver 192.0.2.1\n# B\xfcro\n").unwrap();
        assert_eq!(read_resolvers(file.path(), &[]), [SocketAddr::from(([192, 0, 2, 1], PORT))]);
    }
}
