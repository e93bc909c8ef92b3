use std::sync::Arc;

use bytes::{BufMut, Bytes};

use crate::codec::{ByteReader, MalformedData, put_bytes};
use crate::{Event, EventKind, Record, Revision};

const VERSION: u8 = 1;

/// A condition for applying a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// The key does not exist.
    Absent { key: Bytes },
    /// The key exists and this is its newest version.
    Unchanged {
        key: Bytes,
        /// Its revision.
        revision: Revision,
    },
}

impl Precondition {
    /// Requires that `record` is still the newest version of its key.
    pub fn unchanged(record: &Record) -> Self {
        Self::Unchanged { key: record.key_bytes(), revision: record.mod_revision() }
    }

    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Absent { key } | Self::Unchanged { key, .. } => key,
        }
    }
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Writes the key, whether or not it exists.
    Put {
        key: Bytes,
        /// The body without its revision.
        body: Bytes,
        /// Offset at which the revision's text is inserted into the body.
        stamp_at: u32,
        /// Opaque bytes stored with the body.
        attributes: Bytes,
    },
    /// Removes the key; does nothing if it does not exist.
    Delete { key: Bytes },
}

/// Writes that happen all together or not at all, if the preconditions hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// All must hold.
    pub preconditions: Vec<Precondition>,
    /// Applied in order; each one that changes something gets a revision.
    pub operations: Vec<Operation>,
}

/// The result of a transaction.
#[derive(Clone, Debug)]
pub enum TransactionOutcome {
    /// Applied, with one event per change.
    Committed(Vec<Arc<Event>>),
    /// A precondition did not hold, and nothing was written.
    Conflict {
        /// Index of the precondition.
        precondition: usize,
        /// The existing record, if any.
        current: Option<Arc<Record>>,
    },
    /// The transaction was unreadable, and nothing was written.
    Malformed(MalformedData),
}

impl Transaction {
    /// The encoding used in the log.
    pub fn encode(&self) -> Bytes {
        let size: usize = self.operations.iter().map(Operation::size).sum();
        let mut out = Vec::with_capacity(size + self.preconditions.len() * 64 + 16);
        out.put_u8(VERSION);
        out.put_u32_le(self.preconditions.len() as u32);
        for precondition in &self.preconditions {
            match precondition {
                Precondition::Absent { key } => {
                    out.put_u8(0);
                    put_bytes(&mut out, key);
                }
                Precondition::Unchanged { key, revision } => {
                    out.put_u8(1);
                    put_bytes(&mut out, key);
                    out.put_u64_le(revision.get());
                }
            }
        }
        out.put_u32_le(self.operations.len() as u32);
        for operation in &self.operations {
            match operation {
                Operation::Put { key, body, stamp_at, attributes } => {
                    out.put_u8(0);
                    put_bytes(&mut out, key);
                    put_bytes(&mut out, body);
                    out.put_u32_le(*stamp_at);
                    put_bytes(&mut out, attributes);
                }
                Operation::Delete { key } => {
                    out.put_u8(1);
                    put_bytes(&mut out, key);
                }
            }
        }
        Bytes::from(out)
    }

    /// Reads what [`encode`](Self::encode) wrote; the parts share its memory.
    pub fn decode(bytes: Bytes) -> Result<Self, MalformedData> {
        let mut reader = ByteReader(bytes);
        if reader.u8()? != VERSION {
            return Err(MalformedData("transaction with an unknown version"));
        }
        let mut transaction = Self::default();
        for _ in 0..reader.u32()? {
            let kind = reader.u8()?;
            let key = reader.bytes()?;
            transaction.preconditions.push(match kind {
                0 => Precondition::Absent { key },
                1 => Precondition::Unchanged { key, revision: Revision::new(reader.u64()?) },
                _ => return Err(MalformedData("unknown precondition")),
            });
        }
        for _ in 0..reader.u32()? {
            let kind = reader.u8()?;
            let key = reader.bytes()?;
            transaction.operations.push(match kind {
                0 => {
                    let body = reader.bytes()?;
                    let stamp_at = reader.u32()?;
                    let attributes = reader.bytes()?;
                    if stamp_at as usize > body.len() {
                        return Err(MalformedData("revision offset outside of the body"));
                    }
                    Operation::Put { key, body, stamp_at, attributes }
                }
                1 => Operation::Delete { key },
                _ => return Err(MalformedData("unknown operation")),
            });
        }
        reader.end()?;
        Ok(transaction)
    }
}

impl TransactionOutcome {
    /// The encoding sent to the member whose client asked for the transaction.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Self::Committed(events) => {
                out.put_u8(0);
                out.put_u32_le(events.len() as u32);
                events.iter().for_each(|event| put_event(&mut out, event));
            }
            Self::Conflict { precondition, current } => {
                out.put_u8(1);
                out.put_u32_le(*precondition as u32);
                put_record(&mut out, current.as_deref());
            }
            Self::Malformed(_) => out.put_u8(2),
        }
        Bytes::from(out)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: Bytes) -> Result<Self, MalformedData> {
        let mut reader = ByteReader(bytes);
        if reader.u8()? != VERSION {
            return Err(MalformedData("outcome with an unknown version"));
        }
        let outcome = match reader.u8()? {
            0 => {
                let mut events = Vec::new();
                for _ in 0..reader.u32()? {
                    events.push(Arc::new(get_event(&mut reader)?));
                }
                Self::Committed(events)
            }
            1 => Self::Conflict { precondition: reader.u32()? as usize, current: get_record(&mut reader)? },
            2 => Self::Malformed(MalformedData("unreadable transaction")),
            _ => return Err(MalformedData("unknown outcome")),
        };
        reader.end()?;
        Ok(outcome)
    }
}

pub(crate) fn put_event(out: &mut Vec<u8>, event: &Event) {
    out.put_u8(match event.kind {
        EventKind::Created => 0,
        EventKind::Updated => 1,
        EventKind::Deleted => 2,
    });
    put_record(out, Some(&event.record));
    put_record(out, event.previous.as_deref());
}

pub(crate) fn get_event(reader: &mut ByteReader) -> Result<Event, MalformedData> {
    let kind = match reader.u8()? {
        0 => EventKind::Created,
        1 => EventKind::Updated,
        2 => EventKind::Deleted,
        _ => return Err(MalformedData("unknown kind of event")),
    };
    let record = get_record(reader)?.ok_or(MalformedData("event without a record"))?;
    Ok(Event { kind, record, previous: get_record(reader)? })
}

fn put_record(out: &mut Vec<u8>, record: Option<&Record>) {
    out.put_u8(u8::from(record.is_some()));
    if let Some(record) = record {
        put_bytes(out, record.key());
        let mut value = Vec::new();
        record.encode(&mut value);
        put_bytes(out, &value);
    }
}

fn get_record(reader: &mut ByteReader) -> Result<Option<Arc<Record>>, MalformedData> {
    if reader.u8()? == 0 {
        return Ok(None);
    }
    let key = reader.bytes()?;
    Record::decode(&key, reader.bytes()?).map(|record| Some(Arc::new(record)))
}

impl Operation {
    fn size(&self) -> usize {
        match self {
            Self::Put { key, body, attributes, .. } => key.len() + body.len() + attributes.len() + 24,
            Self::Delete { key } => key.len() + 8,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_round_trips_and_damage_is_noticed() {
        let key = Bytes::from_static(b"/registry/core/pods/default/a");
        let transaction = Transaction {
            preconditions: vec![
                Precondition::Absent { key: key.clone() },
                Precondition::Unchanged { key: key.clone(), revision: Revision::new(7) },
            ],
            operations: vec![
                Operation::Put {
                    key: key.clone(),
                    body: Bytes::from_static(b"{}"),
                    stamp_at: 1,
                    attributes: Bytes::from_static(b"x"),
                },
                Operation::Delete { key },
            ],
        };
        let bytes = transaction.encode();
        assert_eq!(Transaction::decode(bytes.clone()).unwrap(), transaction);
        for cut in 0..bytes.len() {
            assert!(Transaction::decode(bytes.slice(..cut)).is_err());
        }
        let bad = Transaction {
            operations: vec![Operation::Put {
                key: Bytes::new(),
                body: Bytes::new(),
                stamp_at: 1,
                attributes: Bytes::new(),
            }],
            ..Transaction::default()
        };
        assert_eq!(Transaction::decode(bad.encode()), Err(MalformedData("revision offset outside of the body")));
    }

    #[test]
    fn an_outcome_comes_back_as_it_was_and_damage_is_noticed() {
        let store = crate::Store::new(crate::HistoryLimits::default());
        let key = Bytes::from_static(b"/a");
        let put = |body: &'static [u8]| Operation::Put {
            key: key.clone(),
            body: Bytes::from_static(body),
            stamp_at: 1,
            attributes: Bytes::from_static(b"attr"),
        };
        let absent = Transaction {
            preconditions: vec![Precondition::Absent { key: key.clone() }],
            operations: vec![put(b"{}"), put(b"[]"), Operation::Delete { key: key.clone() }, put(b"<>")],
        };
        let now = std::time::Instant::now();
        let outcomes = [
            store.apply(&absent, now),
            store.apply(&absent, now),
            TransactionOutcome::Committed(Vec::new()),
            TransactionOutcome::Conflict { precondition: 3, current: None },
        ];
        for outcome in outcomes {
            let bytes = outcome.encode();
            let read = TransactionOutcome::decode(bytes.clone()).unwrap();
            assert_eq!(read.encode(), bytes);
            assert_eq!(format!("{read:?}"), format!("{outcome:?}"));
            for cut in 0..bytes.len() {
                assert!(TransactionOutcome::decode(bytes.slice(..cut)).is_err(), "{cut}");
            }
        }
        assert!(matches!(
            TransactionOutcome::decode(TransactionOutcome::Malformed(MalformedData("x")).encode()),
            Ok(TransactionOutcome::Malformed(_))
        ));
    }
}
