use std::sync::{Arc, LazyLock};

use apimachinery::managed::OrderedTree;
use bytes::Bytes;
use memchr::memmem::Finder;
use mvcc::{Record, Revision};
use prometheus_client::metrics::counter::Counter;
use serde_json::{Map, Value};

use crate::forms::RecordForms;
use crate::sealed::SealedBody;
use crate::{SelectorAttributes, StoredAttributes};

/// An object to be stored. It is encoded once, before the write is proposed, with an empty slot for its
/// `resourceVersion`.
#[derive(Clone, Debug)]
pub struct NewObject {
    /// Canonical JSON in which `metadata.resourceVersion` is an empty string.
    pub body: Bytes,
    /// The offset between the quotes of that string.
    pub stamp_at: u32,
    /// The parts that selectors read.
    pub attributes: SelectorAttributes,
}

impl NewObject {
    /// Encodes `object` with an empty slot for its revision. Its own `metadata.resourceVersion`, if any, is left out.
    pub fn encode(object: &Value, attributes: SelectorAttributes) -> Self {
        Self::encode_with(object, None, attributes)
    }

    /// Like [`encode`](Self::encode), with this JSON as `metadata.managedFields` instead of the object's own.
    pub fn encode_with(object: &Value, managed_fields: Option<&str>, attributes: SelectorAttributes) -> Self {
        let mut writer = ObjectWriter { out: Vec::with_capacity(CAPACITY), stamp_at: 0, managed_fields };
        let empty = Map::new();
        writer.object(object.as_object().unwrap_or(&empty));
        Self { body: Bytes::from(writer.out), stamp_at: writer.stamp_at as u32, attributes }
    }

    /// Whether a map begins with [`RESERVED_KEY`]. Inside a string, the quotes would be escaped.
    pub(crate) fn has_reserved_key(&self) -> bool {
        static FINDER: LazyLock<Finder<'static>> =
            LazyLock::new(|| Finder::new(&format!(r#"{{"{RESERVED_KEY}":"#)).into_owned());
        FINDER.find(&self.body).is_some()
    }
}

/// serde_json does not read a map that begins with this key as a map, so such an object could never change again.
pub(crate) const RESERVED_KEY: &str = "$serde_json::private::RawValue";

struct ObjectWriter<'a> {
    out: Vec<u8>,
    stamp_at: usize,
    managed_fields: Option<&'a str>,
}

/// Most objects are smaller.
const CAPACITY: usize = 4096;

const METADATA: &str = "metadata";
const RESOURCE_VERSION: &str = "resourceVersion";
const MANAGED_FIELDS: &str = "managedFields";

impl ObjectWriter<'_> {
    fn object(&mut self, object: &Map<String, Value>) {
        let empty = Map::new();
        let metadata = object.get(METADATA).and_then(Value::as_object).unwrap_or(&empty);
        self.fields(object, &[METADATA], |writer, _| writer.metadata(metadata));
    }

    fn metadata(&mut self, metadata: &Map<String, Value>) {
        let special: &[&str] = match self.managed_fields {
            Some(_) => &[MANAGED_FIELDS, RESOURCE_VERSION],
            None => &[RESOURCE_VERSION],
        };
        self.fields(metadata, special, |writer, name| match (name, writer.managed_fields) {
            (MANAGED_FIELDS, Some(list)) => writer.out.extend_from_slice(list.as_bytes()),
            _ => {
                writer.out.push(b'"');
                writer.stamp_at = writer.out.len();
                writer.out.push(b'"');
            }
        });
    }

    /// Writes a map ordered by key. The keys in `special` (also ordered) are written by `write`, even if the map does
    /// not contain them.
    fn fields(&mut self, map: &Map<String, Value>, special: &[&str], write: impl Fn(&mut Self, &str)) {
        let mut special = special.iter().peekable();
        self.out.push(b'{');
        for (key, value) in map {
            while let Some(name) = special.next_if(|name| **name < key.as_str()) {
                self.key(name);
                write(self, name);
            }
            self.key(key);
            match special.next_if(|name| **name == key.as_str()) {
                Some(name) => write(self, name),
                None => self.value(value),
            }
        }
        for name in special {
            self.key(name);
            write(self, name);
        }
        self.out.push(b'}');
    }

    fn key(&mut self, key: &str) {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        self.json(key);
        self.out.push(b':');
    }

    fn value(&mut self, value: &Value) {
        self.json(&OrderedTree(value));
    }

    fn json(&mut self, value: &(impl serde::Serialize + ?Sized)) {
        // Trees and strings can always be serialized, and writing to a Vec cannot fail.
        let _ = serde_json::to_writer(&mut self.out, value);
    }
}

/// A stored object. Clones share it. An encrypted one stays so until its body is read.
#[derive(Clone, Debug)]
pub struct StoredObject {
    record: Arc<Record>,
    sealed: Option<SealedBody>,
}

static DECODES: LazyLock<Counter> = LazyLock::new(|| {
    let help = "Stored objects that were parsed. Reads in the stored version need no parsing.";
    component_base::metrics::register("coracle_storage_object_decodes", help, Counter::default())
});

/// Parses an object with more levels than serde_json takes by default. Earlier versions let a JSON patch store up to
/// twice as many, and such an object must still be deleted.
fn decode_deep(body: &[u8]) -> Option<Value> {
    let mut reader = serde_json::Deserializer::from_slice(body);
    reader.disable_recursion_limit();
    serde::Deserialize::deserialize(&mut reader).ok()
}

impl StoredObject {
    fn new(record: Arc<Record>) -> Self {
        Self::with_seal(record, None)
    }

    pub(crate) fn with_seal(record: Arc<Record>, sealed: Option<SealedBody>) -> Self {
        Self { record, sealed }
    }

    /// The record as the store has it.
    pub(crate) fn record(&self) -> &Arc<Record> {
        &self.record
    }

    pub(crate) fn plain_record(&self) -> &Arc<Record> {
        self.sealed.as_ref().map_or(&self.record, |sealed| sealed.open(&self.record))
    }

    /// Its key. Keys are written as text, so they can be read as text.
    pub fn key(&self) -> &str {
        std::str::from_utf8(self.record.key()).unwrap_or_default()
    }

    /// Canonical JSON, including the resourceVersion.
    pub fn body(&self) -> &Bytes {
        self.plain_record().body()
    }

    /// About the length of the body, without decrypting it.
    pub fn stored_size(&self) -> usize {
        self.record.body().len()
    }

    /// The revision that wrote it; in a deletion event, the deletion's.
    pub fn revision(&self) -> Revision {
        self.record.mod_revision()
    }

    /// The revision that created it.
    pub fn create_revision(&self) -> Revision {
        self.record.create_revision()
    }

    /// The parts that selectors read.
    pub fn attributes(&self) -> StoredAttributes<'_> {
        StoredAttributes::new(self.record.attributes())
    }

    /// The object in a second encoding (protobuf). It is made at the first call and shared by all users
    /// of the object, as long as the cache for encodings has room for it. `None` if `make` fails.
    pub fn encoding(&self, make: impl FnOnce() -> Option<Bytes>) -> Option<Bytes> {
        match RecordForms::of(&self.record) {
            Some(forms) => forms.encoding(self.sealed.is_some(), make),
            None => make(),
        }
    }

    /// The length of that encoding, if it was ever made.
    pub fn encoding_length(&self) -> Option<usize> {
        RecordForms::of(&self.record)?.encoding_length()
    }

    /// The same object with another revision, for a watcher that does not see that revision's change.
    #[must_use]
    pub fn restamped(&self, revision: Revision) -> Self {
        Self::new(Arc::new(self.plain_record().restamped(revision)))
    }

    /// The same version of the object with other contents: see [`Record::rewritten`].
    #[must_use]
    pub fn rewritten(&self, new: NewObject) -> Self {
        let attributes = new.attributes.encode();
        Self::new(Arc::new(self.record.rewritten(&attributes, &new.body, new.stamp_at as usize)))
    }

    /// Parses the body, which is JSON because [`NewObject::encode`] wrote it. The calls are counted, because a GET or
    /// LIST in the stored version must not need any.
    pub fn decode(&self) -> Value {
        DECODES.inc();
        serde_json::from_slice(self.body()).or_else(|error| decode_deep(self.body()).ok_or(error)).unwrap_or_else(
            |error| {
                tracing::error!(key = self.key(), %error, "a stored object is not JSON");
                Value::Null
            },
        )
    }

    /// Whether writing `new` would change only the revision.
    pub(crate) fn same_as(&self, new: &NewObject) -> bool {
        let (head, tail) = self.plain_record().body_around_stamp();
        let at = new.stamp_at as usize;
        new.body.len() == head.len() + tail.len() && new.body.get(..at) == Some(head) && &new.body[at..] == tail
    }
}

/// A change of another object that happens together with a write or not at all.
#[derive(Clone, Debug)]
pub enum CompanionWrite {
    /// Its key must still be free.
    Create { key: String, object: NewObject },
    /// It must still have the version `seen`.
    Replace { seen: StoredObject, object: NewObject },
    /// It must still have the version `seen`.
    Delete { seen: StoredObject },
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The written bytes must equal serde_json's output for the same tree with an empty resourceVersion.
    fn check(object: Value) {
        let new = NewObject::encode(&object, SelectorAttributes::default());
        let mut expected = object;
        if !expected[METADATA].is_object() {
            expected[METADATA] = json!({});
        }
        expected[METADATA][RESOURCE_VERSION] = json!("");
        assert_eq!(std::str::from_utf8(&new.body).unwrap(), expected.to_string());
        let around = &new.body[new.stamp_at as usize - 19..=new.stamp_at as usize];
        assert_eq!(around, b"\"resourceVersion\":\"\"");
    }

    #[test]
    fn a_list_of_owners_is_written_as_if_it_were_in_the_tree() {
        let list = json!([{"manager": "m", "fieldsV1": {"f:data": {}}}]);
        for metadata in [json!({}), json!({"name": "a", "uid": "u"}), json!({"labels": {}, "managedFields": [1]})] {
            let mut object = json!({"kind": "A", "metadata": metadata});
            let text = list.to_string();
            let beside = NewObject::encode_with(&object, Some(&text), SelectorAttributes::default());
            object["metadata"]["managedFields"] = list.clone();
            let inside = NewObject::encode(&object, SelectorAttributes::default());
            assert_eq!((beside.body, beside.stamp_at), (inside.body, inside.stamp_at));
        }
    }

    #[test]
    fn encoding_is_canonical_and_leaves_the_revision_open() {
        check(json!({}));
        check(json!({"kind": "A"}));
        check(json!({"metadata": {}, "spec": {"b": [1, "x", null], "a": {"resourceVersion": "7"}}}));
        check(
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"resourceVersion": "12", "name": "a", "uid": "u"}}),
        );
        check(json!({"data": {"metadata": "\"resourceVersion\":\"\""}, "metadata": {"name": "z"}, "zeta": 1.5}));
        check(json!({"metadata": null, "a": "\u{1f600}\n"}));
    }
}
