//! Headers on their way through the proxy.
//! See <https://www.rfc-editor.org/rfc/rfc9112>.

use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, FORWARDED, HeaderName, HeaderValue, PROXY_AUTHORIZATION, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, Version};

use crate::origin::ClientConnection;

/// Headers about one connection, besides those that `Connection` names.
const HOP_BY_HOP: [HeaderName; 7] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    HeaderName::from_static("http2-settings"),
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
];
pub const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Whether a header belongs to a connection or the length of a body, which only the proxy itself knows.
pub fn is_framing(name: &HeaderName) -> bool {
    *name == CONTENT_LENGTH || HOP_BY_HOP.contains(name)
}

pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(http::header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// The value of a request's cookie.
pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let pairs = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(sent, _)| *sent == name).map(|(_, value)| value)
}

fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|found| found.trim().eq_ignore_ascii_case(token))
}

/// Returns the protocol that a client wants to switch to, such as `websocket`. HTTP/2 is none: the proxy would have to
/// speak it.
pub fn wanted_upgrade(headers: &HeaderMap, version: Version) -> Option<HeaderValue> {
    let is_upgrade = version == Version::HTTP_11 && has_token(headers, &CONNECTION, "upgrade");
    headers.get(UPGRADE).filter(|_| is_upgrade && !has_token(headers, &UPGRADE, "h2c")).cloned()
}

pub fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // A look at each name is cheaper than a search for each.
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        return;
    }
    // With both, the length is not that of the body (RFC 9112, section 6.3).
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let named = values.flat_map(|value| value.split(',')).filter_map(|name| name.trim().parse().ok());
    let present = headers.keys().filter(|name| HOP_BY_HOP.contains(name)).cloned();
    for name in Vec::from_iter(present.chain(named)) {
        headers.remove(name);
    }
}

/// Prepares a request's headers for a backend. Statements of the client about its own origin are replaced.
pub fn rewrite(headers: &mut HeaderMap, host: Option<&HeaderValue>, origin: &ClientConnection) {
    // Most requests have none of these, and a look at each name is cheaper than a search for each.
    let is_affected =
        |name: &HeaderName| HOP_BY_HOP.contains(name) || [PROXY_AUTHORIZATION, EXPECT].contains(name) || is_claim(name);
    if headers.keys().any(is_affected) {
        remove_unforwarded(headers);
    }
    join_cookies(headers);
    headers.reserve(5);
    if let Ok(client) = HeaderValue::try_from(origin.client.to_string()) {
        headers.insert(REAL_IP, client.clone());
        headers.insert(FORWARDED_FOR, client);
    }
    headers.insert(FORWARDED_PORT, origin.port.into());
    headers.insert(FORWARDED_PROTO, HeaderValue::from_static(origin.scheme()));
    if let Some(host) = origin.forwarded_host.as_ref().or(host) {
        headers.insert(FORWARDED_HOST, host.clone());
    }
}

fn remove_unforwarded(headers: &mut HeaderMap) {
    let accepts_trailers = has_token(headers, &TE, "trailers");
    remove_hop_by_hop(headers);
    // The proxy itself tells the client to continue.
    let claims = headers.keys().filter(|name| is_claim(name)).cloned();
    for name in Vec::from_iter(claims.chain([PROXY_AUTHORIZATION, EXPECT])) {
        headers.remove(name);
    }
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
}

/// Whether it is a forwarding header, also with underscores: many servers turn both forms into the same variable.
fn is_claim(name: &HeaderName) -> bool {
    let name = name.as_str();
    // Most headers end the comparison at the first letter.
    name.starts_with(['x', 'f']) && {
        let name = name.replace('_', "-");
        name.starts_with("x-forwarded-") || name == REAL_IP.as_str() || name == FORWARDED.as_str()
    }
}

/// HTTP/2 clients may send each cookie in a header of its own, but HTTP/1 allows only one.
fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_none() {
        return;
    }
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
        headers.insert(COOKIE, joined);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::ListenerAddress;

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        let parse = |(name, value): &(&str, &str)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        let mut headers = HeaderMap::new();
        for (name, value) in lines.iter().map(parse) {
            headers.append(name, value);
        }
        headers
    }

    #[test]
    fn a_backend_gets_only_what_the_proxy_knows_about_the_origin() {
        let mut sent = headers(&[
            ("accept", "text/plain"),
            ("connection", "close, X-Secret, x-forwarded-proto"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("expect", "100-continue"),
            ("forwarded", "for=192.0.2.9"),
            ("keep-alive", "timeout=5"),
            ("te", "gzip, trailers"),
            ("transfer-encoding", "chunked"),
            ("x-forwarded-for", "192.0.2.9"),
            ("x-forwarded-prefix", "/admin"),
            ("x_forwarded_for", "192.0.2.9"),
            ("x-real-ip", "192.0.2.9"),
            ("x-request-id", "7"),
            ("x-secret", "for the proxy"),
        ]);
        let origin = ClientConnection::new("::ffff:198.51.100.1".parse().unwrap(), ListenerAddress::shared(443), true);
        rewrite(&mut sent, Some(&HeaderValue::from_static("web.example")), &origin);
        let expected = headers(&[
            ("accept", "text/plain"),
            ("cookie", "a=1; b=2"),
            ("te", "trailers"),
            ("x-request-id", "7"),
            ("x-real-ip", "198.51.100.1"),
            ("x-forwarded-for", "198.51.100.1"),
            ("x-forwarded-port", "443"),
            ("x-forwarded-proto", "https"),
            ("x-forwarded-host", "web.example"),
        ]);
        assert_eq!(sent, expected);
    }

    #[test]
    fn upgrades_are_http1_only() {
        let websocket = headers(&[("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")]);
        let http2 = headers(&[("connection", "Upgrade, HTTP2-Settings"), ("upgrade", "h2c")]);
        let cases = [
            (&websocket, Version::HTTP_11, true),
            (&websocket, Version::HTTP_10, false),
            (&http2, Version::HTTP_11, false),
            (&headers(&[("upgrade", "websocket")]), Version::HTTP_11, false),
        ];
        for (headers, version, is_upgrade) in cases {
            assert_eq!(wanted_upgrade(headers, version).is_some(), is_upgrade, "{headers:?}");
        }
    }
}
