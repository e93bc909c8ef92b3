//! Decodes texts as saved by editors and shells: UTF-8, or UTF-16 with a byte-order mark. YAML allows both.

mod invisible;
mod scalars;

use std::borrow::Cow;

pub use invisible::{InvisibleCharacter, check_spaces, naming_invisible};
pub use scalars::yaml_as_text;

/// The bytes are not valid text; contains the first invalid line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: the text is not {encoding}")]
pub struct NotText {
    pub line: usize,
    pub encoding: &'static str,
}

/// The text without its byte-order mark. What is not valid becomes U+FFFD, so this is for files that may have any
/// encoding where it does not matter, as in a comment.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// Like [`decode`], but refuses what is not valid.
pub fn read(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match encoding_rs::UTF_8.decode(bytes) {
        (text, _, false) => Ok(text),
        (text, encoding, true) => {
            let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
            Err(NotText { line: 1 + valid.matches('\n').count(), encoding: encoding.name() })
        }
    }
}

/// The place and the kind of an error in YAML. It quotes nothing of the text, which may hold passwords.
fn yaml_fault(error: serde_saphyr::Error) -> SettingsError {
    let text = error.without_snippet().to_string();
    let kind = text.split(" at line ").next().unwrap_or_default();
    let kind = kind.split([':', ';', '"', '`', '\n']).next().unwrap_or_default().trim();
    SettingsError::Yaml(match error.location() {
        Some(place) => format!("line {}, column {}: {kind}", place.line(), place.column()),
        None => kind.to_owned(),
    })
}

/// Why a file of settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("larger than {SETTINGS_BYTES_MAX} bytes; is this the right file?")]
    TooLarge,
    #[error(transparent)]
    NotText(#[from] NotText),
    #[error(transparent)]
    Invisible(#[from] InvisibleCharacter),
    #[error("{0}")]
    Yaml(String),
}

const SETTINGS_BYTES_MAX: u64 = 1 << 20;

/// The text of a file of settings.
pub fn read_settings(file: impl std::io::Read) -> Result<String, SettingsError> {
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut file.take(SETTINGS_BYTES_MAX + 1), &mut bytes)?;
    if bytes.len() as u64 > SETTINGS_BYTES_MAX {
        return Err(SettingsError::TooLarge);
    }
    Ok(read(&bytes)?.into_owned())
}

/// The settings in a file of YAML or JSON; the defaults if it is empty.
pub fn parse_settings<T: serde::de::DeserializeOwned + Default>(file: impl std::io::Read) -> Result<T, SettingsError> {
    let text = read_settings(file)?;
    if text.trim().is_empty() {
        return Ok(T::default());
    }
    check_spaces(&text)?;
    // A blank value counts as an empty list or map.
    let options = serde_saphyr::options! { null_as_string: true, coerce_quoted_scalars: true };
    let parsed: Option<T> = serde_saphyr::from_str_with_options(&text, options).map_err(yaml_fault)?;
    Ok(parsed.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_blank_list_is_empty_and_a_number_may_have_a_capital_prefix() {
        let read: BTreeMap<String, Vec<u32>> = parse_settings(&b"blank:\nmodes: [0X1F]\n"[..]).unwrap();
        assert!(read["blank"].is_empty());
        assert_eq!(read["modes"], [31]);
        let read: BTreeMap<String, BTreeMap<String, bool>> =
            parse_settings(&b"blank:\nset: {a: 'true'}\n"[..]).unwrap();
        assert!(read["blank"].is_empty() && read["set"]["a"]);
    }

    fn encoded(text: &str, mark: [u8; 2], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.into_iter().chain(text.encode_utf16().flat_map(bytes)).collect()
    }

    #[test]
    fn texts_are_read_by_their_marks() {
        let text = "a: é\nb: 🦀\n";
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            encoded(text, [0xff, 0xfe], u16::to_le_bytes),
            encoded(text, [0xfe, 0xff], u16::to_be_bytes),
        ] {
            assert_eq!(read(&bytes).as_deref(), Ok(text));
        }
        assert_eq!(read(b"").as_deref(), Ok(""));
    }

    #[test]
    fn what_is_no_text_is_told_by_its_line() {
        let why = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
        assert_eq!(why(b"a: b\nc: \xe9t\xe9\n"), "line 2: the text is not UTF-8");
        let mut cut = encoded("a\nb\nc", [0xff, 0xfe], u16::to_le_bytes);
        cut.pop();
        assert_eq!(why(&cut), "line 3: the text is not UTF-16LE");
        assert_eq!(why(&[0xfe, 0xff, 0xd8, 0x00, 0x00, 0x61]), "line 1: the text is not UTF-16BE");
    }
}
