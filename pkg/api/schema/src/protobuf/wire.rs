//! Fields, numbers and lengths, without knowledge of types.
//! See <https://protobuf.dev/programming-guides/encoding/>.

use super::{ProtobufError, Result};

/// A value on the wire.
#[derive(Clone, Copy)]
pub enum WireValue<'a> {
    Varint(u64),
    Fixed64([u8; 8]),
    /// Not used by any type of the API.
    Fixed32,
    Bytes(&'a [u8]),
}

impl WireValue<'_> {
    /// The number of the wire type.
    pub fn number(self) -> u8 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Bytes(_) => 2,
            Self::Fixed32 => 5,
        }
    }
}

/// The fields of a message in order. Obsolete groups are skipped.
pub struct WireFields<'a>(pub &'a [u8]);

impl<'a> WireFields<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(ProtobufError::Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| ProtobufError::Truncated)
    }

    pub fn varint(&mut self) -> Result<u64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ProtobufError::Overflow)
    }

    /// The next field; `None` if a group was skipped.
    fn part(&mut self) -> Result<Option<(u64, WireValue<'a>)>> {
        let tag = self.varint()?;
        let wire = match tag & 7 {
            3 => {
                self.skip_group()?;
                return Ok(None);
            }
            4 => return Err(ProtobufError::EndOfGroup),
            _ => self.value(tag)?,
        };
        Ok(Some((tag >> 3, wire)))
    }

    fn value(&mut self, tag: u64) -> Result<WireValue<'a>> {
        Ok(match tag & 7 {
            0 => WireValue::Varint(self.varint()?),
            1 => WireValue::Fixed64(self.array()?),
            2 => {
                let length = usize::try_from(self.varint()?).map_err(|_| ProtobufError::Truncated)?;
                WireValue::Bytes(self.take(length)?)
            }
            5 => {
                self.take(4)?;
                WireValue::Fixed32
            }
            // Only the lowest three bits are left.
            other => return Err(ProtobufError::IllegalWireType(other as u8)),
        })
    }

    /// Skips a group after its start, including nested ones.
    fn skip_group(&mut self) -> Result<()> {
        let mut open = 1_u32;
        while open > 0 {
            let tag = self.varint()?;
            match tag & 7 {
                3 => open += 1,
                4 => open -= 1,
                _ => drop(self.value(tag)?),
            }
        }
        Ok(())
    }
}

impl<'a> Iterator for WireFields<'a> {
    type Item = Result<(u64, WireValue<'a>)>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.0.is_empty() {
            match self.part() {
                Ok(None) => {}
                Ok(Some(part)) => return Some(Ok(part)),
                Err(error) => {
                    self.0 = &[];
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

/// Encoded length of a number in bytes.
pub fn varint_length(value: u64) -> usize {
    // Seven bits per byte, and one byte for 0.
    (70 - (value | 1).leading_zeros() as usize) / 7
}

/// Encoded length of a field with a number below 16 that holds `length` bytes.
pub fn field_length(length: usize) -> usize {
    1 + varint_length(length as u64) + length
}

pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn put_tag(out: &mut Vec<u8>, number: u8, wire_type: u8) {
    put_varint(out, u64::from(number) << 3 | u64::from(wire_type));
}

pub fn put_number(out: &mut Vec<u8>, number: u8, value: u64) {
    put_tag(out, number, 0);
    put_varint(out, value);
}

pub fn put_double(out: &mut Vec<u8>, number: u8, value: f64) {
    put_tag(out, number, 1);
    out.extend_from_slice(&value.to_le_bytes());
}

/// A field's tag and length.
pub fn put_length(out: &mut Vec<u8>, number: u8, length: usize) {
    put_tag(out, number, 2);
    put_varint(out, length as u64);
}

pub fn put_bytes(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    put_length(out, number, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends the output of `write` as a field with a length prefix. The prefix is usually short; space for a longer one
/// is made afterwards.
pub fn put_nested(out: &mut Vec<u8>, number: u8, write: impl FnOnce(&mut Vec<u8>)) {
    put_tag(out, number, 2);
    let at = out.len();
    out.push(0);
    write(out);
    let length = out.len() - at - 1;
    if let Ok(short @ ..0x80) = u8::try_from(length) {
        out[at] = short;
        return;
    }

    // The first digit has its place. The others move from the end to the front.
    let digits = varint_length(length as u64);
    put_varint(out, length as u64);
    out[at] = out.remove(at + 1 + length);
    out[at + 1..].rotate_right(digits - 1);
}
