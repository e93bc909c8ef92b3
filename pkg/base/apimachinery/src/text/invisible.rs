//! Finds characters that look like a space, or like nothing, in the syntax of YAML. They come with text that is copied
//! from web pages. A parser takes them for part of a word, and then blames another line or reads another structure.

use serde_saphyr::granit_parser::{Event, Parser};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {name} (U+{code:04X}); delete it, or replace it with an ordinary space")]
pub struct InvisibleCharacter {
    line: usize,
    name: &'static str,
    code: u32,
}

impl InvisibleCharacter {
    /// The first one in a text that begins in `line`, with the text before and after it.
    fn first_in(text: &str, line: usize) -> Option<(&str, Self, &str)> {
        let (character, name) = text.chars().find_map(|character| Some((character, name_of(character)?)))?;
        let (before, after) = text.split_once(character)?;
        Some((before, Self { line: line + before.matches('\n').count(), name, code: character.into() }, after))
    }
}

fn name_of(character: char) -> Option<&'static str> {
    match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{ad}' => Some("an invisible character"),
        '\u{feff}' => Some("a byte-order mark inside the text"),
        _ => (character.is_whitespace() && !character.is_ascii()).then_some("an unusual space"),
    }
}

/// Adds to a complaint about a value that the value has such a character, if it has one. The value stays out of the text.
pub fn naming_invisible(complaint: &str, value: &str) -> String {
    match InvisibleCharacter::first_in(value, 1) {
        Some((_, InvisibleCharacter { name, code, .. }, _)) => {
            format!("{complaint}; the value contains {name} (U+{code:04X})")
        }
        None => complaint.to_owned(),
    }
}

/// Fails if the text has such a character and is no YAML, or if the parser has made a word of one that stands for an
/// indentation, or for the space beside a colon or a dash. Values and comments may contain them.
pub fn check_spaces(text: &str) -> Result<(), InvisibleCharacter> {
    let Some((_, first, _)) = InvisibleCharacter::first_in(text, 1) else { return Ok(()) };
    for event in Parser::new_from_str(text) {
        let Ok((event, span)) = event else { return Err(first) };
        if let Event::Scalar { value, style, .. } = event
            && style.is_plain()
            && let Some((before, found, after)) = InvisibleCharacter::first_in(&value, span.start.line())
        {
            let is_key =
                span.end.byte_offset().and_then(|end| text.get(end..)).is_some_and(|rest| rest.starts_with(':'));
            if matches!(before, "" | "-") || before.ends_with(':') || (is_key && after.is_empty()) {
                return Err(found);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_syntax_must_be_free_of_them() {
        for (text, line) in [
            ("a:_b\nc: d", Some(1)),
            ("a_: b", Some(1)),
            ("\"a\": _b", Some(1)),
            ("a:\r\n__- b", Some(2)),
            ("a:\n__b: c", Some(2)),
            ("a:\n  -_b", Some(2)),
            ("a: [b,_c]", Some(1)),
            ("- {a: b, c:_d}", Some(1)),
            ("a: |-\n  _b\n\n  c:_d\ne:\n  f:_g", Some(6)),
            ("#_a:_\nb: c #_\nd: e_f\ng: '_'\nh: [\"i,_j\"]\nk:\n- l_m", None),
        ] {
            for character in ["\u{a0}", "\u{200b}", "\u{3000}"] {
                let found = check_spaces(&text.replace('_', character)).err();
                assert_eq!(found.map(|found| found.line), line, "{text}");
            }
        }
    }
}
