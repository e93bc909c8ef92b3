use bytes::{Buf, Bytes};
use compact_str::CompactString;

/// The parts of an object that selectors read, extracted once and stored with the body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SelectorAttributes {
    /// The object's labels.
    pub labels: Box<[(CompactString, CompactString)]>,
    /// The fields that selectors of this kind may use, such as `metadata.name`.
    pub fields: Box<[(CompactString, CompactString)]>,
}

impl SelectorAttributes {
    pub fn encode(&self) -> Bytes {
        if self.labels.is_empty() && self.fields.is_empty() {
            return Bytes::new();
        }
        let lists = [&self.labels, &self.fields];
        let size = |text: &CompactString| size_of::<u32>() + text.len();
        let pairs = lists.into_iter().flatten().map(|(key, value)| size(key) + size(value));
        let mut out = Vec::with_capacity(lists.len() * size_of::<u32>() + pairs.sum::<usize>());
        for pairs in lists {
            out.extend_from_slice(&(pairs.len() as u32).to_le_bytes());
            for text in pairs.iter().flat_map(|(key, value)| [key, value]) {
                out.extend_from_slice(&(text.len() as u32).to_le_bytes());
                out.extend_from_slice(text.as_bytes());
            }
        }
        Bytes::from(out)
    }
}

/// The [`SelectorAttributes`] of a stored object, read in place: with 100,000 objects, copies would need hundreds of megabytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredAttributes<'a>(&'a [u8]);

impl<'a> StoredAttributes<'a> {
    /// Expects what `encode` wrote; reads anything else as far as it makes sense.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The value of a label.
    pub fn label(self, key: &str) -> Option<&'a str> {
        self.find(false, key)
    }

    /// The value of a selectable field.
    pub fn field(self, path: &str) -> Option<&'a str> {
        self.find(true, path)
    }

    /// The same as bytes, for the store, which does not know the format. Empty if there is none.
    pub(crate) fn field_in<'b>(bytes: &'b [u8], path: &str) -> &'b [u8] {
        StoredAttributes(bytes).field(path).unwrap_or_default().as_bytes()
    }

    /// Labels come first, then fields.
    fn find(self, in_fields: bool, name: &str) -> Option<&'a str> {
        let mut bytes = self.0;
        for is_field in [false, true] {
            for _ in 0..bytes.try_get_u32_le().ok()? {
                let key = part(&mut bytes)?;
                let value = part(&mut bytes)?;
                if is_field == in_fields && key == name.as_bytes() {
                    return std::str::from_utf8(value).ok();
                }
            }
        }
        None
    }
}

fn part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_u32_le().ok()? as usize;
    let (head, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(head)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_read_in_place() {
        let attributes = SelectorAttributes {
            labels: [("app".into(), "web".into()), ("tier".into(), "".into())].into(),
            fields: [("metadata.name".into(), "x".into())].into(),
        };
        let bytes = attributes.encode();
        let stored = StoredAttributes(&bytes);
        assert_eq!((stored.label("app"), stored.label("tier"), stored.label("x")), (Some("web"), Some(""), None));
        assert_eq!((stored.field("metadata.name"), stored.field("spec.nodeName")), (Some("x"), None));
        assert_eq!(stored.field("app"), None, "a label is no field");
        assert_eq!(stored.label("metadata.name"), None, "a field is no label");
        assert_eq!(StoredAttributes::field_in(&bytes, "metadata.name"), b"x");
        for cut in 0..bytes.len() {
            assert_eq!(StoredAttributes(&bytes[..cut]).field("metadata.name"), None);
        }
        assert_eq!(SelectorAttributes::default().encode(), Bytes::new());
    }
}
