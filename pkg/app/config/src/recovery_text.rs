//! Gives a recovery file its lines back. Password managers join them, and people add titles.
//!
//! A message names the line and the cause, and never quotes the text, which is secret.

use std::io::Read;

use offsite::RecoveryKey;

pub(crate) const HEADER: &str = "\
# The recovery file of a Coracle cluster. Keep it secret, and away from the cluster's machines.
# To test the backups:         coracle backup test THIS_FILE
# To recover a blank machine:  coracle recover THIS_FILE
";
pub(crate) const MARK: &str = "#:";
const KEY_START: &str = "AGE-SECRET-KEY-1";
const KEY_LENGTH: usize = 74;
const BYTES_MAX: u64 = 1 << 20;
/// The beginnings of all lines that Coracle and age write, without their spaces.
const BEGINNINGS: [&str; 10] = [
    "#:etcd-s3",
    "#:secrets-encryption-key-file",
    "#earlieretcd-s3",
    "#earliersecrets-encryption-key-file",
    "#publickey:",
    "#created:",
    "#TherecoveryfileofaCoraclecluster.",
    "#Totestthebackups:",
    "#Torecoverablankmachine:",
    KEY_START,
];

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum RecoveryTextError {
    #[error("it has no secret key of age ({KEY_START}…); copy the whole file")]
    NoKey,
    #[error("the secret key in line {0} is part of a comment; put it on a line of its own")]
    KeyInComment(usize),
    #[error("the secret key in line {0} is incomplete or mistyped; it has {KEY_LENGTH} characters, all on one line")]
    BrokenKey(usize),
    #[error("line {0} is neither a comment nor a key; if it is the rest of the line before it, join the two")]
    Wrapped(usize),
    #[error("it is quoted, or in JSON or RTF; save it as plain text")]
    NotPlain,
}

/// The lines as `age` would read them.
pub(crate) struct MendedText {
    pub lines: Vec<String>,
    /// Some of the comments were plain text, such as a title.
    pub had_plain_text: bool,
}

/// A title may have any encoding, because the rest is ASCII. Web pages turn spaces into no-break spaces, and add
/// invisible characters, which would become part of a setting.
pub(crate) fn read(file: impl Read) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let is_invisible = |sign| matches!(sign, '\0' | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{feff}');
    Ok(apimachinery::text::decode(&bytes).replace(is_invisible, "").replace('\u{a0}', " "))
}

/// Whether the text is meant to be a recovery file, even a damaged one. A snapshot may contain anybody's keys.
pub(crate) fn is_recovery_file(text: &str) -> bool {
    !text.starts_with("coracle-snapshot") && !beginnings_in(text).is_empty()
}

fn begins_with(text: &str, beginning: &str) -> bool {
    let mut own = text.bytes().filter(|byte| *byte != b' ');
    beginning.bytes().all(|wanted| own.next().is_some_and(|byte| byte.eq_ignore_ascii_case(&wanted)))
}

/// The offsets at which a line of a recovery file begins.
fn beginnings_in(text: &str) -> Vec<usize> {
    let candidates = text.match_indices(['#', 'A', 'a']).map(|(at, _)| at);
    candidates.filter(|at| BEGINNINGS.iter().any(|beginning| begins_with(&text[*at..], beginning))).collect()
}

/// Splits a line that has several. A comment with one setting or key in it stays: the user has turned that off.
fn split(line: &str) -> Vec<&str> {
    let line = line.trim();
    let mut starts = beginnings_in(line);
    if line.starts_with('#') && starts.len() < 2 {
        return vec![line];
    }

    let mut parts = Vec::new();
    let mut rest = line;
    let is_joined = starts.len() > 1;
    while let Some(start) = starts.pop() {
        let (before, part) = rest.split_at(start);
        let (own, after) = part.split_at(length_of_line(part, is_joined));
        parts.extend([after, own]);
        rest = before;
    }
    parts.push(rest);
    parts.reverse();
    parts
}

/// The user's comment, or another remark, may follow a key or a joined setting.
fn length_of_line(part: &str, is_joined: bool) -> usize {
    if !part.starts_with('#') {
        let word = part.find(|it: char| !it.is_ascii_alphanumeric() && it != '-').unwrap_or(part.len());
        return word.min(KEY_LENGTH);
    }
    part[1..].find("# ").filter(|_| is_joined).map_or(part.len(), |at| at + 1)
}

pub(crate) fn mend(text: &str) -> Result<MendedText, RecoveryTextError> {
    // The marks of these forms would become part of the settings.
    if text.starts_with("{\\rtf") || text.contains("\\n#:") || text.contains("\"#:") {
        return Err(RecoveryTextError::NotPlain);
    }

    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut mended = MendedText { lines: Vec::new(), had_plain_text: false };
    let mut has_key = false;
    let mut is_among_settings = false;
    let mut wrapped = None;
    for (number, part) in (1..).zip(text.lines()).flat_map(|(number, line)| std::iter::repeat(number).zip(split(line)))
    {
        let part = part.trim();
        let is_key = begins_with(part, KEY_START);
        if is_key || part.starts_with(MARK) {
            wrapped.map_or(Ok(()), |number| Err(RecoveryTextError::Wrapped(number)))?;
            is_among_settings = !is_key;
        }

        if is_key {
            let key = part.to_ascii_uppercase();
            RecoveryKey::parse(&key).map_err(|_| RecoveryTextError::BrokenKey(number))?;
            mended.lines.push(key);
            has_key = true;
        } else if part.starts_with('#') {
            mended.lines.push(part.to_owned());
        } else if part.contains(char::is_alphanumeric) {
            wrapped = wrapped.or(is_among_settings.then_some(number));
            mended.lines.push(format!("# {part}"));
            mended.had_plain_text = true;
        }
    }

    match text.lines().position(|line| line.contains(KEY_START)) {
        _ if has_key => Ok(mended),
        Some(index) => Err(RecoveryTextError::KeyInComment(index + 1)),
        None => Err(RecoveryTextError::NoKey),
    }
}

/// Whether the line is one of [`HEADER`], with whatever spaces.
pub(crate) fn is_of_header(line: &str) -> bool {
    HEADER.lines().any(|own| own.split_whitespace().eq(line.split_whitespace()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery_file::{AUTHORITY, RecoveryFile, RecoverySettings};

    const CA: &str = "-----BEGIN CERTIFICATE-----\nMIIB+a/A\nAg==\n-----END CERTIFICATE-----\n";

    /// A file that has moved to another bucket, and has a comment of its user.
    fn written() -> RecoveryFile {
        let mut file = RecoveryFile::parse(&format!("# mine\n{}", RecoveryKey::generate().0)).unwrap();
        for bucket in ["old", "new"] {
            let all = [("etcd-s3-bucket", bucket), (AUTHORITY, CA), ("etcd-s3-secret-key", "a#b: \"c")];
            file.update(RecoverySettings::from(all.map(|(key, text)| (key.to_owned(), text.to_owned()))));
        }
        file
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<RecoveryFile> {
        let text = read(bytes).unwrap();
        assert!(is_recovery_file(&text));
        RecoveryFile::parse(&text)
    }

    #[test]
    fn a_copy_from_a_password_manager_has_the_same_key_and_settings() {
        let file = written();
        let text = file.text();
        let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        let texts = [
            text.replace('\n', " "),
            text.replace('\n', ""),
            text.replace('\n', "\r"),
            text.replace('\n', "\r\n\r\n"),
            text.replace(' ', "\u{a0}"),
            text.replace(':', "\u{200b}:").replace('\n', "\u{200b}\n"),
            text.to_owned() + "Ask Ann before you use it",
            format!("Production cluster\n{text}"),
            format!("# Production {}", text.replace('\n', " ")),
            format!("\u{feff}{text}"),
            format!("```\n{text}```\n"),
            format!("# #: etcd-s3-bucket: off\n# {}\n{text}", RecoveryKey::generate().0.lines().last().unwrap()),
        ];
        let encoded = [utf16(&format!("\u{feff}{text}")), utf16(&text), [b"B\xfcro\n", text.as_bytes()].concat()];

        for (index, bytes) in texts.map(String::into_bytes).into_iter().chain(encoded).enumerate() {
            let copy = parse(&bytes).unwrap_or_else(|error| panic!("{index}: {error}"));
            let public = |file: &RecoveryFile| Vec::from_iter(file.key.recipients().iter().map(ToString::to_string));
            assert_eq!((&copy.settings, public(&copy)), (&file.settings, public(&file)), "{index}");
            assert!(RecoveryKey::parse(&copy.text()).is_ok(), "{index}: age must read what a setup writes back");
        }
    }

    #[test]
    fn a_damaged_copy_gets_its_cause_and_no_secret() {
        let text = written().text();
        let last = 1 + text.lines().position(|line| line.starts_with(KEY_START)).unwrap();
        for (damaged, cause) in [
            (text[..text.find(KEY_START).unwrap() + 70].to_owned(), RecoveryTextError::BrokenKey(last)),
            (text.replace(KEY_START, &format!("{KEY_START}\n")), RecoveryTextError::BrokenKey(last)),
            (text.replace(KEY_START, &format!("# {KEY_START}")), RecoveryTextError::KeyInComment(last)),
            (text.split(KEY_START).next().unwrap().to_owned(), RecoveryTextError::NoKey),
            (text.replace("bucket: new", "bucket:\nnew"), RecoveryTextError::Wrapped(5)),
            (format!("{{\\rtf1 {text}}}"), RecoveryTextError::NotPlain),
            (text.replace('\n', "\\n"), RecoveryTextError::NotPlain),
            (text.replace('\n', "\"\n\""), RecoveryTextError::NotPlain),
        ] {
            assert_eq!(parse(damaged.as_bytes()).err().unwrap().downcast_ref(), Some(&cause));
        }
        assert!(!is_recovery_file("my notes") && !is_recovery_file(&format!("coracle-snapshot{text}")));
    }
}
