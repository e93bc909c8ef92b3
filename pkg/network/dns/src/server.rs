//! The DNS protocol: from a query to its response.
//! See <https://www.rfc-editor.org/rfc/rfc1035>.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use parking_lot::RwLock;
use tokio::sync::{Semaphore, watch};

use crate::custom::CustomRules;
use crate::exchange::Transport;
use crate::forward::{Forwarder, Question, UDP_PAYLOAD};
use crate::metrics;
use crate::zone::{Answer, ClusterData, Zone};

/// The number of queries waiting for a resolver, and of TCP connections; any beyond that are refused.
const FORWARDED_MAX: u16 = 1_500;
const CONNECTIONS_MAX: u16 = 256;
/// The size limit of a UDP response to a client without EDNS.
const UDP_PLAIN: u16 = 512;
/// The number of aliases followed within the cluster.
const ALIASES_MAX: usize = 8;

pub struct Server<C> {
    zone: Zone,
    cluster: C,
    forwarder: Forwarder,
    custom: RwLock<CustomRules>,
    is_confined: watch::Receiver<bool>,
    pub(crate) forwarded: Arc<Semaphore>,
    pub(crate) connections: Arc<Semaphore>,
    /// Rotates the order of the records, so that clients that use the first one are spread out.
    turn: AtomicUsize,
}

/// The first step of a response: complete, or waiting for a resolver.
pub(crate) enum LocalOutcome {
    Done(Message),
    /// The records so far, and the query for the rest.
    Forward {
        response: Message,
        question: Question,
    },
}

/// How a query has arrived.
#[derive(Clone, Copy)]
pub(crate) struct QueryArrival {
    at: Instant,
    transport: Transport,
    size: usize,
    /// The size limit of the response.
    limit: u16,
}

impl QueryArrival {
    /// Encodes the response to the query, and counts both.
    pub(crate) fn encode(&self, response: &Message) -> Option<Vec<u8>> {
        let bytes = encode(response, self.limit)?;
        metrics::answered(response, self.transport, [self.size, bytes.len()], self.at.elapsed());
        Some(bytes)
    }
}

impl<C: ClusterData> Server<C> {
    pub fn new(zone: Zone, cluster: C, forwarder: Forwarder) -> Self {
        let forwarded = Arc::new(Semaphore::new(FORWARDED_MAX.into()));
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX.into()));
        let is_confined = watch::channel(false).1;
        Self {
            zone,
            cluster,
            forwarder,
            custom: RwLock::default(),
            is_confined,
            forwarded,
            connections,
            turn: AtomicUsize::new(0),
        }
    }

    /// While `is_confined` is true, a name that only a resolver could know does not exist.
    #[must_use]
    pub fn confined_while(self, is_confined: watch::Receiver<bool>) -> Self {
        Self { is_confined, ..self }
    }

    /// Replaces the user's stub domains, hosts and rewrites.
    pub fn customize(&self, custom: CustomRules) {
        *self.custom.write() = custom;
    }

    /// Waits until no query waits for a resolver, and no connection is open.
    pub(crate) async fn drained(&self) {
        drop(self.forwarded.acquire_many(FORWARDED_MAX.into()).await);
        drop(self.connections.acquire_many(CONNECTIONS_MAX.into()).await);
    }

    /// The response to a query, cut to the size that its transport allows. `None` for messages that get no response.
    pub async fn respond(&self, query: &[u8], udp: bool) -> Option<Vec<u8>> {
        let (first, arrival) = self.start(query, udp)?;
        let response = match first {
            LocalOutcome::Done(response) => response,
            LocalOutcome::Forward { response, question } => self.finish(response, question).await,
        };
        arrival.encode(&response)
    }

    /// Parses a query and answers it as far as possible without a resolver. `None` for messages that get no response.
    pub(crate) fn start(&self, bytes: &[u8], udp: bool) -> Option<(LocalOutcome, QueryArrival)> {
        let transport = if udp { Transport::Udp } else { Transport::Tcp };
        let arrival = QueryArrival { at: Instant::now(), transport, size: bytes.len(), limit: UDP_PLAIN };
        let request = match Message::from_vec(bytes) {
            Ok(request) => request,
            Err(_) => {
                let id = u16::from_be_bytes([*bytes.first()?, *bytes.get(1)?]);
                // Never respond to a response: two servers could keep each other busy forever.
                if bytes.get(2)? & 0x80 != 0 {
                    return None;
                }
                return Some((
                    LocalOutcome::Done(Message::error_msg(id, OpCode::Query, ResponseCode::FormErr)),
                    arrival,
                ));
            }
        };
        if request.metadata.message_type != MessageType::Query {
            return None;
        }
        let payload = request.edns.as_ref().map_or(UDP_PLAIN, |edns| edns.max_payload().clamp(UDP_PLAIN, UDP_PAYLOAD));
        let limit = if udp { payload } else { u16::MAX };
        Some((self.answer(&request), QueryArrival { limit, ..arrival }))
    }

    fn answer(&self, request: &Message) -> LocalOutcome {
        let mut response = Message::response(request.metadata.id, request.metadata.op_code);
        response.metadata.recursion_desired = request.metadata.recursion_desired;
        response.metadata.recursion_available = true;
        response.queries.clone_from(&request.queries);
        if let Some(asked) = &request.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(UDP_PAYLOAD).set_dnssec_ok(asked.flags().dnssec_ok);
            response.set_edns(edns);
            if asked.version() > 0 {
                response.metadata.response_code = ResponseCode::BADVERS;
                return LocalOutcome::Done(response);
            }
        }
        let refused = match (request.metadata.op_code, &request.queries[..]) {
            (OpCode::Query, [query]) if query.query_class == DNSClass::IN && !is_transfer(query.query_type) => None,
            (OpCode::Query, [_]) => Some(ResponseCode::Refused),
            (OpCode::Query, _) => Some(ResponseCode::FormErr),
            _ => Some(ResponseCode::NotImp),
        };
        if let Some(code) = refused {
            response.metadata.response_code = code;
            return LocalOutcome::Done(response);
        }
        let name = request.queries[0].name.clone();
        let kind = request.queries[0].query_type;
        let target = self.custom.read().rewritten(&name);
        let Some(target) = target else { return self.look_up(response, name, kind) };
        let mut first = self.look_up(response, target.clone(), kind);
        // Clients accept only records with the name that they asked for.
        let (LocalOutcome::Done(response) | LocalOutcome::Forward { response, .. }) = &mut first;
        response
            .answers
            .iter_mut()
            .filter(|record| record.name == target)
            .for_each(|record| record.name.clone_from(&name));
        first
    }

    /// Looks at the user's hosts, the cluster's domain and the names of nodes.
    fn resolve(&self, name: &Name, kind: RecordType) -> Answer {
        let custom = self.custom.read();
        if let Some(addresses) = custom.host(name) {
            return Answer::of_host(name, kind, addresses);
        }
        match self.zone.resolve(&self.cluster, name, kind) {
            Answer::Foreign => match self.cluster.node(name.to_lowercase().to_ascii().trim_end_matches('.')) {
                Some(addresses) if matches!(kind, RecordType::A | RecordType::AAAA) => {
                    Answer::of_host(name, kind, &addresses)
                }
                _ if *self.is_confined.borrow() || matches!(custom.resolvers(name), Some(None)) => Answer::NoSuchName,
                _ => Answer::Foreign,
            },
            answer => answer,
        }
    }

    /// Answers from the zone, following aliases within it.
    fn look_up(&self, mut response: Message, mut name: Name, kind: RecordType) -> LocalOutcome {
        let dnssec = response.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
        for _ in 0..ALIASES_MAX {
            match self.resolve(&name, kind) {
                Answer::Records { mut answers, additionals } => {
                    response.metadata.authoritative = true;
                    self.rotate(&mut answers);
                    if answers.is_empty() {
                        response.add_authority(self.zone.soa());
                    }
                    response.answers.append(&mut answers);
                    response.additionals.extend(additionals);
                    return LocalOutcome::Done(response);
                }
                Answer::NoSuchName => {
                    response.metadata.authoritative = true;
                    response.metadata.response_code = ResponseCode::NXDomain;
                    response.add_authority(self.zone.soa());
                    return LocalOutcome::Done(response);
                }
                Answer::Alias { record, target } => {
                    response.metadata.authoritative = true;
                    response.answers.push(*record);
                    name = target;
                }
                Answer::Foreign => {
                    return LocalOutcome::Forward {
                        response,
                        question: Question { name: name.to_lowercase(), kind, dnssec },
                    };
                }
                Answer::NotReady => break,
            }
        }
        LocalOutcome::Done(failure(response))
    }

    fn rotate(&self, answers: &mut [Record]) {
        if answers.len() > 1 {
            answers.rotate_left(self.turn.fetch_add(1, Ordering::Relaxed) % answers.len());
        }
    }

    pub(crate) async fn finish(&self, mut response: Message, question: Question) -> Message {
        let forwarder = self.custom.read().resolvers(&question.name).flatten().unwrap_or(&self.forwarder).clone();
        // Unless an alias leads there, the forwarded name stands for the one in the query.
        let forwarded = response.answers.is_empty().then(|| question.name.clone());
        match forwarder.resolve(question).await {
            Ok(answer) => {
                // The name is spelled as in this client's query, even if the response was requested by another.
                let spelled = response.queries.first().map(|q| q.name.clone());
                let respell = |mut record: Record| {
                    if let Some(name) = spelled.as_ref().filter(|_| forwarded.as_ref() == Some(&record.name)) {
                        record.name.clone_from(name);
                    }
                    record
                };
                response.metadata.response_code = answer.metadata.response_code;
                response.metadata.truncation = answer.metadata.truncation;
                response.metadata.authentic_data = answer.metadata.authentic_data;
                response.answers.extend(answer.answers.iter().cloned().map(respell));
                response.authorities.extend(answer.authorities.iter().cloned());
                response.additionals.extend(answer.additionals.iter().cloned());
                response
            }
            Err(code) => {
                let mut response = failure(response);
                response.metadata.response_code = code;
                response
            }
        }
    }
}

fn is_transfer(kind: RecordType) -> bool {
    matches!(kind, RecordType::AXFR | RecordType::IXFR)
}

/// Turns a query into the response `SERVFAIL`.
pub(crate) fn failure(mut response: Message) -> Message {
    response.metadata.response_code = ResponseCode::ServFail;
    response.answers.clear();
    response.authorities.clear();
    response.additionals.clear();
    response
}

/// Encodes a response. If it is too large, it loses its optional parts first and then its last records, and is marked
/// as truncated so that clients retry over TCP. Some never do (musl before 1.2.4) and use the records that are there.
fn encode(response: &Message, limit: u16) -> Option<Vec<u8>> {
    const RECORD_BYTES_MIN: usize = 11;
    // A large headless Service has far more records than a datagram could take, and need not be encoded to see that.
    let records_max = usize::from(limit) / RECORD_BYTES_MIN;
    let fitting = |message: &Message| {
        let bytes = (message.answers.len() <= records_max).then(|| message.to_vec())?.ok()?;
        (bytes.len() <= usize::from(limit)).then_some(bytes)
    };
    if let Some(whole) = fitting(response) {
        return Some(whole);
    }
    let mut shorter = response.clone();
    shorter.answers.truncate(records_max + 1);
    shorter.additionals.clear();
    if !shorter.answers.is_empty() {
        shorter.authorities.clear();
    }
    if let Some(enough) = fitting(&shorter) {
        return Some(enough);
    }
    shorter.metadata.truncation = true;
    shorter.authorities.clear();
    let answers = std::mem::take(&mut shorter.answers);
    let mut first = |count: usize| {
        shorter.answers = answers[..count].to_vec();
        fitting(&shorter)
    };
    let mut most = 0;
    let mut too_many = answers.len();
    while too_many - most > 1 {
        let middle = most.midpoint(too_many);
        if first(middle).is_some() {
            most = middle;
        } else {
            too_many = middle;
        }
    }
    first(most)
}
