//! Walks through compact JSON, the form of stored objects, without building a tree.
//!
//! The server wrote the text, so nothing is validated: a skipped value is only searched for its end. There must be
//! no white space between tokens. Text that ends early gives `None`.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// A position in compact JSON.
pub struct JsonCursor<'a> {
    text: &'a [u8],
    at: usize,
}

/// The parts of an object that a reader needs.
#[derive(Clone, Copy, Debug)]
pub enum FieldProjection {
    All,
    /// These fields of an object, or of each item of a list.
    Only(&'static [(&'static str, FieldProjection)]),
    /// All fields. Those in the list are reduced.
    With(&'static [(&'static str, FieldProjection)]),
}

impl FieldProjection {
    /// The needed parts of a field; `None` if the field is not needed.
    pub fn of_field(self, name: &[u8]) -> Option<Self> {
        let find =
            |fields: &[(&str, Self)]| fields.iter().find(|field| field.0.as_bytes() == name).map(|field| field.1);
        match self {
            Self::All => Some(Self::All),
            Self::Only(fields) => find(fields),
            Self::With(fields) => find(fields).or(Some(Self::All)),
        }
    }
}

impl<'a> JsonCursor<'a> {
    pub fn new(text: &'a [u8]) -> Self {
        Self { text, at: 0 }
    }

    /// The text that has not been read.
    pub fn rest(&self) -> &'a [u8] {
        self.text.get(self.at..).unwrap_or_default()
    }

    /// Moves past `byte` if it comes next.
    pub fn take(&mut self, byte: u8) -> bool {
        let is_next = self.text.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Moves past the name of a field and its colon. The name keeps its escapes.
    pub fn name(&mut self) -> Option<&'a [u8]> {
        let name = self.string()?;
        self.take(b':').then_some(name)
    }

    /// Moves past a string and returns the text between its quotes, with the escapes.
    pub fn string(&mut self) -> Option<&'a [u8]> {
        self.take(b'"').then_some(())?;
        let start = self.at;
        let end = end_of_string(self.text, self.at - 1)?;
        self.at = end + 1;
        Some(&self.text[start..end])
    }

    /// Moves past a value and returns its text.
    pub fn skip(&mut self) -> Option<&'a [u8]> {
        let text = self.text;
        let start = self.at;
        let mut at = start;
        let mut depth = 0_u32;
        loop {
            match *text.get(at)? {
                b'"' => at = end_of_string(text, at)?,
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth > 0 => depth -= 1,
                _ if depth > 0 => {}
                _ => at += text[at..].iter().position(|byte| matches!(byte, b',' | b'}' | b']'))?.checked_sub(1)?,
            }
            at += 1;
            if depth == 0 {
                self.at = at;
                return Some(&text[start..at]);
            }
        }
    }

    /// Moves past an object. `each` gets the name of each field, and must move past its value.
    pub fn fields(&mut self, mut each: impl FnMut(&mut Self, &'a [u8]) -> Option<()>) -> Option<()> {
        self.sequence(*b"{}", |cursor| {
            let name = cursor.name()?;
            each(cursor, name)
        })
    }

    /// Moves past a list. `each` must move past one item.
    pub fn items(&mut self, each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.sequence(*b"[]", each)
    }

    fn sequence(&mut self, [open, close]: [u8; 2], mut each: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.take(open).then_some(())?;
        while !self.take(close) {
            each(self)?;
            self.take(b',');
        }
        Some(())
    }

    /// Enters an object and stops before the value of the field `wanted`.
    pub fn find(&mut self, wanted: &str) -> Option<()> {
        self.take(b'{').then_some(())?;
        while self.name()? != wanted.as_bytes() {
            self.skip()?;
            self.take(b',');
        }
        Some(())
    }

    /// Moves past a value and returns the needed parts as a tree.
    pub fn project(&mut self, projection: FieldProjection) -> Option<Value> {
        match (projection, self.text.get(self.at)?) {
            (FieldProjection::Only(_) | FieldProjection::With(_), b'{') => {
                let mut fields = Map::new();
                self.fields(|cursor, name| cursor.project_field(projection, name, &mut fields))?;
                Some(fields.into())
            }
            (FieldProjection::Only(_) | FieldProjection::With(_), b'[') => {
                let mut items = Vec::new();
                self.items(|cursor| cursor.project(projection).map(|item| items.push(item)))?;
                Some(items.into())
            }
            _ => serde_json::from_slice(self.skip()?).ok(),
        }
    }

    /// Moves past the value of the field `name`, and adds it to `fields` if the projection of its object needs it.
    pub fn project_field(
        &mut self,
        object: FieldProjection,
        name: &[u8],
        fields: &mut Map<String, Value>,
    ) -> Option<()> {
        let Some(projection) = object.of_field(name) else { return self.skip().map(drop) };
        fields.insert(unescape(name)?.into_owned(), self.project(projection)?);
        Some(())
    }
}

/// The value of a string or a name, given the text between its quotes.
pub fn unescape(text: &[u8]) -> Option<Cow<'_, str>> {
    match text.contains(&b'\\') {
        true => serde_json::from_slice(&[b"\"", text, b"\""].concat()).ok().map(Cow::Owned),
        false => std::str::from_utf8(text).ok().map(Cow::Borrowed),
    }
}

/// The position of the quote that closes the string which opens at `at`.
fn end_of_string(text: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at += 1 + memchr::memchr2(b'"', b'\\', text.get(at + 1..)?)?;
        if text[at] == b'"' {
            return Some(at);
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::FieldProjection::{All, Only, With};
    use super::*;

    fn sample() -> Value {
        json!({
            "a\"\\": [1, -2.5e10, null, true, "]}\\", {}], "empty": [], "last": 7,
            "list": [{"keep": {"x": "é"}, "drop": "\"keep\":"}, {"drop": [[]]}, null],
        })
    }

    #[test]
    fn skipped_values_equal_their_text() {
        let object = sample();
        let mut seen = Vec::new();
        let text = object.to_string();
        let mut cursor = JsonCursor::new(text.as_bytes());
        cursor.fields(|cursor, _| cursor.skip().map(|value| seen.push(value))).unwrap();
        let values = object.as_object().unwrap().values();
        assert_eq!(seen, values.map(|value| value.to_string().into_bytes()).collect::<Vec<_>>());
        assert!(cursor.rest().is_empty());
    }

    #[test]
    fn projections_keep_the_named_parts() {
        let text = sample().to_string();
        let project = |projection| JsonCursor::new(text.as_bytes()).project(projection).unwrap();
        const LIST: &[(&str, FieldProjection)] = &[("list", Only(&[("keep", All)]))];
        let reduced = json!([{"keep": {"x": "é"}}, {}, null]);
        assert_eq!(project(All), sample());
        assert_eq!(project(Only(LIST)), json!({ "list": reduced }));
        let mut whole = sample();
        whole["list"] = reduced;
        assert_eq!(project(With(LIST)), whole);
    }

    #[test]
    fn only_fields_of_the_object_itself_are_found() {
        let text = sample().to_string();
        let find = |name| {
            let mut cursor = JsonCursor::new(text.as_bytes());
            cursor.find(name).and_then(|()| cursor.skip())
        };
        assert_eq!((find("last"), find("keep")), (Some(&b"7"[..]), None));
    }

    #[test]
    fn text_that_ends_early_gives_nothing() {
        let text = sample().to_string().into_bytes();
        for end in 0..text.len() {
            assert_eq!(JsonCursor::new(&text[..end]).skip(), None, "{end}");
            assert_eq!(JsonCursor::new(&text[..end]).project(With(&[])), None, "{end}");
        }
    }

    #[test]
    fn strings_are_read_with_and_without_escapes() {
        for value in ["", "plain é", "\"", "ends with \\", "line\nand \u{7}"] {
            let text = format!("{},1", json!(value));
            let mut cursor = JsonCursor::new(text.as_bytes());
            assert_eq!(cursor.string().and_then(unescape).as_deref(), Some(value));
            assert_eq!(cursor.rest(), b",1");
        }
        assert_eq!(JsonCursor::new(b"1,\"").string(), None);
    }
}
