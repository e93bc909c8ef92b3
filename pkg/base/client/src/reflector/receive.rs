//! The receivers of objects, and the step from text to typed objects.

use serde::de::DeserializeOwned;

use crate::raw::parse;

/// Receives the objects. All calls come from one task, in the order of revisions.
pub trait ReflectorSink<T>: Send {
    /// `metadata.resourceVersion` of an object.
    fn revision(object: &T) -> &str;
    /// Drops what the sink does not keep. A list calls it for each object as that arrives.
    fn trim(_object: &mut T) {}
    /// Replaces the whole collection. Objects that are not in `objects` no longer exist.
    fn replace(&mut self, objects: Vec<T>);
    fn upsert(&mut self, object: T);
    /// `object` has its last state before the deletion.
    fn delete(&mut self, object: T);
    /// The server does not know the kind.
    fn not_served(&mut self) {}
}

/// A [`ReflectorSink`] that reads the objects itself. The reflector does not know their type, so that the program has one copy of
/// it for all kinds.
pub(crate) type Receiver = Box<dyn UntypedSink>;

pub(crate) trait UntypedSink: Send {
    /// Begins a new list and forgets one that was not finished.
    fn begin(&mut self);
    fn add(&mut self, object: &str) -> serde_json::Result<()>;
    /// Replaces the collection with the list.
    fn finish(&mut self);
    /// Both set `revision` to that of the object.
    fn upsert(&mut self, object: &str, revision: &mut String) -> serde_json::Result<()>;
    fn delete(&mut self, object: &str, revision: &mut String) -> serde_json::Result<()>;
    fn not_served(&mut self);
}

struct TypedSink<T, S> {
    sink: S,
    listed: Vec<T>,
}

pub(crate) fn receiver<T: DeserializeOwned + Send + 'static, S: ReflectorSink<T> + 'static>(sink: S) -> Receiver {
    Box::new(TypedSink { sink, listed: Vec::new() })
}

impl<T: DeserializeOwned + Send, S: ReflectorSink<T>> UntypedSink for TypedSink<T, S> {
    fn begin(&mut self) {
        self.listed = Vec::new();
    }

    fn add(&mut self, object: &str) -> serde_json::Result<()> {
        self.listed.push(trimmed::<T, S>(object)?);
        Ok(())
    }

    fn finish(&mut self) {
        self.sink.replace(std::mem::take(&mut self.listed));
    }

    fn upsert(&mut self, object: &str, revision: &mut String) -> serde_json::Result<()> {
        let object = trimmed::<T, S>(object)?;
        advance(revision, S::revision(&object));
        self.sink.upsert(object);
        Ok(())
    }

    fn delete(&mut self, object: &str, revision: &mut String) -> serde_json::Result<()> {
        let object = trimmed::<T, S>(object)?;
        advance(revision, S::revision(&object));
        self.sink.delete(object);
        Ok(())
    }

    fn not_served(&mut self) {
        self.sink.not_served();
    }
}

fn trimmed<T: DeserializeOwned, S: ReflectorSink<T>>(text: &str) -> serde_json::Result<T> {
    let mut object = parse(text)?;
    S::trim(&mut object);
    Ok(object)
}

pub(super) fn advance(revision: &mut String, newer: &str) {
    if !newer.is_empty() {
        newer.clone_into(revision);
    }
}
