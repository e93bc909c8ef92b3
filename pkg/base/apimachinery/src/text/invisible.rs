//! Finds characters that look like a space, or like nothing, in the syntax of YAML. They come with text that is copied
//! from web pages. A parser takes them for part of a word, and then blames another line or reads another structure.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {name} (U+{code:04X}); delete it, or replace it with an ordinary space")]
pub struct InvisibleCharacter {
    line: usize,
    column: usize,
    name: &'static str,
    code: u32,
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
    match value.chars().find_map(|character| Some((name_of(character)?, u32::from(character)))) {
        Some((name, code)) => format!("{complaint}; the value contains {name} (U+{code:04X})"),
        None => complaint.to_owned(),
    }
}

/// Fails if such a character indents a line, or follows a dash, a key or a comma of a list. Values and comments may
/// contain them.
pub fn check_spaces(text: &str) -> Result<(), InvisibleCharacter> {
    // The indentation of the line that began a block of text with `|` or `>`.
    let mut block = None;
    for (index, line) in text.lines().enumerate() {
        let indentation = line.len() - line.trim_start_matches(' ').len();
        if indentation == line.len() || block.is_some_and(|outer| indentation > outer) {
            continue;
        }
        let code = line.split(" #").next().filter(|code| !code.starts_with('#')).unwrap_or_default();
        let opens_block = code.trim_end_matches(|c| matches!(c, ' ' | '+' | '-' | '1'..='9')).ends_with(['|', '>']);
        block = opens_block.then_some(indentation);
        let first = code.chars().find_map(|character| Some((character, name_of(character)?)));
        if let Some((character, name)) = first
            && let Some((before, after)) = code.split_once(character)
            && is_in_syntax(before, after)
        {
            let column = before.chars().count() + 1;
            return Err(InvisibleCharacter { line: index + 1, column, name, code: character.into() });
        }
    }
    Ok(())
}

fn is_in_syntax(before: &str, after: &str) -> bool {
    let before = before.trim_start_matches([' ', '-']);
    if ['"', '\''].iter().any(|quote| before.matches(*quote).count() % 2 == 1) {
        return false;
    }
    let value = before.split_once(": ").map(|(_, value)| value.trim_start());
    if before.starts_with(['[', '{']) || value.is_some_and(|value| value.starts_with(['[', '{'])) {
        return before.trim_end().ends_with(['[', ']', '{', '}', ',', ':']);
    }
    value.map_or(before.is_empty() || before.ends_with(':') || after.starts_with(':'), str::is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_syntax_must_be_free_of_them() {
        for (text, place) in [
            ("a:_b\nc: d", Some((1, 3))),
            ("a_: b", Some((1, 2))),
            ("\"a\": _b", Some((1, 6))),
            ("a:\r\n__- b", Some((2, 1))),
            ("a:\n  -_b", Some((2, 4))),
            ("a: [b,_c]", Some((1, 7))),
            ("- {a: b, c:_d}", Some((1, 12))),
            ("a: |-\n  _b\n\n  c:_d\ne:_f", Some((5, 3))),
            ("#_a:_\nb: c #_\nd: e_f\ng: '_'\nh: [\"i,_j\"]\nk:\n- l_m", None),
        ] {
            for character in ["\u{a0}", "\u{200b}", "\u{3000}"] {
                let found = check_spaces(&text.replace('_', character)).err();
                assert_eq!(found.map(|found| (found.line, found.column)), place, "{text}");
            }
        }
    }
}
