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

/// The text of a YAML document, without its byte-order mark.
pub fn read(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match bytes {
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes),
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => std::str::from_utf8(text).map(Cow::Borrowed).map_err(|error| {
            let good = &text[..error.valid_up_to()];
            NotText { line: 1 + good.iter().filter(|byte| **byte == b'\n').count(), encoding: "UTF-8" }
        }),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, NotText> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    let fault = |text: &str| NotText { line: 1 + text.matches('\n').count(), encoding: "UTF-16" };
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(character.map_err(|_| fault(&text))?);
    }
    if rest.is_empty() { Ok(Cow::Owned(text)) } else { Err(fault(&text)) }
}

/// The place and the kind of an error in YAML. It quotes nothing of the text, which may hold passwords.
pub fn yaml_fault(error: &serde_saphyr::Error) -> String {
    let text = error.without_snippet().to_string();
    let kind = text.split(" at line ").next().unwrap_or_default();
    let kind = kind.split([':', '"', '`', '\n']).next().unwrap_or_default().trim();
    match error.location() {
        Some(place) => format!("line {}, column {}: {kind}", place.line(), place.column()),
        None => kind.to_owned(),
    }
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
    let text = read(&bytes)?;
    check_spaces(&text)?;
    Ok(text.into_owned())
}

/// The settings in a file of YAML or JSON; the defaults if it is empty.
pub fn parse_settings<T: serde::de::DeserializeOwned + Default>(file: impl std::io::Read) -> Result<T, SettingsError> {
    let text = read_settings(file)?;
    if text.trim().is_empty() {
        return Ok(T::default());
    }
    let parsed: Option<T> = serde_saphyr::from_str(&text).map_err(|error| SettingsError::Yaml(yaml_fault(&error)))?;
    Ok(parsed.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blank_list_is_empty_and_a_number_may_have_a_capital_prefix() {
        let read: std::collections::BTreeMap<String, Vec<u32>> =
            parse_settings(&b"blank:\nmodes: [0X1F]\n"[..]).unwrap();
        assert!(read["blank"].is_empty());
        assert_eq!(read["modes"], [31]);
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
        assert_eq!(why(&cut), "line 3: the text is not UTF-16");
        assert_eq!(why(&[0xfe, 0xff, 0xd8, 0x00, 0x00, 0x61]), "line 1: the text is not UTF-16");
    }

    #[test]
    fn a_no_break_space_is_named() {
        let error = read_settings("node-name:\u{a0}one\ntls-san: [a]\n".as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("line 1, column 11: a no-break space (U+00A0)"), "{error}");
    }
}
