//! Encodes and decodes D-Bus messages, in the little-endian format of the specification.

use std::os::fd::OwnedFd;

pub const CALL: u8 = 1;
pub const RETURN: u8 = 2;
pub const ERROR: u8 = 3;
pub const SIGNAL: u8 = 4;

/// A message. Empty strings are not encoded.
#[derive(Debug, Default)]
pub struct Message {
    pub kind: u8,
    /// Identifies the message in the reply.
    #[allow(dead_code)]
    pub serial: u32,
    pub reply_to: u32,
    pub path: String,
    pub interface: String,
    pub member: String,
    pub error: String,
    pub destination: String,
    pub sender: String,
    pub signature: String,
    pub body: Vec<u8>,
    pub fds: Vec<OwnedFd>,
}

/// An argument of a method call.
pub enum Argument<'a> {
    Text(&'a str),
    Int(i32),
    Bool(bool),
    /// The properties of a systemd unit.
    Properties(&'a [(&'a str, Value<'a>)]),
    /// An empty list of auxiliary units, for systemd's `StartTransientUnit`.
    NoUnits,
}

/// The value of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Text(&'a str),
    Bool(bool),
    Number(u64),
}

impl Message {
    /// A call of one of `destination`'s methods.
    pub fn call(destination: &str, path: &str, interface: &str, member: &str) -> Self {
        Self {
            kind: CALL,
            destination: destination.to_owned(),
            path: path.to_owned(),
            interface: interface.to_owned(),
            member: member.to_owned(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with(mut self, argument: &Argument<'_>) -> Self {
        match argument {
            Argument::Text(text) => {
                put_text(&mut self.body, text);
                self.signature.push('s');
            }
            Argument::Int(number) => {
                put_u32(&mut self.body, number.cast_unsigned());
                self.signature.push('i');
            }
            Argument::Bool(flag) => {
                put_u32(&mut self.body, u32::from(*flag));
                self.signature.push('b');
            }
            Argument::Properties(properties) => {
                put_properties(&mut self.body, properties);
                self.signature.push_str("a(sv)");
            }
            Argument::NoUnits => {
                put_u32(&mut self.body, 0);
                pad(&mut self.body, 8);
                self.signature.push_str("a(sa(sv))");
            }
        }
        self
    }

    pub fn encode(&self, serial: u32) -> Vec<u8> {
        let mut fields = Vec::new();
        let texts = [
            (1, 'o', &self.path),
            (2, 's', &self.interface),
            (3, 's', &self.member),
            (4, 's', &self.error),
            (6, 's', &self.destination),
            (8, 'g', &self.signature),
        ];
        for (code, kind, text) in texts.into_iter().filter(|(_, _, text)| !text.is_empty()) {
            begin_field(&mut fields, code, kind);
            if kind == 'g' { put_signature(&mut fields, text) } else { put_text(&mut fields, text) }
        }
        for (code, number) in [(5, self.reply_to), (9, u32::try_from(self.fds.len()).unwrap_or(0))] {
            if number != 0 {
                begin_field(&mut fields, code, 'u');
                put_u32(&mut fields, number);
            }
        }
        let mut out = vec![b'l', self.kind, 0, 1];
        put_u32(&mut out, u32::try_from(self.body.len()).unwrap_or(u32::MAX));
        put_u32(&mut out, serial);
        put_u32(&mut out, u32::try_from(fields.len()).unwrap_or(u32::MAX));
        out.extend(fields);
        pad(&mut out, 8);
        out.extend(&self.body);
        out
    }

    /// Decodes a complete message; also returns the number of file descriptors that belong to it.
    pub fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let fields_length = u32_at(bytes, 12)? as usize;
        let mut message = Self { kind: *bytes.get(1)?, serial: u32_at(bytes, 8)?, ..Self::default() };
        let (mut fields, mut fds) = (Reader { bytes: bytes.get(..16 + fields_length)?, at: 16 }, 0);
        while fields.at < fields.bytes.len() {
            fields.align(8);
            let code = fields.byte()?;
            let kind = fields.signature()?;
            match kind.as_str() {
                "u" => match (code, fields.u32()?) {
                    (5, serial) => message.reply_to = serial,
                    (9, count) => fds = count as usize,
                    _ => {}
                },
                "s" | "o" | "g" => {
                    let text = if kind == "g" { fields.signature()? } else { fields.text()? };
                    match code {
                        1 => message.path = text,
                        2 => message.interface = text,
                        3 => message.member = text,
                        4 => message.error = text,
                        6 => message.destination = text,
                        7 => message.sender = text,
                        8 => message.signature = text,
                        _ => {}
                    }
                }
                // Newer kinds of header fields may have a format that cannot be skipped.
                _ => return None,
            }
        }
        message.body = bytes.get((16 + fields_length).next_multiple_of(8)..)?.to_vec();
        Some((message, fds))
    }

    pub fn reader(&self) -> Reader<'_> {
        Reader { bytes: &self.body, at: 0 }
    }
}

fn pad(out: &mut Vec<u8>, to: usize) {
    out.resize(out.len().next_multiple_of(to), 0);
}

fn put_u32(out: &mut Vec<u8>, number: u32) {
    pad(out, 4);
    out.extend(number.to_le_bytes());
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_u32(out, u32::try_from(text.len()).unwrap_or(u32::MAX));
    out.extend(text.as_bytes());
    out.push(0);
}

fn put_signature(out: &mut Vec<u8>, text: &str) {
    out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
    out.extend(text.as_bytes());
    out.push(0);
}

/// An array of structs. Its length does not include the padding before the first one.
fn put_properties(out: &mut Vec<u8>, properties: &[(&str, Value<'_>)]) {
    put_u32(out, 0);
    let length_at = out.len() - 4;
    pad(out, 8);
    let first = out.len();
    for (name, value) in properties {
        pad(out, 8);
        put_text(out, name);
        match value {
            Value::Text(text) => {
                put_signature(out, "s");
                put_text(out, text);
            }
            Value::Bool(flag) => {
                put_signature(out, "b");
                put_u32(out, u32::from(*flag));
            }
            Value::Number(number) => {
                put_signature(out, "t");
                pad(out, 8);
                out.extend(number.to_le_bytes());
            }
        }
    }
    let length = u32::try_from(out.len() - first).unwrap_or(u32::MAX);
    out[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
}

fn begin_field(out: &mut Vec<u8>, code: u8, kind: char) {
    pad(out, 8);
    out.push(code);
    put_signature(out, &kind.to_string());
}

pub fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Reads consecutive values.
pub struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn align(&mut self, to: usize) {
        self.at = self.at.next_multiple_of(to);
    }

    fn byte(&mut self) -> Option<u8> {
        self.at += 1;
        self.bytes.get(self.at - 1).copied()
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.align(4);
        self.at += 4;
        u32_at(self.bytes, self.at - 4)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.align(8);
        self.at += 8;
        Some(u64::from_le_bytes(self.bytes.get(self.at - 8..self.at)?.try_into().ok()?))
    }

    fn exactly(&mut self, length: usize) -> Option<String> {
        let text = self.bytes.get(self.at..self.at.checked_add(length)?)?;
        // The string is followed by a zero byte.
        self.at += length + 1;
        String::from_utf8(text.to_vec()).ok()
    }

    pub fn text(&mut self) -> Option<String> {
        let length = self.u32()? as usize;
        self.exactly(length)
    }

    pub fn signature(&mut self) -> Option<String> {
        let length = usize::from(self.byte()?);
        self.exactly(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let sent = Message::call("a.b", "/a", "a.I", "Do").with(&Argument::Text("x")).with(&Argument::Int(-1));
        let (read, fds) = Message::decode(&sent.encode(7)).expect("a message");
        assert_eq!((read.kind, read.serial, fds), (CALL, 7, 0));
        assert_eq!((read.path.as_str(), read.interface.as_str(), read.member.as_str()), ("/a", "a.I", "Do"));
        assert_eq!((read.destination.as_str(), read.signature.as_str()), ("a.b", "si"));
        let mut body = read.reader();
        assert_eq!((body.text().as_deref(), body.u32()), (Some("x"), Some(u32::MAX)));
        assert_eq!(body.u32(), None, "the end");
    }

    /// Composed by hand from the specification: the length of an array, then structs aligned to eight bytes.
    #[test]
    fn properties_are_an_array_of_structs() {
        let call = Message::call("a.b", "/a", "a.I", "Do")
            .with(&Argument::Properties(&[("Ab", Value::Number(7)), ("C", Value::Bool(true))]))
            .with(&Argument::NoUnits);
        assert_eq!(call.signature, "a(sv)a(sa(sv))");
        let expected: Vec<u8> = [
            vec![40, 0, 0, 0, 0, 0, 0, 0],
            vec![2, 0, 0, 0, b'A', b'b', 0, 1, b't', 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0],
            vec![1, 0, 0, 0, b'C', 0, 1, b'b', 0, 0, 0, 0, 1, 0, 0, 0],
            vec![0, 0, 0, 0, 0, 0, 0, 0],
        ]
        .concat();
        assert_eq!(call.body, expected);
    }

    #[test]
    fn what_is_cut_short_is_no_message() {
        let bytes = Message::call("a.b", "/a", "a.I", "Do").with(&Argument::Text("text")).encode(1);
        let fields = 16 + u32_at(&bytes, 12).expect("a length") as usize;
        for length in 0..fields {
            assert!(Message::decode(&bytes[..length]).is_none(), "{length} bytes");
        }
        let mut wild = bytes.clone();
        wild[16 + 4] = 0xff;
        // No type may make it panic.
        let _ = Message::decode(&wild);
    }
}
