//! The tokens of a JSON text. Nothing here is generic. serde_json reads what is rare or intricate: escapes, signs and
//! fractions, and the values that are skipped.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Error as _, Expected, IgnoredAny, Unexpected};
use serde_json::{Error, Number, Result};

/// serde_json's limit.
const DEPTH_MAX: usize = 127;
/// So many digits always fit into a `u64`.
const DIGITS_MAX: usize = 19;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Text,
    /// The text was made from a value: its depth has passed a limit already, and nobody knows its lines.
    Value,
}

pub(super) enum Numeral {
    Unsigned(u64),
    Signed(i64),
    Float(f64),
}

/// A whole scalar, or the sight of a bracket that [`Tokenizer::open`] has yet to read.
pub(super) enum Token<'a> {
    Null,
    Bool(bool),
    Number(Numeral),
    String(Cow<'a, str>),
    Array,
    Object,
}

pub(super) struct Tokenizer<'a> {
    text: &'a str,
    at: usize,
    origin: Origin,
    depth: usize,
    /// Whether the last token opened an array or object, so that no comma follows.
    is_first: bool,
    key: Cow<'a, str>,
}

impl<'a> Tokenizer<'a> {
    pub fn new(text: &'a str, origin: Origin) -> Self {
        Self { text, at: 0, origin, depth: 0, is_first: false, key: Cow::Borrowed("") }
    }

    /// Checks that everything was read. This also catches a visitor that left an array or object unfinished.
    pub fn finish(&mut self) -> Result<()> {
        match self.peek() {
            None if self.depth == 0 => Ok(()),
            None => Err(self.locate(self.lacks("a closing bracket"))),
            Some(_) => Err(self.locate(Error::custom("trailing characters"))),
        }
    }

    /// Adds the current place to an error.
    pub fn locate(&self, error: Error) -> Error {
        if self.origin == Origin::Value {
            return error;
        }

        let read = &self.text.as_bytes()[..self.at];
        let line = memchr::memchr_iter(b'\n', read).count() + 1;
        let column = self.at - memchr::memrchr(b'\n', read).map_or(0, |end| end + 1);
        Error::custom(format_args!("{error} at line {line} column {column}"))
    }

    pub fn token(&mut self) -> Result<Token<'a>> {
        match self.peek() {
            Some(b'"') => self.quoted().map(Token::String),
            Some(b'{') => Ok(Token::Object),
            Some(b'[') => Ok(Token::Array),
            Some(b'-' | b'0'..=b'9') => self.numeral().map(Token::Number),
            Some(b't') => self.word("true").map(|()| Token::Bool(true)),
            Some(b'f') => self.word("false").map(|()| Token::Bool(false)),
            Some(b'n') => self.word("null").map(|()| Token::Null),
            _ => Err(self.lacks("a value")),
        }
    }

    pub fn string(&mut self, expected: &dyn Expected) -> Result<Cow<'a, str>> {
        if self.peek() == Some(b'"') { self.quoted() } else { Err(self.mismatch(expected)) }
    }

    pub fn number(&mut self, expected: &dyn Expected) -> Result<Numeral> {
        if matches!(self.peek(), Some(b'-' | b'0'..=b'9')) { self.numeral() } else { Err(self.mismatch(expected)) }
    }

    pub fn boolean(&mut self, expected: &dyn Expected) -> Result<bool> {
        match self.peek() {
            Some(b't') => self.word("true").map(|()| true),
            Some(b'f') => self.word("false").map(|()| false),
            _ => Err(self.mismatch(expected)),
        }
    }

    /// Reads `null` if it is next.
    pub fn null(&mut self) -> Result<bool> {
        if self.peek() == Some(b'n') { self.word("null").map(|()| true) } else { Ok(false) }
    }

    /// Passes over a value of any depth.
    pub fn skip(&mut self) -> Result<()> {
        let mut values = serde_json::Deserializer::from_str(&self.text[self.at..]).into_iter::<IgnoredAny>();
        match values.next() {
            Some(Ok(IgnoredAny)) => {
                self.at += values.byte_offset();
                Ok(())
            }
            _ => Err(self.lacks("a value")),
        }
    }

    /// Passes over a value of any depth, and returns its text.
    pub fn raw(&mut self) -> Result<&'a str> {
        let start = self.at;
        self.skip()?;
        Ok(self.text[start..self.at].trim_ascii_start())
    }

    /// Enters an array or object.
    pub fn open(&mut self, bracket: u8, expected: &dyn Expected) -> Result<()> {
        if self.peek() != Some(bracket) {
            return Err(self.mismatch(expected));
        }
        if self.depth == DEPTH_MAX && self.origin == Origin::Text {
            return Err(Error::custom("recursion limit exceeded"));
        }

        self.at += 1;
        self.depth += 1;
        self.is_first = true;
        Ok(())
    }

    pub fn open_struct(&mut self, name: &str) -> Result<()> {
        self.open(b'{', &StructName(name))
    }

    /// Moves to the next element of an array, or leaves the array.
    pub fn has_element(&mut self) -> Result<bool> {
        self.has_more(b']', "`,` or `]`")
    }

    pub fn is_at_end_of_array(&self) -> bool {
        self.text[self.at..].trim_ascii_start().starts_with(']')
    }

    /// Reads the next key of an object and its colon, or leaves the object.
    pub fn key(&mut self) -> Result<Option<&str>> {
        if !self.has_more(b'}', "`,` or `}`")? {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return Err(self.lacks("a key"));
        }

        self.key = self.quoted()?;
        self.punctuation(b':', "`:`")?;
        Ok(Some(&self.key))
    }

    /// Leaves an array or object whose reader knows its length.
    pub fn close(&mut self, bracket: u8) -> Result<()> {
        self.punctuation(bracket, "a closing bracket")?;
        self.depth = self.depth.saturating_sub(1);
        self.is_first = false;
        Ok(())
    }

    /// Reads the name of an enum's variant, and whether it is the key of an object and so has content.
    pub fn variant(&mut self, expected: &dyn Expected) -> Result<(Cow<'a, str>, bool)> {
        if self.peek() == Some(b'"') {
            return Ok((self.quoted()?, false));
        }

        self.open(b'{', expected)?;
        self.key()?.ok_or_else(|| Error::custom("expected the name of a variant"))?;
        Ok((std::mem::take(&mut self.key), true))
    }

    /// The error for a next value of the wrong type.
    #[cold]
    pub fn mismatch(&mut self, expected: &dyn Expected) -> Error {
        let found = match self.token() {
            Ok(Token::Null) => Unexpected::Unit,
            Ok(Token::Bool(value)) => Unexpected::Bool(value),
            Ok(Token::Number(Numeral::Unsigned(value))) => Unexpected::Unsigned(value),
            Ok(Token::Number(Numeral::Signed(value))) => Unexpected::Signed(value),
            Ok(Token::Number(Numeral::Float(value))) => Unexpected::Float(value),
            Ok(Token::String(text)) => return Error::invalid_type(Unexpected::Str(&text), expected),
            Ok(Token::Array) => Unexpected::Seq,
            Ok(Token::Object) => Unexpected::Map,
            Err(error) => return error,
        };
        Error::invalid_type(found, expected)
    }

    #[cold]
    fn lacks(&self, what: &str) -> Error {
        let end = if self.at == self.text.len() { " before the end" } else { "" };
        Error::custom(format_args!("expected {what}{end}"))
    }

    /// Passes over white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.text.as_bytes().get(self.at) {
                Some(b' ' | b'\n' | b'\t' | b'\r') => self.at += 1,
                other => return other.copied(),
            }
        }
    }

    fn has_more(&mut self, bracket: u8, what: &str) -> Result<bool> {
        if self.peek() == Some(bracket) {
            return self.close(bracket).map(|()| false);
        }
        if !std::mem::take(&mut self.is_first) {
            self.punctuation(b',', what)?;
        }
        Ok(true)
    }

    fn punctuation(&mut self, byte: u8, what: &str) -> Result<()> {
        if self.peek() != Some(byte) {
            return Err(self.lacks(what));
        }
        self.at += 1;
        Ok(())
    }

    fn word(&mut self, word: &str) -> Result<()> {
        if !self.text[self.at..].starts_with(word) {
            return Err(self.lacks("a value"));
        }
        self.at += word.len();
        Ok(())
    }

    fn quoted(&mut self) -> Result<Cow<'a, str>> {
        let inside = &self.text[self.at + 1..];
        let length = plain_length(inside.as_bytes());
        if inside.as_bytes().get(length) == Some(&b'"') {
            self.at += length + 2;
            return Ok(Cow::Borrowed(&inside[..length]));
        }

        let mut strings = serde_json::Deserializer::from_str(&self.text[self.at..]).into_iter::<String>();
        let Some(Ok(text)) = strings.next() else { return Err(self.lacks("a valid string")) };
        self.at += strings.byte_offset();
        Ok(Cow::Owned(text))
    }

    fn numeral(&mut self) -> Result<Numeral> {
        let rest = &self.text[self.at..];
        let length = rest.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E'));
        let text = &rest[..length.count()];
        self.at += text.len();

        let is_plain = text.len() <= DIGITS_MAX && (text == "0" || !text.starts_with('0'));
        if is_plain && let Ok(value) = text.parse() {
            return Ok(Numeral::Unsigned(value));
        }

        let number: Number = text.parse().map_err(|_| Error::custom("invalid number"))?;
        let whole = number.as_u64().map(Numeral::Unsigned).or_else(|| number.as_i64().map(Numeral::Signed));
        Ok(whole.unwrap_or_else(|| Numeral::Float(number.as_f64().unwrap_or_default())))
    }
}

struct StructName<'a>(&'a str);

impl Expected for StructName<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "struct {}", self.0)
    }
}

/// The number of bytes before the first quote, backslash or control character. It tests eight bytes at once: a
/// subtraction sets the top bit of the first byte that is smaller than the subtrahend.
fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);

    let (words, tail) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, b' ') | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + tail.iter().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\')).count()
}
