//! Syntax errors of regular expressions, in the words of Go's parser.

use std::mem;

/// Limit for nested repetitions, multiplied.
const REPEAT_MAX: u32 = 1_000;

/// The error of an invalid pattern: `error parsing regexp: …`.
#[must_use]
pub fn fault(pattern: &str) -> Option<String> {
    let mut reader =
        RegexSyntaxChecker { whole: pattern, rest: pattern, group: RegexGroup::default(), outer: Vec::new() };
    let (why, part) = reader.read().err()?;
    Some(format!("error parsing regexp: {why}: `{part}`"))
}

/// The reason, and the invalid part of the pattern.
type Fault<'a> = (&'static str, &'a str);

const BAD_ESCAPE: &str = "invalid escape sequence";
const BAD_RANGE: &str = "invalid character class range";
const BAD_SYNTAX: &str = "invalid or unsupported Perl syntax";

struct RegexSyntaxChecker<'a> {
    whole: &'a str,
    rest: &'a str,
    group: RegexGroup,
    /// The surrounding groups, outermost first.
    outer: Vec<RegexGroup>,
}

/// The part of a group read so far.
#[derive(Default)]
struct RegexGroup {
    /// There is an item before this that can be repeated.
    has_item: bool,
    /// Repetitions of the last item, multiplied by those inside it.
    last: u32,
    /// The highest such number of any item.
    most: u32,
}

impl<'a> RegexSyntaxChecker<'a> {
    fn read(&mut self) -> Result<(), Fault<'a>> {
        // Start of the previous repetition, if there was one.
        let mut repetition: Option<&'a str> = None;
        while let Some(sign) = self.rest.chars().next() {
            let before = self.rest;
            let mut repeats = None;
            match sign {
                '(' => self.open()?,
                ')' => self.close()?,
                '|' => {
                    self.rest = &before[1..];
                    self.group.has_item = false;
                }
                '[' => self.item(class(before)?),
                '*' | '+' | '?' => repeats = Some((&before[1..], 1)),
                '{' => match counts(before) {
                    None => self.item(&before[1..]),
                    Some((least, most, after)) => {
                        if least > REPEAT_MAX || most.is_some_and(|most| most > REPEAT_MAX || most < least) {
                            return Err(("invalid repeat count", part(before, after)));
                        }
                        repeats = Some((after, most.unwrap_or(least).max(1)));
                    }
                },
                '\\' => self.escaped()?,
                other => self.item(&before[other.len_utf8()..]),
            }
            if let Some((after, times)) = repeats {
                self.repeat(after, times, repetition)?;
            }
            repetition = repeats.map(|_| before);
        }
        if self.outer.is_empty() { Ok(()) } else { Err(("missing closing )", self.whole)) }
    }

    /// Finishes an item that ends at `rest`.
    fn item(&mut self, rest: &'a str) {
        self.rest = rest;
        self.repeated(1);
    }

    fn repeated(&mut self, times: u32) {
        self.group = RegexGroup { has_item: true, last: times, most: self.group.most.max(times) };
    }

    /// Handles the text after a backslash, outside brackets.
    fn escaped(&mut self) -> Result<(), Fault<'a>> {
        let rest = &self.rest[1..];
        if let Some(quoted) = rest.strip_prefix('Q') {
            let (text, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            if text.is_empty() {
                self.rest = after;
            } else {
                self.item(after);
            }
        } else if rest.starts_with(['A', 'b', 'B', 'z']) {
            self.item(&rest[1..]);
        } else {
            self.item(match class_escape(self.rest) {
                Some(after) => after?,
                None => escape(self.rest)?.1,
            });
        }
        Ok(())
    }

    /// Handles the repetition from `rest` to `after`. `last` is the repetition directly before it.
    fn repeat(&mut self, after: &'a str, times: u32, last: Option<&'a str>) -> Result<(), Fault<'a>> {
        let lazy = after.strip_prefix('?').unwrap_or(after);
        if let Some(last) = last {
            return Err(("invalid nested repetition operator", part(last, lazy)));
        }
        if !self.group.has_item {
            return Err(("missing argument to repetition operator", part(self.rest, lazy)));
        }
        let times = self.group.last.saturating_mul(times);
        if times > REPEAT_MAX {
            return Err(("invalid repeat count", part(self.rest, lazy)));
        }
        self.repeated(times);
        self.rest = lazy;
        Ok(())
    }

    fn open(&mut self) -> Result<(), Fault<'a>> {
        let before = self.rest;
        self.rest = match before.strip_prefix("(?") {
            None => &before[1..],
            Some(inner) => match inner.strip_prefix("P<").or_else(|| inner.strip_prefix('<')) {
                Some(name) => named(before, name)?,
                None => {
                    let (after, is_group) = flags(before, inner)?;
                    if !is_group {
                        self.rest = after;
                        // Go repeats the item before the flags. Nobody writes that, and the crate refuses it.
                        self.group.has_item = false;
                        return Ok(());
                    }
                    after
                }
            },
        };
        self.outer.push(mem::take(&mut self.group));
        Ok(())
    }

    fn close(&mut self) -> Result<(), Fault<'a>> {
        let Some(outer) = self.outer.pop() else { return Err(("unexpected )", self.whole)) };
        let inner = mem::replace(&mut self.group, outer);
        self.rest = &self.rest[1..];
        self.repeated(inner.most.max(1));
        Ok(())
    }
}

/// The text of a pattern between two positions.
fn part<'a>(from: &'a str, to: &str) -> &'a str {
    &from[..from.len() - to.len()]
}

/// Parses the name of a group, `name>`; returns the rest.
fn named<'a>(group: &'a str, name: &'a str) -> Result<&'a str, Fault<'a>> {
    let Some((name, after)) = name.split_once('>') else { return Err(("invalid named capture", group)) };
    let is_name = !name.is_empty() && name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric());
    if is_name { Ok(after) } else { Err(("invalid named capture", part(group, after))) }
}

/// Parses flags, `i-s:` or `i)`; returns the rest, and whether a group starts there.
fn flags<'a>(group: &'a str, inner: &'a str) -> Result<(&'a str, bool), Fault<'a>> {
    let mut is_negated = false;
    let mut has_flag = false;
    for (at, sign) in inner.char_indices() {
        let after = &inner[at + sign.len_utf8()..];
        match sign {
            'i' | 'm' | 's' | 'U' => has_flag = true,
            '-' if !is_negated => (is_negated, has_flag) = (true, false),
            ':' | ')' if !is_negated || has_flag => return Ok((after, sign == ':')),
            _ => return Err((BAD_SYNTAX, part(group, after))),
        }
    }
    Err((BAD_SYNTAX, group))
}

/// `{2}`, `{2,}` or `{2,3}`, and the rest.
fn counts(text: &str) -> Option<(u32, Option<u32>, &str)> {
    let (inner, after) = text.strip_prefix('{')?.split_once('}')?;
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(u32::MAX))
    };
    match inner.split_once(',') {
        None => number(inner).map(|count| (count, Some(count), after)),
        Some((least, "")) => number(least).map(|least| (least, None, after)),
        Some((least, most)) => Some((number(least)?, Some(number(most)?), after)),
    }
}

/// Parses a class such as `\d`, `\pL` or `\p{Greek}`, if there is one here; returns the rest.
fn class_escape(text: &str) -> Option<Result<&str, Fault<'_>>> {
    let after = text.strip_prefix('\\').and(text.get(2..))?;
    match text.as_bytes().get(1)? {
        b'd' | b'D' | b's' | b'S' | b'w' | b'W' => return Some(Ok(after)),
        b'p' | b'P' => {}
        _ => return None,
    }
    let end = match after.strip_prefix('{') {
        Some(name) => name.find('}').map(|at| at + 2),
        None => after.chars().next().map(char::len_utf8),
    };
    let (name, after) = after.split_at(end.unwrap_or(after.len()));
    let is_known = regex_syntax::parse(&format!(r"\p{}", name.replace('^', ""))).is_ok();
    Some(if is_known { Ok(after) } else { Err((BAD_RANGE, part(text, after))) })
}

/// Parses an escaped character; returns it and the rest.
fn escape(text: &str) -> Result<(char, &str), Fault<'_>> {
    let Some(sign) = text[1..].chars().next() else { return Err(("trailing backslash at end of expression", "")) };
    let after = &text[1 + sign.len_utf8()..];
    let simple = match sign {
        'a' => '\x07',
        'f' => '\x0C',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0B',
        'x' => return hex(text, after),
        '0'..='7' if sign == '0' || after.starts_with(|next: char| next.is_digit(8)) => {
            let more = after.chars().take(2).take_while(|digit| digit.is_digit(8)).count();
            let code = u32::from_str_radix(&text[1..2 + more], 8).ok().and_then(char::from_u32);
            return Ok((code.unwrap_or_default(), &after[more..]));
        }
        sign if sign.is_ascii() && !sign.is_ascii_alphanumeric() => sign,
        _ => return Err((BAD_ESCAPE, part(text, after))),
    };
    Ok((simple, after))
}

/// `\x41` or `\x{41}`, after `\x` was read.
fn hex<'a>(text: &'a str, after: &'a str) -> Result<(char, &'a str), Fault<'a>> {
    let sign = |code: u32, after: &'a str| Ok((char::from_u32(code).unwrap_or_default(), after));
    let Some(digits) = after.strip_prefix('{') else {
        let end = after.char_indices().nth(2).map_or(after.len(), |(at, _)| at);
        let (digits, after) = after.split_at(end);
        let is_code = digits.len() == 2 && digits.chars().all(|digit| digit.is_ascii_hexdigit());
        let code = u32::from_str_radix(digits, 16).ok().filter(|_| is_code);
        return code.map_or(Err((BAD_ESCAPE, part(text, after))), |code| sign(code, after));
    };
    let mut code = None;
    for (at, next) in digits.char_indices() {
        let after = &digits[at + next.len_utf8()..];
        let more = next.to_digit(16).map(|digit| code.unwrap_or(0) * 16 + digit);
        match (more.filter(|code| *code <= char::MAX.into()), code) {
            (Some(more), _) => code = Some(more),
            (None, Some(code)) if next == '}' => return sign(code, after),
            _ => return Err((BAD_ESCAPE, part(text, after))),
        }
    }
    Err((BAD_ESCAPE, text))
}

/// Parses a class in brackets; returns the rest.
fn class(text: &str) -> Result<&str, Fault<'_>> {
    const NAMES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
    let mut rest = text[1..].strip_prefix('^').unwrap_or(&text[1..]);
    let mut is_first = true;
    while is_first || !rest.starts_with(']') {
        is_first = false;
        let before = rest;
        if let Some((name, after)) = rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
            if !NAMES.split(' ').any(|known| known == name.trim_start_matches('^')) {
                return Err((BAD_RANGE, part(before, after)));
            }
            rest = after;
            continue;
        }
        if let Some(after) = class_escape(rest) {
            rest = after?;
            continue;
        }
        let low;
        (low, rest) = sign_in_class(text, rest)?;
        if let Some(end) = rest.strip_prefix('-').filter(|end| !end.starts_with(']')) {
            let high;
            (high, rest) = sign_in_class(text, end)?;
            if high < low {
                return Err((BAD_RANGE, part(before, rest)));
            }
        }
    }
    Ok(&rest[1..])
}

/// Parses one character of a class in brackets.
fn sign_in_class<'a>(class: &'a str, rest: &'a str) -> Result<(char, &'a str), Fault<'a>> {
    match rest.chars().next() {
        None => Err(("missing closing ]", class)),
        Some('\\') => escape(rest),
        Some(sign) => Ok((sign, &rest[sign.len_utf8()..])),
    }
}
