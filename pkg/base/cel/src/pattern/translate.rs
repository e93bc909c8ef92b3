//! Converts Go's syntax to that of the `regex` crate.
//!
//! They differ in details: in Go, classes such as `\w` only contain ASCII, a `{` that starts no count is literal, and
//! brackets have no set operations.

use std::iter::Peekable;
use std::str::Chars;

/// Converts a valid pattern. Groups lose their names, which Go allows to repeat.
pub fn translated(pattern: &str) -> String {
    let mut reader =
        RegexTranslator { rest: pattern.chars().peekable(), out: String::with_capacity(pattern.len() + 16) };
    while let Some(sign) = reader.rest.next() {
        match sign {
            '\\' => reader.escape(),
            '[' => reader.class(),
            '(' => reader.group(),
            '{' if !reader.is_count() => reader.out.push_str("\\{"),
            other => reader.out.push(other),
        }
    }
    reader.out
}

struct RegexTranslator<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
}

/// The content of a class such as `\d`, for use inside brackets.
fn perl_class(letter: char) -> Option<&'static str> {
    Some(match letter.to_ascii_lowercase() {
        'd' => "0-9",
        's' => r"\t\n\x0C\r ",
        'w' => "0-9A-Za-z_",
        _ => return None,
    })
}

impl RegexTranslator<'_> {
    /// Whether `{2}`, `{2,}` or `{2,3}` follows an opening brace.
    fn is_count(&self) -> bool {
        let inner: String = self.rest.clone().take_while(|sign| *sign != '}').take(16).collect();
        let closed = self.rest.clone().nth(inner.chars().count()) == Some('}');
        let (least, most) = inner.split_once(',').unwrap_or((&inner, ""));
        let is_number = |text: &str| text.bytes().all(|digit| digit.is_ascii_digit());
        closed && !least.is_empty() && is_number(least) && is_number(most)
    }

    /// Converts the text after an opening parenthesis, up to the group's content.
    fn group(&mut self) {
        self.out.push('(');
        let mut ahead = self.rest.clone();
        let is_open = ahead.next() == Some('?');
        ahead.next_if_eq(&'P');
        if is_open && ahead.next() == Some('<') {
            self.rest = ahead;
            self.rest.by_ref().find(|sign| *sign == '>');
        }
    }

    /// Converts the text after a backslash outside brackets.
    fn escape(&mut self) {
        match self.rest.next() {
            Some(sign @ ('b' | 'B')) => self.out.extend(["(?-u:\\", if sign == 'b' { "b)" } else { "B)" }]),
            Some('Q') => self.quoted(),
            Some(letter) => match perl_class(letter) {
                Some(class) => {
                    self.out.push_str(if letter.is_ascii_uppercase() { "[^" } else { "[" });
                    self.out.push_str(class);
                    self.out.push(']');
                }
                None => self.character(letter),
            },
            None => self.out.push('\\'),
        }
    }

    /// `\Q` to `\E`: literal characters.
    fn quoted(&mut self) {
        while let Some(sign) = self.rest.next() {
            if sign == '\\' && self.rest.next_if_eq(&'E').is_some() {
                return;
            }
            self.literal(sign);
        }
    }

    /// An escaped character that is not a class.
    fn character(&mut self, letter: char) {
        match letter {
            '0'..='7' => {
                let mut code = letter.to_digit(8).unwrap_or(0);
                for _ in 0..2 {
                    let Some(digit) = self.rest.next_if(|next| next.is_digit(8)) else { break };
                    code = code * 8 + digit.to_digit(8).unwrap_or(0);
                }
                self.literal(char::from_u32(code).unwrap_or_default());
            }
            'p' | 'P' => self.unicode_class(letter),
            'x' if self.rest.peek() == Some(&'{') => {
                self.out.push_str("\\x");
                while let Some(sign) = self.rest.next_if(|sign| *sign != '}') {
                    self.out.push(sign);
                }
                self.out.extend(self.rest.next());
            }
            letter if letter.is_ascii_alphanumeric() => self.out.extend(['\\', letter]),
            sign => self.literal(sign),
        }
    }

    /// `\pL`, `\p{Greek}` or `\p{^Greek}`.
    fn unicode_class(&mut self, letter: char) {
        let is_named = self.rest.next_if_eq(&'{').is_some();
        let is_negated = is_named && self.rest.next_if_eq(&'^').is_some();
        self.out.push_str(if (letter == 'p') == is_negated { r"\P" } else { r"\p" });
        if is_named {
            self.out.push('{');
            let name = self.rest.by_ref().take_while(|sign| *sign != '}');
            self.out.extend(name);
            self.out.push('}');
        } else {
            self.out.extend(self.rest.next());
        }
    }

    fn literal(&mut self, sign: char) {
        if sign.is_ascii_punctuation() && !matches!(sign, '<' | '>') {
            self.out.push('\\');
        }
        self.out.push(sign);
    }

    /// Converts the text from an opening bracket to the closing one.
    fn class(&mut self) {
        self.out.push('[');
        if self.rest.next_if_eq(&'^').is_some() {
            self.out.push('^');
        }
        // Whether the previous character can start a range, and whether the next one ends a range.
        let mut begins = false;
        let mut ends = false;
        let mut is_first = true;
        while let Some(sign) = self.rest.next() {
            let is_sign = match sign {
                ']' if !is_first => return self.out.push(']'),
                '-' if begins && self.rest.peek().is_some_and(|next| *next != ']') => {
                    self.out.push('-');
                    (begins, ends) = (false, true);
                    continue;
                }
                '[' if self.rest.peek() == Some(&':') => {
                    self.named_class();
                    false
                }
                '\\' => self.escape_in_class(),
                other => {
                    self.literal(other);
                    true
                }
            };
            (begins, ends, is_first) = (is_sign && !ends, false, false);
        }
    }

    /// Returns whether it was a single character.
    fn escape_in_class(&mut self) -> bool {
        let Some(letter) = self.rest.next() else {
            self.out.push('\\');
            return true;
        };
        let Some(class) = perl_class(letter) else {
            self.character(letter);
            return !matches!(letter, 'p' | 'P');
        };
        if letter.is_ascii_uppercase() {
            self.out.extend(["[^", class, "]"]);
        } else {
            self.out.push_str(class);
        }
        false
    }

    /// `[:alpha:]`, after `[` was read.
    fn named_class(&mut self) {
        self.out.push('[');
        for sign in self.rest.by_ref() {
            self.out.push(sign);
            if sign == ']' {
                return;
            }
        }
    }
}
