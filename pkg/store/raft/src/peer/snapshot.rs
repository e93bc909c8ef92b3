//! Sends the whole state to a member that the log no longer reaches, in chunks of whole records, ordered by key.
//!
//! The sender keeps the state it began with, so chunk n is the same in every attempt, and after a broken connection the
//! transfer resumes after the last chunk that arrived. Each chunk has a checksum, and the end has one for all of them.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use component_base::backoff::Backoff;
use futures::{Stream, stream};
use mvcc::{Record, SnapshotBuilder, Store};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::links::{Client, PeerLink};
use super::{proto, wire};
use crate::checkpoint::CheckpointMeta;
use crate::directory::unlikely_twice;
use crate::types::{MarkedState, Snapshot, SnapshotMeta, TypeConfig, Vote};

/// A chunk ends with the record that reaches this size.
const CHUNK_BYTES: usize = 256 << 10;
/// If no attempt makes progress for this long, openraft decides whether to start over.
const GIVE_UP: Duration = Duration::from_secs(20);
/// Delays between attempts, doubled after each one without progress.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time limit for one attempt, including writing the state to the receiver's disk.
const ATTEMPT_MAX: Duration = Duration::from_secs(10 * 60);
/// How long an incomplete state is kept after the connection breaks.
pub(crate) const KEEP: Duration = Duration::from_secs(60);

/// Sends a state and returns when it is installed. `find` returns the link to the member, whose address may change.
pub(crate) async fn send(
    find: impl Fn() -> io::Result<Arc<PeerLink>>,
    vote: Vote,
    snapshot: Snapshot,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let outgoing = OutgoingSnapshot::new(vote, snapshot)?;
    let mut there = 0;
    let mut moved = Instant::now();
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
    loop {
        let before = there;
        let tried = async { attempt(&find()?, &outgoing, &mut there).await };
        let error = match tried.await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        if there > before {
            moved = Instant::now();
            backoff.reset();
        }
        if moved.elapsed() > GIVE_UP {
            return Err(error);
        }
        tracing::info!(%error, chunks = there, "sending the state was interrupted, resuming");
        backoff.wait().await;
    }
}

async fn attempt(
    link: &Arc<PeerLink>,
    outgoing: &OutgoingSnapshot,
    there: &mut u64,
) -> io::Result<SnapshotResponse<TypeConfig>> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
    let mut client: Client = link.bulk_client().await?;
    let question = link.request(proto::SnapshotProgressRequest { id: outgoing.header.id });
    let asking = timeout(GIVE_UP, client.snapshot_progress(question));
    let known = asking.await.map_err(late)?.map_err(|status| link.failed(&status))?.into_inner().chunks;
    *there = known;
    let sending = client.snapshot(link.request(outgoing.chunks_from(known)));
    let reply = timeout(ATTEMPT_MAX, sending).await.map_err(late)?.map_err(|status| link.failed(&status))?;
    let vote = wire::read_vote(reply.into_inner().vote).map_err(io::Error::other)?;
    Ok(SnapshotResponse::new(vote))
}

/// A state being sent.
struct OutgoingSnapshot {
    header: proto::SnapshotHeader,
    state: mvcc::Snapshot,
    /// The chunks produced so far.
    made: Arc<Mutex<Vec<SentChunk>>>,
}

/// What is remembered of a chunk.
#[derive(Clone)]
struct SentChunk {
    last_key: Bytes,
    records: u64,
    checksum: u32,
}

impl OutgoingSnapshot {
    fn new(vote: Vote, snapshot: Snapshot) -> io::Result<Self> {
        let MarkedState { state, marks } = snapshot.snapshot;
        let revision = state.revision().get();
        let SnapshotMeta { last_log_id, last_membership } = snapshot.meta;
        let meta = CheckpointMeta { applied: last_log_id, membership: last_membership, revision, marks };
        let header = proto::SnapshotHeader {
            id: unlikely_twice(),
            vote: Some(wire::vote(&vote)),
            revision,
            meta: meta.encode()?.into(),
        };
        Ok(Self { header, state, made: Arc::default() })
    }

    /// The messages from a given chunk on, produced one by one as the receiver accepts them.
    fn chunks_from(&self, first: u64) -> impl Stream<Item = proto::SnapshotChunk> + Send + 'static + use<> {
        let state = self.state.clone();
        let made = self.made.clone();
        let sent = self.header.clone();
        let mut header = Some(sent.clone());
        // The receiver cannot have more chunks than were produced; if it claims to, the transfer starts over.
        let mut number = if first as usize <= made.lock().len() { first } else { 0 };
        let mut done = false;
        stream::iter(std::iter::from_fn(move || {
            if done {
                return None;
            }
            let after = number.checked_sub(1).and_then(|last| Some(made.lock().get(last as usize)?.last_key.clone()));
            let mut message = proto::SnapshotChunk { header: header.take(), number, ..proto::SnapshotChunk::default() };
            if let Some((records, chunk)) = make(&state, after.as_deref()) {
                message.records = records;
                message.checksum = chunk.checksum;
                let mut made = made.lock();
                made.truncate(number as usize);
                made.push(chunk);
                number += 1;
            } else {
                done = true;
                message.end = Some(end(&made.lock(), &sent, &state));
            }
            Some(message)
        }))
    }
}

/// The chunk after a key; none after the last.
fn make(state: &mvcc::Snapshot, after: Option<&[u8]>) -> Option<(Bytes, SentChunk)> {
    let mut out = Vec::new();
    let mut value = Vec::new();
    let mut last = None;
    let mut records = 0;
    for record in state.range(b"", after) {
        value.clear();
        record.encode(&mut value);
        for part in [record.key(), &value] {
            out.put_u32_le(part.len() as u32);
            out.put_slice(part);
        }
        records += 1;
        last = Some(record);
        if out.len() >= CHUNK_BYTES {
            break;
        }
    }
    let last_key = last?.key_bytes();
    let checksum = crc32fast::hash(&out);
    Some((out.into(), SentChunk { last_key, records, checksum }))
}

fn header_checksum(header: &proto::SnapshotHeader) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header.revision.to_le_bytes());
    hasher.update(&header.meta);
    hasher.finalize()
}

fn end(made: &[SentChunk], header: &proto::SnapshotHeader, state: &mvcc::Snapshot) -> proto::SnapshotEnd {
    let mut all = crc32fast::Hasher::new();
    made.iter().for_each(|chunk| all.update(&chunk.checksum.to_le_bytes()));
    proto::SnapshotEnd {
        chunks: made.len() as u64,
        records: made.iter().map(|chunk| chunk.records).sum(),
        checksum: all.finalize(),
        digest: state.digest().to_bytes().to_vec().into(),
        header_checksum: header_checksum(header),
    }
}

/// A state being received, one at a time.
#[derive(Clone, Default)]
pub(crate) struct IncomingSnapshot(Arc<Mutex<SnapshotSlot>>);

#[derive(Default)]
struct SnapshotSlot {
    /// The state that this one is to replace. Their common records are in memory only once.
    own: Option<Arc<Store>>,
    state: Option<PartialSnapshot>,
    /// Incremented with each attempt, so that late messages of earlier ones are rejected.
    attempt: u64,
}

struct PartialSnapshot {
    from: u64,
    header: proto::SnapshotHeader,
    chunks: u64,
    records: u64,
    checksums: crc32fast::Hasher,
    builder: SnapshotBuilder,
    touched: Instant,
}

/// One call that delivers chunks.
pub(crate) struct ChunkReceiver {
    incoming: IncomingSnapshot,
    attempt: u64,
}

/// Why a chunk was rejected. Earlier chunks are kept.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RefusedChunk {
    #[error("a newer attempt to send the state has replaced this one")]
    Superseded,
    #[error("got chunk {0} instead of {1}")]
    OutOfOrder(u64, u64),
    #[error("chunk {0} is damaged")]
    Damaged(u64),
    #[error("the state does not match the checksum at its end")]
    Incomplete,
}

impl IncomingSnapshot {
    pub(crate) fn beside(own: Arc<Store>) -> Self {
        Self(Arc::new(Mutex::new(SnapshotSlot { own: Some(own), ..SnapshotSlot::default() })))
    }

    /// How many chunks of a state have arrived.
    pub(crate) fn progress(&self, from: u64, id: u64) -> u64 {
        let mut slot = self.0.lock();
        // The sender continues from here, so an earlier call that has not noticed its end must not add chunks any more.
        slot.attempt += 1;
        slot.state.as_ref().filter(|state| state.is(from, id)).map_or(0, |state| state.chunks)
    }

    /// Starts a call with the header of its first message.
    pub(crate) fn begin(&self, from: u64, header: proto::SnapshotHeader) -> ChunkReceiver {
        let mut slot = self.0.lock();
        slot.attempt += 1;
        if !slot.state.as_ref().is_some_and(|state| state.is(from, header.id)) {
            slot.state = Some(PartialSnapshot {
                from,
                header,
                chunks: 0,
                records: 0,
                checksums: crc32fast::Hasher::new(),
                builder: SnapshotBuilder::default(),
                touched: Instant::now(),
            });
        }
        ChunkReceiver { incoming: self.clone(), attempt: slot.attempt }
    }

    /// Drops an incomplete state that no sender has resumed.
    pub(crate) fn forget_old(&self) {
        let mut slot = self.0.lock();
        if slot.state.as_ref().is_some_and(|state| state.touched.elapsed() >= KEEP) {
            slot.state = None;
        }
    }
}

impl ChunkReceiver {
    /// Processes a message. After the last one, returns the whole state and its leader's vote.
    pub(crate) fn take(&self, message: &proto::SnapshotChunk) -> Result<Option<(Vote, Snapshot)>, RefusedChunk> {
        let mut slot = self.incoming.0.lock();
        if slot.attempt != self.attempt {
            return Err(RefusedChunk::Superseded);
        }
        let own = slot.own.clone();
        let state = slot.state.as_mut().ok_or(RefusedChunk::Superseded)?;
        if !message.records.is_empty() {
            state.add(message, own.as_deref())?;
        }
        let Some(end) = &message.end else { return Ok(None) };
        let whole = end.chunks == state.chunks
            && end.records == state.records
            && end.checksum == state.checksums.clone().finalize()
            && end.header_checksum == header_checksum(&state.header);
        // Whether complete or not, nothing can be added to it.
        let state = slot.state.take().filter(|_| whole).ok_or(RefusedChunk::Incomplete)?;
        let (vote, snapshot) = state.finish().ok_or(RefusedChunk::Incomplete)?;
        if mvcc::StateDigest::from_bytes(&end.digest) != Some(snapshot.snapshot.state.digest()) {
            return Err(RefusedChunk::Incomplete);
        }
        Ok(Some((vote, snapshot)))
    }
}

impl PartialSnapshot {
    fn is(&self, from: u64, id: u64) -> bool {
        self.from == from && self.header.id == id
    }

    fn add(&mut self, message: &proto::SnapshotChunk, own: Option<&Store>) -> Result<(), RefusedChunk> {
        if message.number != self.chunks {
            return Err(RefusedChunk::OutOfOrder(message.number, self.chunks));
        }
        let damaged = || RefusedChunk::Damaged(message.number);
        if crc32fast::hash(&message.records) != message.checksum {
            return Err(damaged());
        }
        let mut records = Vec::new();
        let mut rest = message.records.clone();
        while !rest.is_empty() {
            let key = part(&mut rest).ok_or_else(damaged)?;
            let value = part(&mut rest).ok_or_else(damaged)?;
            records.push(Record::decode(&key, value).map_err(|_| damaged())?);
        }
        self.chunks += 1;
        self.records += records.len() as u64;
        self.checksums.update(&message.checksum.to_le_bytes());
        self.touched = Instant::now();
        for record in records {
            // Damaged memory may be the reason for this transfer.
            let is_equal = |known: &Arc<Record>| known.digest() == record.digest() && known.is_intact();
            match own.and_then(|own| own.get(record.key())).filter(is_equal) {
                Some(known) => self.builder.share(known),
                None => self.builder.push(record),
            }
        }
        Ok(())
    }

    fn finish(self) -> Option<(Vote, Snapshot)> {
        let meta = CheckpointMeta::decode(&self.header.meta).ok()?;
        let vote = wire::read_vote(self.header.vote).ok()?;
        let snapshot = MarkedState { state: self.builder.finish(self.header.revision), marks: meta.marks };
        let meta = SnapshotMeta { last_log_id: meta.applied, last_membership: meta.membership };
        Some((vote, Snapshot { meta, snapshot }))
    }
}

fn part(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32_le().ok()? as usize;
    (length <= input.len()).then(|| input.split_to(length))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;
    use crate::tests::create;

    fn outgoing(keys: usize) -> OutgoingSnapshot {
        let store = mvcc::Store::new(mvcc::HistoryLimits::default());
        for number in 0..keys {
            store.apply(&create(&format!("/k/{number:03}"), 10_000), Instant::now());
        }
        OutgoingSnapshot::new(
            Vote::new_committed(3, 1),
            Snapshot {
                meta: SnapshotMeta::default(),
                snapshot: MarkedState { state: store.snapshot(), marks: Default::default() },
            },
        )
        .unwrap()
    }

    fn messages(outgoing: &OutgoingSnapshot, from: u64) -> Vec<proto::SnapshotChunk> {
        futures::executor::block_on(outgoing.chunks_from(from).collect())
    }

    fn header(message: &proto::SnapshotChunk) -> proto::SnapshotHeader {
        message.header.clone().unwrap()
    }

    #[test]
    fn a_state_arrives_whole_however_often_the_connection_breaks() {
        for keys in [0, 1, 26, 27, 100] {
            let outgoing = outgoing(keys);
            let incoming = IncomingSnapshot::default();
            let mut arrived = None;
            for _ in 0..100 {
                let from = incoming.progress(1, outgoing.header.id);
                let all = messages(&outgoing, from);
                let receiving = incoming.begin(1, header(&all[0]));
                // One message per connection.
                arrived = receiving.take(&all[0]).unwrap();
                if arrived.is_some() {
                    break;
                }
            }
            let (vote, snapshot) = arrived.expect("it finishes");
            assert_eq!(vote, Vote::new_committed(3, 1));
            assert_eq!(snapshot.snapshot.state.revision(), outgoing.state.revision());
            let keys_of = |state: &mvcc::Snapshot| state.range(b"", None).map(|r| r.key_bytes()).collect::<Vec<_>>();
            assert_eq!(keys_of(&snapshot.snapshot.state), keys_of(&outgoing.state));
            assert_eq!(snapshot.snapshot.state.len(), keys);
        }
    }

    #[test]
    fn damage_and_gaps_are_refused_and_what_came_before_stays() {
        let outgoing = outgoing(100);
        let all = messages(&outgoing, 0);
        let incoming = IncomingSnapshot::default();
        let receiving = incoming.begin(1, header(&all[0]));
        assert!(matches!(receiving.take(&all[0]), Ok(None)));
        let mut bad = all[1].clone();
        let mut bytes = bad.records.to_vec();
        bytes[77] ^= 1;
        bad.records = bytes.into();
        assert!(matches!(receiving.take(&bad), Err(RefusedChunk::Damaged(1))));
        assert!(matches!(receiving.take(&all[2]), Err(RefusedChunk::OutOfOrder(2, 1))));
        assert_eq!(incoming.progress(1, outgoing.header.id), 1);
        assert_eq!(incoming.progress(2, outgoing.header.id), 0, "another sender sends another state");
        assert!(
            matches!(receiving.take(&all[1]), Err(RefusedChunk::Superseded)),
            "another attempt has resumed the transfer"
        );
        // A header altered in transit, and another state with valid checksums.
        for spoil in [
            (|header, _| header.revision += 1) as fn(&mut proto::SnapshotHeader, &mut proto::SnapshotEnd),
            |header, _| header.meta = vec![0; header.meta.len()].into(),
            |_, end| end.digest = mvcc::StateDigest::of([1, 2, 3], b"").to_bytes().to_vec().into(),
        ] {
            let mut all = messages(&outgoing, 0);
            let mut first = header(&all[0]);
            let mut end = all.last().unwrap().end.clone().unwrap();
            first.id += 1;
            spoil(&mut first, &mut end);
            all.last_mut().unwrap().end = Some(end);
            let receiving = incoming.begin(1, first);
            let (last, before) = all.split_last().unwrap();
            before.iter().for_each(|message| assert!(matches!(receiving.take(message), Ok(None))));
            assert!(matches!(receiving.take(last), Err(RefusedChunk::Incomplete)));
        }
        let receiving = incoming.begin(1, header(&all[0]));
        assert!(matches!(receiving.take(&all[0]), Ok(None)));
        // An end with something missing.
        let receiving = incoming.begin(1, header(&all[0]));
        assert!(matches!(receiving.take(all.last().unwrap()), Err(RefusedChunk::Incomplete)));
    }

    #[test]
    fn a_record_that_the_member_has_is_in_memory_once() {
        let own = mvcc::Store::new(mvcc::HistoryLimits::default());
        own.apply(&create("/k/000", 10_000), Instant::now());
        own.apply(&create("/k/001", 9), Instant::now());

        let all = messages(&outgoing(2), 0);
        let receiving = IncomingSnapshot::beside(own.clone()).begin(1, header(&all[0]));
        let (_, arrived) = all.iter().find_map(|message| receiving.take(message).unwrap()).unwrap();
        let is_shared = |key: &[u8]| Arc::ptr_eq(&own.get(key).unwrap(), &arrived.snapshot.state.get(key).unwrap());
        assert!(is_shared(b"/k/000") && !is_shared(b"/k/001"));
    }
}
