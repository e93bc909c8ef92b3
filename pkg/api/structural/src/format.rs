//! Checks the formats of strings that upstream knows; others are only documentation.

use std::net::IpAddr;
use std::sync::LazyLock;

use apimachinery::duration;
use apimachinery::validation::{is_dns1123_label, is_dns1123_subdomain};
use cel::pattern::Pattern;
use ipnet::IpNet;

/// Formats that are defined by a pattern.
static PATTERNS: LazyLock<Vec<(&str, Pattern)>> = LazyLock::new(|| {
    let uuid = |version: &str, variant: &str| {
        format!(r"(?i)^[0-9a-f]{{8}}-?[0-9a-f]{{4}}-?{version}-?{variant}[0-9a-f]{{3}}-?[0-9a-f]{{12}}$")
    };
    let byte = r"\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])\s*";
    let four = "[A-Za-z0-9+/]{4}";
    let patterns = [
        ("bsonobjectid", "^[0-9a-fA-F]{24}$".to_owned()),
        ("byte", format!("^({four})*([A-Za-z0-9+/]{{2}}==|[A-Za-z0-9+/]{{3}}=|{four})$")),
        ("hexcolor", "^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$".to_owned()),
        ("rgbcolor", format!(r"^rgb\({byte},{byte},{byte}\)$")),
        ("ssn", r"^\d{3}[- ]?\d{2}[- ]?\d{4}$".to_owned()),
        ("uuid", uuid("[0-9a-f]{4}", "[0-9a-f]")),
        ("uuid3", uuid("3[0-9a-f]{3}", "[0-9a-f]")),
        ("uuid4", uuid("4[0-9a-f]{3}", "[89ab]")),
        ("uuid5", uuid("5[0-9a-f]{3}", "[89ab]")),
    ];
    patterns.map(|(format, pattern)| (format, Pattern::new(&pattern))).into()
});

type Check = fn(&str) -> bool;

const CHECKS: &[(&str, Check)] = &[
    ("cidr", |text| plain_address(text).parse::<IpNet>().is_ok()),
    ("creditcard", is_credit_card),
    ("date", is_date),
    ("datetime", is_date_time),
    ("duration", is_duration),
    ("email", is_email),
    ("hostname", is_host_name),
    ("ipv4", |text| plain_address(text).parse::<IpAddr>().is_ok() && text.contains('.')),
    ("ipv6", |text| plain_address(text).parse::<IpAddr>().is_ok() && text.contains(':')),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("k8slongname", |text| is_dns1123_subdomain(text).is_empty()),
    ("k8sshortname", |text| is_dns1123_label(text).is_empty()),
    ("mac", is_mac),
    ("password", |_| true),
    ("uri", is_request_uri),
];

/// Dashes in names of formats are ignored.
fn plain(format: &str) -> String {
    format.replace('-', "")
}

/// Whether the format is checked.
pub fn is_known(format: &str) -> bool {
    let format = plain(format);
    CHECKS.iter().any(|(known, _)| *known == format) || PATTERNS.iter().any(|(known, _)| *known == format)
}

/// Whether the text matches the format. True for unknown formats.
pub fn fits(format: &str, text: &str) -> bool {
    let format = plain(format);
    if let Some((_, check)) = CHECKS.iter().find(|(known, _)| *known == format) {
        return check(text);
    }
    let pattern = PATTERNS.iter().find(|(known, _)| *known == format);
    pattern.is_none_or(|(_, pattern)| pattern.matches(text) == Ok(true))
}

/// Labels of letters, digits and symbols, with dashes between them. As in upstream's pattern, a single label can have a
/// dash only as its second character.
fn is_host_name(text: &str) -> bool {
    let is_sign =
        |c: char| !c.is_whitespace() && (!c.is_ascii() || c.is_ascii_alphanumeric() || "$+<=>^`|~".contains(c));
    let is_label = |label: &str| {
        label.starts_with(is_sign) && label.ends_with(is_sign) && label.chars().all(|c| c == '-' || is_sign(c))
    };
    let (rest, last) = text.rsplit_once('.').unwrap_or(("", text));
    let fits = if text.contains('.') {
        rest.split('.').all(is_label) && is_label(last) && last.chars().count() > 1 && !last.contains("--")
    } else {
        let mut signs = text.chars();
        signs.next().is_some_and(is_sign) && signs.enumerate().all(|(i, c)| is_sign(c) || (i == 0 && c == '-'))
    };
    fits && text.len() <= 255 && text.split('.').all(|label| label.len() <= 63)
}

/// Removes leading zeros from the numbers of an address, which upstream accepts here.
fn plain_address(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut begins = true;
    let mut rest = text.chars().peekable();
    while let Some(sign) = rest.next() {
        if !begins || sign != '0' || !rest.peek().is_some_and(char::is_ascii_digit) {
            plain.push(sign);
            begins = !sign.is_ascii_alphanumeric();
        }
    }
    plain
}

fn is_date(text: &str) -> bool {
    text.len() == "2006-01-02".len() && text.parse::<jiff::civil::Date>().is_ok()
}

/// A date, a `T`, and a time of day with an offset. Accepts more offsets than exist.
fn is_date_time(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let Some((date, time)) = text.split_once('t') else { return false };
    let digits = |text: &str, most: u8| {
        text.len() == 2 && text.bytes().all(|c| c.is_ascii_digit()) && text.parse::<u8>().is_ok_and(|n| n <= most)
    };
    let (Some(clock), Some(rest)) = (time.get(..8), time.get(8..)) else { return false };
    let parts: Vec<&str> = clock.split(':').collect();
    let [hours, minutes, seconds] = parts[..] else { return false };
    // A sign and digits may follow, for fractions of a second.
    let fraction = rest.strip_prefix('.').unwrap_or(rest);
    let offset = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
    let has_digits = fraction.len() == rest.len() || offset.len() < fraction.len();
    let is_offset = offset == "z"
        || offset
            .strip_prefix(['+', '-'])
            .and_then(|offset| offset.split_once(':'))
            .is_some_and(|(h, m)| digits(h, 99) && digits(m, 99));
    is_date(date) && digits(hours, 23) && digits(minutes, 59) && digits(seconds, 59) && has_digits && is_offset
}

/// Go's durations, or a number followed anywhere by a word for a unit: `3 weeks`.
fn is_duration(text: &str) -> bool {
    const UNITS: &[&str] = &["ns", "us", "\u{b5}s", "ms", "s", "m", "h", "hr", "d", "w", "wk"];
    const WORDS: &[&str] = &["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '\u{b5}';
    let behind_number = |(at, _): (usize, char)| {
        let unit = text[at..].trim_start_matches(|c: char| c.is_ascii_digit()).trim_start();
        let unit = unit.split(|c| !is_letter(c)).next().unwrap_or_default().to_lowercase();
        UNITS.contains(&&*unit) || WORDS.iter().any(|word| unit.starts_with(word))
    };
    duration::parse_go_duration(text).is_some()
        || text.char_indices().filter(|(_, c)| c.is_ascii_digit()).any(behind_number)
}

/// An address, or a name with an address in angle brackets.
fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = match text.strip_suffix('>').and_then(|text| text.rsplit_once('<')) {
        Some((_, address)) => address,
        None => text,
    };
    let is_atom = |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c);
    let is_dotted = |text: &str| text.split('.').all(|part| !part.is_empty() && part.chars().all(is_atom));
    address.rsplit_once('@').is_some_and(|(user, host)| {
        let is_quoted = user.len() > 2 && user.starts_with('"') && user.ends_with('"');
        let is_literal = host.starts_with('[') && host.ends_with(']');
        (is_quoted || is_dotted(user)) && (is_literal || is_dotted(host))
    })
}

/// Hexadecimal bytes joined by `:` or `-`, or pairs of bytes joined by `.`. Addresses have 6, 8 or 20 bytes.
fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(joint, length)| {
        let parts: Vec<&str> = text.split(joint).collect();
        let is_part = |part: &&str| part.len() == length && part.bytes().all(|c| c.is_ascii_hexdigit());
        matches!(parts.len() * length / 2, 6 | 8 | 20) && parts.iter().all(is_part)
    })
}

/// An absolute path, or a URI with a scheme, as parsed by Go's `url.ParseRequestURI`.
fn is_request_uri(text: &str) -> bool {
    if text.chars().any(|c| c.is_ascii_control()) {
        return false;
    }
    let rest = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        _ if text.starts_with('/') || text == "*" => text,
        _ => return false,
    };
    let path = rest.split('?').next().unwrap_or_default();
    match path.strip_prefix("//").filter(|_| !path.starts_with("///")) {
        Some(path) => {
            let (authority, path) = path.find('/').map_or((path, ""), |at| path.split_at(at));
            let host = authority.rsplit('@').next().unwrap_or_default();
            is_host(host) && is_escaped(path)
        }
        None => !path.starts_with('/') || is_escaped(path),
    }
}

fn is_scheme(text: &str) -> bool {
    let rest = text.bytes().all(|c| c.is_ascii_alphanumeric() || b"+-.".contains(&c));
    text.starts_with(|c: char| c.is_ascii_alphabetic()) && rest
}

/// A host with or without a port.
fn is_host(text: &str) -> bool {
    let is_sign = |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || "-_.~!$&'()*+,;=:[]<>\"%".contains(c);
    let port = match text.rsplit_once(']') {
        Some((_, port)) => port.strip_prefix(':').unwrap_or(port),
        None => text.rsplit_once(':').map_or("", |(_, port)| port),
    };
    text.chars().all(is_sign) && port.bytes().all(|c| c.is_ascii_digit())
}

/// Whether every `%` is followed by two digits.
fn is_escaped(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| rest.len() >= 2 && rest.bytes().take(2).all(|c| c.is_ascii_hexdigit()))
}

/// The digits of a number that contains spaces or dashes; a final `X` of ten characters counts as ten.
fn digits_of(text: &str) -> Option<Vec<u32>> {
    let signs: Vec<char> = text.chars().filter(|c| !c.is_whitespace() && *c != '-').collect();
    let last = signs.len().saturating_sub(1);
    let digit =
        |(at, sign): (usize, &char)| if *sign == 'X' && at == last && at == 9 { Some(10) } else { sign.to_digit(10) };
    signs.iter().enumerate().map(digit).collect()
}

fn is_isbn10(text: &str) -> bool {
    let weighed = |digits: Vec<u32>| digits.iter().zip(1..).map(|(digit, weight)| digit * weight).sum::<u32>();
    digits_of(text).is_some_and(|digits| digits.len() == 10 && weighed(digits) % 11 == 0)
}

fn is_isbn13(text: &str) -> bool {
    let weighed = |digits: Vec<u32>| digits.iter().zip([1, 3].into_iter().cycle()).map(|(d, w)| d * w).sum::<u32>();
    digits_of(text).is_some_and(|digits| digits.len() == 13 && weighed(digits) % 10 == 0)
}

/// Checks the issuer's first digits, the length, and the Luhn checksum.
fn is_credit_card(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(10)).collect();
    let begins = |length: usize| digits.iter().take(length).fold(0, |number, digit| number * 10 + digit);
    let is_issued = match digits.len() {
        13 => begins(1) == 4,
        14 => matches!(begins(3), 300..=305 | 360..=369 | 380..=389),
        15 => matches!(begins(2), 34 | 37) || matches!(begins(4), 2131 | 1800),
        16 => matches!(begins(2), 40..=49 | 51..=55 | 62 | 65 | 67 | 35) || begins(4) == 6011,
        _ => false,
    };
    let doubled = |(at, digit): (usize, &u32)| match digit * 2 {
        _ if at % 2 == 0 => *digit,
        twice => twice / 10 + twice % 10,
    };
    is_issued && digits.iter().rev().enumerate().map(doubled).sum::<u32>() % 10 == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("byte", &["MQ=="], &["M", "!"]),
            ("bsonobjectid", &["0123456789abcdef01234567"], &["0123"]),
            ("cidr", &["10.0.0.0/8", "fd00::/64"], &["10.0.0.0", "10.0.0.0/33"]),
            ("creditcard", &["4111 1111 1111 1111"], &["4111 1111 1111 1112", "1"]),
            ("date", &["2026-11-21"], &["2026-11-31", "21.11.2026", "2026-11-21T00:00:00"]),
            (
                "date-time",
                &["2026-11-21T10:00:00Z", "2026-11-21T10:00:00.5+01:00", "2026-11-21t10:00:00z"],
                &["2026-11-21", "now", "2026-11-21T10:00:00", "2026-11-21T24:00:00Z", "2026-11-21T10:00:00.Z"],
            ),
            ("duration", &["1h30m", "22 ns", "3 weeks"], &["", "1", "three"]),
            ("email", &["a@b", "A B <a.b@example.com>"], &["a", "a@", "a b@c", "a..b@c"]),
            ("hexcolor", &["#FFF", "ffffff"], &["#ffff"]),
            ("hostname", &["example.com", "a-b.example.com", "localhost"], &["-a.com", "a_b.com", ""]),
            ("ipv4", &["10.0.0.1", "010.0.0.1", "0.0.0.0"], &["::1", "10.0.0"]),
            ("ipv6", &["::1"], &["10.0.0.1", ":"]),
            ("isbn", &["0321751043", "978-0321751041"], &["0321751044"]),
            ("isbn10", &["0-8044-2957-X"], &["978-0321751041"]),
            ("isbn13", &["978-0321751041"], &["0321751043"]),
            ("k8s-short-name", &["a-b"], &["a.b", "A"]),
            ("k8s-long-name", &["a.b"], &["a_b"]),
            (
                "mac",
                &["01:23:45:67:89:ab", "01-23-45-67-89-AB", "0123.4567.89ab"],
                &["01:23:45:67:89", "01:23:45:67:89:xy"],
            ),
            ("password", &["", "x"], &[]),
            ("rgbcolor", &["rgb(0, 10,255)"], &["rgb(0,0,256)"]),
            ("ssn", &["111-11-1111"], &["111"]),
            (
                "uri",
                &["https://example.com:80/a?b", "/a b", "mailto:a"],
                &["", "a/b", "http://a b", "http://a:b", "/%x"],
            ),
            ("uuid", &["00000000-0000-4000-8000-000000000000"], &["00000000", "x"]),
            ("uuid4", &["00000000-0000-4000-8000-000000000000"], &["00000000-0000-3000-8000-000000000000"]),
            ("something", &["", "x"], &[]),
        ];
        for (format, good, bad) in cases {
            for text in *good {
                assert!(fits(format, text), "{format}: {text}");
            }
            for text in *bad {
                assert!(!fits(format, text), "{format}: {text}");
            }
        }
    }
}
