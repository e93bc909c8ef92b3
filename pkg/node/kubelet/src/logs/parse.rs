//! Parses one line of a CRI log.

use jiff::Timestamp;

/// A parsed line, without its newline.
#[derive(Debug, PartialEq, Eq)]
pub struct LogLine<'a> {
    pub time: &'a str,
    pub stderr: bool,
    /// The runtime split a long line here; the next line continues it.
    pub partial: bool,
    pub text: &'a [u8],
}

impl LogLine<'_> {
    /// The time with nine decimals, so that lines can be sorted as text. Runtimes leave out the last zeros.
    pub fn padded_time(&self) -> String {
        let (clock, zone) = self.time.split_at(self.time.rfind(['Z', '+', '-']).unwrap_or(self.time.len()));
        let (seconds, fraction) = clock.split_once('.').unwrap_or((clock, ""));
        format!("{seconds}.{fraction:0<9}{zone}")
    }

    pub fn timestamp(&self) -> Option<Timestamp> {
        self.time.parse().ok()
    }
}

/// `2016-10-06T00:17:09.669794202Z stdout F text`
pub fn line(raw: &[u8]) -> Option<LogLine<'_>> {
    let raw = raw.strip_suffix(b"\n").unwrap_or(raw);
    let mut parts = raw.splitn(4, |b| *b == b' ');
    let time = std::str::from_utf8(parts.next()?).ok()?;
    let stderr = match parts.next()? {
        b"stdout" => false,
        b"stderr" => true,
        _ => return None,
    };
    let tag = parts.next()?;
    let text = parts.next().unwrap_or_default();
    // Further tags are reserved for future versions.
    let partial = tag.split(|b| *b == b':').next() == Some(b"P");
    Some(LogLine { time, stderr, partial, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines() {
        let full = line(b"2016-10-06T00:17:09.669794202Z stdout F a b  c\n").expect("a line");
        assert_eq!((full.text, full.partial, full.stderr), (&b"a b  c"[..], false, false));
        assert!(full.timestamp().is_some());
        let partial = line(b"2016-10-06T00:17:09.669794202Z stderr P:x y").expect("a line");
        assert_eq!((partial.text, partial.partial, partial.stderr), (&b"y"[..], true, true));
        assert_eq!(line(b"2016-10-06T00:17:09Z stdout F ").expect("empty").text, b"");
        assert!(line(b"nonsense").is_none() && line(b"t stdin F x").is_none());
    }
}
