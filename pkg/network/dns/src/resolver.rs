//! The health of resolvers, and the order in which they are asked.
//!
//! As in CoreDNS' plugin `forward`, a query without a response starts probes, which go on until the resolver answers. Any
//! response counts, also a refusal. Only a failed probe marks the resolver as down, because one name may just be slow.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use component_base::task;
use futures::FutureExt as _;
use futures::future::select_ok;
use hickory_proto::op::{Message, ResponseCode};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use crate::exchange::{self, Question, Transport};
use crate::metrics;

/// The timeouts for one query, for a probe, and for all resolvers together.
const TRY_LIMIT: Duration = Duration::from_secs(2);
const PROBE_LIMIT: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(5);
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// Clones share their health, and probes end with the last one.
#[derive(Clone)]
pub struct Resolver {
    udp: Arc<ResolverChannel>,
    tcp: Arc<ResolverChannel>,
}

impl Resolver {
    pub fn new(address: SocketAddr) -> Self {
        let channel = |transport| {
            Arc::new(ResolverChannel {
                address,
                transport,
                is_down: watch::Sender::new(false),
                prober: Arc::new(Semaphore::new(1)),
            })
        };
        Self { udp: channel(Transport::Udp), tcp: channel(Transport::Tcp) }
    }

    pub fn address(&self) -> SocketAddr {
        self.udp.address
    }

    async fn ask(&self, question: &Question, edns: bool) -> std::io::Result<Message> {
        if self.udp.is_down() {
            // Some networks let only TCP through.
            let both = [&self.udp, &self.tcp].map(|channel| channel.ask(question, edns).boxed());
            return Ok(select_ok(both).await?.0);
        }
        self.udp.ask(question, edns).await
    }
}

/// One transport to one resolver.
struct ResolverChannel {
    address: SocketAddr,
    transport: Transport,
    is_down: watch::Sender<bool>,
    /// The task that probes holds the only permit.
    prober: Arc<Semaphore>,
}

impl ResolverChannel {
    fn is_down(&self) -> bool {
        *self.is_down.borrow()
    }

    fn set_down(&self, is_down: bool) {
        let Self { address, transport, .. } = self;
        if self.is_down.send_replace(is_down) == is_down || !client::should_log((address, *transport as u8, is_down)) {
            return;
        }
        match is_down {
            true => tracing::warn!(%address, ?transport, "a resolver does not answer; the node asks the others first"),
            false => tracing::info!(%address, ?transport, "a resolver answers again"),
        }
    }

    async fn ask_within(&self, limit: Duration, question: &Question, edns: bool) -> std::io::Result<Message> {
        let answer = timeout(limit, exchange::ask(self.address, self.transport, question, edns)).await??;
        self.set_down(false);
        Ok(answer)
    }

    async fn ask(self: &Arc<Self>, question: &Question, edns: bool) -> std::io::Result<Message> {
        let begun = Instant::now();
        let outcome = self.ask_within(TRY_LIMIT, question, edns).await;
        if let Ok(answer) = &outcome {
            metrics::resolver_answered(self.address, answer, begun.elapsed());
        }
        outcome.inspect_err(|error| {
            tracing::debug!(resolver = %self.address, name = %question.name, %error, "no answer");
            if let Ok(permit) = self.prober.clone().try_acquire_owned() {
                task::spawn(probe(Arc::downgrade(self), question.clone()).map(|()| drop(permit)));
            }
        })
    }
}

/// Some routers ignore queries for the root, so every other probe repeats the query that failed.
async fn probe(channel: Weak<ResolverChannel>, failed: Question) {
    let root = Question::for_root();
    for question in [&root, &failed].into_iter().cycle() {
        let Some(channel) = channel.upgrade() else { return };
        if channel.ask_within(PROBE_LIMIT, question, true).await.is_ok() {
            return;
        }
        metrics::probe_failed(channel.address);
        channel.set_down(true);
        tokio::time::sleep(PROBE_PAUSE).await;
        if !channel.is_down() {
            return;
        }
    }
}

/// Asks the resolvers in their order, but those that are down last. Without a complete answer, returns a truncated one, or
/// else a refusal.
pub async fn ask_all(mut resolvers: Vec<Resolver>, question: &Question) -> Option<Message> {
    resolvers.sort_by_cached_key(|resolver| resolver.udp.is_down().then(|| resolver.tcp.is_down()));
    if resolvers.first().is_some_and(|best| best.udp.is_down() && best.tcp.is_down()) {
        metrics::found_all_down();
    }

    let mut best: Option<Message> = None;
    let asking = async {
        // Two rounds: a datagram may get lost, and some resolvers do not support EDNS.
        let with = |edns: bool| resolvers.iter().map(move |resolver| (resolver, edns));
        for (resolver, edns) in with(true).chain(with(false)) {
            // A refusal does not wait for a resolver that is down.
            if best.is_some() && resolver.udp.is_down() && resolver.tcp.is_down() {
                continue;
            }
            let Ok(answer) = resolver.ask(question, edns).await else { continue };
            let answer = best.insert(answer);
            if is_refusal(answer) {
                continue;
            }
            if answer.metadata.truncation {
                let others = resolvers.iter().filter(|other| other.address() != resolver.address());
                let channels = std::iter::once(resolver).chain(others).map(|resolver| &resolver.tcp).collect();
                complete(answer, channels, question, edns).await;
            }
            return;
        }
    };
    // After a timeout, the best response so far counts.
    let _ = timeout(LIMIT, asking).await;
    best
}

/// Replaces a truncated answer with the first whole one.
async fn complete(answer: &mut Message, channels: Vec<&Arc<ResolverChannel>>, question: &Question, edns: bool) {
    for channel in channels {
        if !channel.is_down()
            && let Ok(whole) = channel.ask(question, edns).await
            && whole.metadata.response_code == answer.metadata.response_code
        {
            *answer = whole;
            return;
        }
    }
}

/// Whether another resolver might know the answer; the C library also continues after these codes.
fn is_refusal(answer: &Message) -> bool {
    let code = answer.metadata.response_code;
    matches!(code, ResponseCode::ServFail | ResponseCode::Refused | ResponseCode::NotImp | ResponseCode::FormErr)
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::A;
    use hickory_proto::rr::{Name, RData, Record, RecordType};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, UdpSocket};

    use super::*;

    /// An answer whose time to live tells who gave it.
    fn answer(query: &[u8], number: u32, is_truncated: bool) -> Vec<u8> {
        let mut answer = Message::from_vec(query).unwrap().into_response();
        answer.add_answer(Record::from_rdata(Name::root(), number, RData::A(A::new(192, 0, 2, 1))));
        answer.metadata.truncation = is_truncated;
        answer.to_vec().unwrap()
    }

    /// A resolver that is silent until its socket is served.
    async fn silent() -> (Resolver, UdpSocket) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        (Resolver::new(socket.local_addr().unwrap()), socket)
    }

    async fn serve(socket: UdpSocket, number: u32, truncates: bool) {
        let mut query = [0; 512];
        while let Ok((size, peer)) = socket.recv_from(&mut query).await {
            socket.send_to(&answer(&query[..size], number, truncates), peer).await.unwrap();
        }
    }

    async fn who_answers(resolvers: &[&Resolver]) -> Option<u32> {
        let question = Question { name: "a.example.".parse().unwrap(), kind: RecordType::A, dnssec: false };
        Some(ask_all(resolvers.iter().copied().cloned().collect(), &question).await?.answers[0].ttl)
    }

    async fn until_down(resolver: &Resolver, wanted: bool) {
        let mut is_down = resolver.udp.is_down.subscribe();
        timeout(Duration::from_secs(30), is_down.wait_for(|is_down| *is_down == wanted)).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_silent_resolver_comes_last_until_it_answers_a_probe() {
        let (first, unserved) = silent().await;
        let (second, socket) = silent().await;
        tokio::spawn(serve(socket, 2, false));
        assert_eq!(who_answers(&[&first, &second]).await, Some(2));
        until_down(&first, true).await;
        tokio::spawn(serve(unserved, 1, false));
        assert_eq!(who_answers(&[&first, &second]).await, Some(2), "nobody asks the first");
        until_down(&first, false).await;
        assert_eq!(who_answers(&[&first, &second]).await, Some(1));
    }

    #[tokio::test]
    async fn tcp_stands_in_for_udp_and_for_another_resolver() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let only_tcp = Resolver::new(listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut query = vec![0; stream.read_u16().await.unwrap().into()];
                stream.read_exact(&mut query).await.unwrap();
                let answer = answer(&query, 2, false);
                stream.write_u16(answer.len().try_into().unwrap()).await.unwrap();
                stream.write_all(&answer).await.unwrap();
            }
        });
        let (truncating, socket) = silent().await;
        tokio::spawn(serve(socket, 1, true));
        assert_eq!(who_answers(&[&truncating, &only_tcp]).await, Some(2));
        who_answers(&[&only_tcp]).await;
        until_down(&only_tcp, true).await;
        assert_eq!(who_answers(&[&only_tcp]).await, Some(2));
    }
}
