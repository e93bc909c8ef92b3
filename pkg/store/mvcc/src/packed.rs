//! Older events in compressed blocks. They are rarely read, and the versions of an object differ in a few bytes.

use std::sync::Arc;
use std::time::Instant;

use crate::codec::{ByteReader, put_bytes};
use crate::transaction::{get_event, put_event};
use crate::{Event, Revision};

/// zstd's fastest ordinary level.
const LEVEL: i32 = 1;

/// Events of consecutive revisions.
pub(crate) struct PackedEvents {
    pub(crate) first: Revision,
    pub(crate) last: Revision,
    /// When the last event happened.
    pub(crate) at: Instant,
    /// The sum of the events' weights.
    pub(crate) weight: usize,
    /// The length before compression.
    length: usize,
    /// For each event its key and its encoding, so that a reader can skip it without decoding it.
    compressed: Box<[u8]>,
}

impl PackedEvents {
    /// `None` if there are no events, or no memory to compress them.
    pub(crate) fn new(events: &[(Arc<Event>, Instant)]) -> Option<Self> {
        let (first, _) = events.first()?;
        let (last, at) = events.last()?;
        let weight = events.iter().map(|(event, _)| event.weight()).sum();
        let mut plain = Vec::with_capacity(weight);
        let mut encoded = Vec::new();
        for (event, _) in events {
            encoded.clear();
            put_event(&mut encoded, event);
            put_bytes(&mut plain, event.key());
            put_bytes(&mut plain, &encoded);
        }
        let mut compressor = zstd::bulk::Compressor::new(LEVEL).ok()?;
        compressor.include_checksum(true).ok()?;
        let compressed = compressor.compress(&plain).ok()?.as_slice().into();
        Some(Self { first: first.revision(), last: last.revision(), at: *at, weight, length: plain.len(), compressed })
    }

    /// Its memory use.
    pub(crate) fn bytes(&self) -> usize {
        self.compressed.len() + size_of::<Self>()
    }

    /// The events that `is_wanted` accepts by revision and key, in order. `None` if memory has failed.
    pub(crate) fn unpack(&self, mut is_wanted: impl FnMut(Revision, &[u8]) -> bool) -> Option<Vec<Arc<Event>>> {
        let mut reader = ByteReader(zstd::bulk::decompress(&self.compressed, self.length).ok()?.into());
        let mut events = Vec::new();
        for revision in self.first.get()..=self.last.get() {
            let key = reader.bytes().ok()?;
            let encoded = reader.bytes().ok()?;
            if is_wanted(Revision::new(revision), &key) {
                events.push(Arc::new(get_event(&mut ByteReader(encoded)).ok()?));
            }
        }
        Some(events)
    }
}
