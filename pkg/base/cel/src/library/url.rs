//! URLs as parsed by Go, without normalization.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::sync::Arc;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::{Map, MapKey, Text, Value};

pub const TABLE: &[Function] = &[
    of("url", url, prices::scan_first),
    of("isURL", is_url, one),
    of("getScheme", |_, args| part(args, |url| &url.scheme), one),
    of("getHost", |_, args| part(args, |url| &url.host), one),
    of("getHostname", |_, args| part(args, Url::hostname), one),
    of("getPort", |_, args| part(args, Url::port), one),
    of("getEscapedPath", |_, args| part(args, |url| &url.path), one),
    of("getQuery", query, one),
];

/// The parts of a URL that functions return.
#[derive(Debug, PartialEq, Eq)]
pub struct Url {
    text: String,
    scheme: String,
    /// With the port.
    host: String,
    path: String,
    query: String,
}

#[derive(Debug, thiserror::Error)]
#[error("parse {text:?}: {why}")]
pub struct UrlError {
    text: String,
    why: String,
}

impl Url {
    /// Parses an absolute URL or an absolute path.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        Self::read(text).map_err(|why| UrlError { text: text.to_owned(), why })
    }

    fn read(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("empty url".to_owned());
        }
        if text.bytes().any(|c| c.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let (scheme, rest) = split_scheme(text)?;
        let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
        check_escapes(fragment)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = Self {
            text: text.to_owned(),
            scheme: scheme.to_ascii_lowercase(),
            host: String::new(),
            path: String::new(),
            query: query.to_owned(),
        };
        if !rest.starts_with('/') && text != "*" {
            if scheme.is_empty() {
                return Err("invalid URI for request".to_owned());
            }
            // If no slash follows the scheme, the rest is not split.
            return Ok(url);
        }
        let path = match rest.strip_prefix("//").filter(|_| !scheme.is_empty() || !rest.starts_with("///")) {
            Some(authority) => {
                let (authority, path) = authority.split_at(authority.find('/').unwrap_or(authority.len()));
                let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
                check_host(host)?;
                url.host = host.to_owned();
                path
            }
            None => rest,
        };
        check_escapes(path)?;
        url.path = escaped_path(path);
        Ok(url)
    }

    fn split_host(&self) -> (&str, &str) {
        let end = self.host.rfind(']').map_or(0, |end| end + 1);
        match self.host[end..].rfind(':') {
            Some(colon) => (&self.host[..end + colon], &self.host[end + colon + 1..]),
            None => (&self.host, ""),
        }
    }

    fn hostname(&self) -> &str {
        let host = self.split_host().0;
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    fn port(&self) -> &str {
        self.split_host().1
    }
}

/// The scheme, if there is one, and the text after its colon.
fn split_scheme(text: &str) -> Result<(&str, &str), String> {
    for (index, sign) in text.char_indices() {
        match sign {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if index > 0 => {}
            ':' if index == 0 => return Err("missing protocol scheme".to_owned()),
            ':' => return Ok((&text[..index], &text[index + 1..])),
            _ => break,
        }
    }
    let first = &text[..text.find('/').unwrap_or(text.len())];
    if first.contains(':') && !text.starts_with('/') {
        return Err("first path segment in URL cannot contain colon".to_owned());
    }
    Ok(("", text))
}

/// Returns an error if a percent sign is not followed by two hexadecimal digits.
fn check_escapes(text: &str) -> Result<(), String> {
    for (index, _) in text.match_indices('%') {
        let digits: String = text[index..].chars().take(3).collect();
        if digits.len() != 3 || !digits[1..].bytes().all(|c| c.is_ascii_hexdigit()) {
            return Err(format!("invalid URL escape {digits:?}"));
        }
    }
    Ok(())
}

fn check_host(host: &str) -> Result<(), String> {
    let port = match host.strip_prefix('[') {
        Some(inner) => {
            let (address, port) = inner.split_once(']').ok_or("missing ']' in host")?;
            if address.parse::<Ipv6Addr>().is_err() {
                return Err("invalid host".to_owned());
            }
            port
        }
        None => host.find(':').map_or("", |colon| &host[colon..]),
    };
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(|port| port.bytes().all(|c| c.is_ascii_digit())) {
        return Err(format!("invalid port {port:?} after host"));
    }
    let is_known = |c: char| c.is_ascii_alphanumeric() || !c.is_ascii() || "-_.~!$&'()*+,;=:[]<>\"%".contains(c);
    match host.chars().find(|c| !is_known(*c)) {
        Some(sign) => Err(format!("invalid character {:?} in host name", sign.to_string())),
        None => check_escapes(host),
    }
}

/// The characters that Go escapes in a path.
const ESCAPED_IN_PATHS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

fn escaped_path(path: &str) -> String {
    utf8_percent_encode(path, ESCAPED_IN_PATHS).to_string()
}

/// Unescapes a text from a query; `None` if the escapes are invalid.
fn unescaped(text: &str) -> Option<String> {
    check_escapes(text).ok()?;
    Some(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
}

fn url<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    meter.reserve(text.len().saturating_mul(3))?;
    let url = Url::parse(text)
        .map_err(|why| EvalError::error(format!("URL parse error during conversion from string: {why}")))?;
    Ok(Value::Url(Arc::new(url)))
}

fn is_url<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    Ok(Value::Bool(Url::parse(text).is_ok()))
}

fn part<'a>(args: &[Value<'a>], find: fn(&Url) -> &str) -> Outcome<'a> {
    let [Value::Url(url)] = args else { return Err(EvalError::Misfit) };
    Ok(Value::text(find(url)))
}

/// Names with their values. Like Go, ignores parts that contain a semicolon.
fn query<'a>(meter: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::Url(url)] = args else { return Err(EvalError::Misfit) };
    let mut found: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
    for pair in url.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let (Some(name), Some(value)) = (unescaped(name), unescaped(value)) {
            meter.reserve_items(2)?;
            found.entry(name).or_default().push(Value::text(value));
        }
    }
    let entries =
        found.into_iter().map(|(name, values)| (MapKey::String(Text::Shared(name.into())), Value::list(values)));
    Ok(Value::Map(Map::made(entries.collect())))
}
