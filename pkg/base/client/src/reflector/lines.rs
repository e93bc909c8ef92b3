//! Lines in a stream of chunks.

use bytes::{Bytes, BytesMut};

use super::{EVENT_BYTES_MAX, ListWatchError};

/// Splits a stream of chunks into lines, without copying if a chunk ends with a line.
#[derive(Default)]
pub(super) struct LineSplitter {
    partial: BytesMut,
    chunk: Bytes,
}

impl LineSplitter {
    pub(super) fn push(&mut self, chunk: Bytes) {
        debug_assert!(self.chunk.is_empty(), "the last chunk was read to its end");
        self.chunk = chunk;
    }

    /// The next complete, non-empty line, or `None` if more input is needed.
    pub(super) fn next(&mut self) -> Result<Option<Bytes>, ListWatchError> {
        loop {
            let Some(end) = memchr::memchr(b'\n', &self.chunk) else {
                if self.partial.len() + self.chunk.len() > EVENT_BYTES_MAX {
                    return Err(ListWatchError::TooLarge);
                }
                self.partial.extend_from_slice(&self.chunk);
                self.chunk.clear();
                return Ok(None);
            };
            let head = self.chunk.split_to(end + 1);
            let line = if self.partial.is_empty() {
                head.slice(..end)
            } else {
                self.partial.extend_from_slice(&head[..end]);
                self.partial.split().freeze()
            };
            if !line.trim_ascii().is_empty() {
                return Ok(Some(line));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_found_across_chunks() {
        let mut lines = LineSplitter::default();
        let mut found = Vec::new();
        for chunk in ["{\"a\"", ":1}\n{\"b\":2}\n\n", "{", "}", "\n", "rest"] {
            lines.push(Bytes::from_static(chunk.as_bytes()));
            while let Some(line) = lines.next().unwrap() {
                found.push(String::from_utf8(line.to_vec()).unwrap());
            }
        }
        assert_eq!(found, ["{\"a\":1}", "{\"b\":2}", "{}"]);
    }

    #[test]
    fn an_endless_line_is_refused() {
        let mut lines = LineSplitter::default();
        lines.push(Bytes::from(vec![b'x'; EVENT_BYTES_MAX]));
        assert!(lines.next().unwrap().is_none());
        lines.push(Bytes::from_static(b"x"));
        assert!(matches!(lines.next(), Err(ListWatchError::TooLarge)));
    }
}
