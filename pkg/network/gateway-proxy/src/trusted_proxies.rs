//! Proxies in front of the gateway, and what their headers say about the client.
//! See <https://www.rfc-editor.org/rfc/rfc7239>.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use http::header::{FORWARDED, HeaderName};
use http::{HeaderMap, HeaderValue, StatusCode};
use ipnet::IpNet;

use crate::headers::{FORWARDED_FOR, FORWARDED_HOST, FORWARDED_PORT, FORWARDED_PROTO, REAL_IP};
use crate::origin::ClientConnection;
use crate::ranges::contains;
use crate::refusal::RequestRefusal;
use crate::target::is_host;
use crate::{HTTP_PORT, HTTPS_PORT};

/// The headers in which proxies name their clients.
const CLIENT_HEADERS: [HeaderName; 6] = [
    FORWARDED_FOR,
    REAL_IP,
    FORWARDED,
    HeaderName::from_static("cf-connecting-ip"),
    HeaderName::from_static("true-client-ip"),
    HeaderName::from_static("x-client-ip"),
];
const GARBLED: RequestRefusal = RequestRefusal(
    StatusCode::BAD_REQUEST,
    "a trusted proxy sent an invalid address, scheme, host or port of its client",
);
const OTHER_HEADER: RequestRefusal = RequestRefusal(
    StatusCode::BAD_REQUEST,
    "a trusted proxy did not name its client in the header of --trusted-proxy-header",
);

#[derive(Clone, Debug)]
pub struct TrustedProxies {
    /// The proxies whose headers count.
    pub by_headers: Vec<IpNet>,
    /// The only header that names the client. A proxy passes on the others as the client wrote them.
    pub client_header: HeaderName,
    /// The proxies that begin each connection with the PROXY protocol. Their clients write all headers.
    pub by_protocol: Vec<IpNet>,
}

impl Default for TrustedProxies {
    fn default() -> Self {
        Self { by_headers: Vec::new(), client_header: FORWARDED_FOR, by_protocol: Vec::new() }
    }
}

impl TrustedProxies {
    pub fn is_empty(&self) -> bool {
        self.by_headers.is_empty() && self.by_protocol.is_empty()
    }

    /// Returns the origin of a request that came over `connection`. Headers that cannot be read are refused: the proxy's
    /// own address may be one that a route or a backend admits.
    pub(crate) fn origin<'a>(
        &self,
        connection: &'a ClientConnection,
        host: Option<&HeaderValue>,
        headers: &HeaderMap,
    ) -> Result<Cow<'a, ClientConnection>, RequestRefusal> {
        if connection.is_anonymous || !contains(&self.by_headers, connection.client) {
            return Ok(Cow::Borrowed(connection));
        }
        let mut origin = connection.clone();
        let is_rfc_7239 = self.client_header == FORWARDED;
        let mut hops = 0;
        for element in from_right(headers, &self.client_header) {
            let node = if is_rfc_7239 { parameter(element, "for") } else { Some(element) };
            origin.client = node.and_then(address_of).ok_or(GARBLED)?;
            hops += 1;
            if !contains(&self.by_headers, origin.client) {
                break;
            }
        }
        if hops == 0 && CLIENT_HEADERS.iter().any(|name| headers.contains_key(name)) {
            return Err(OTHER_HEADER);
        }
        // Some proxies append to these lists, and others replace them.
        let outermost = |name| from_right(headers, &name).take(hops.max(1)).last();
        let stated = if is_rfc_7239 {
            let element = outermost(FORWARDED).unwrap_or_default();
            ForwardedUrl { scheme: parameter(element, "proto"), host: parameter(element, "host"), port: None }
        } else {
            ForwardedUrl {
                scheme: outermost(FORWARDED_PROTO),
                host: outermost(FORWARDED_HOST),
                port: outermost(FORWARDED_PORT),
            }
        };
        stated.apply(origin, host).map(Cow::Owned).ok_or(GARBLED)
    }
}

/// What the outermost trusted proxy says about the client's URL.
struct ForwardedUrl<'a> {
    scheme: Option<&'a str>,
    host: Option<&'a str>,
    port: Option<&'a str>,
}

impl ForwardedUrl<'_> {
    fn apply(&self, mut origin: ClientConnection, host: Option<&HeaderValue>) -> Option<ClientConnection> {
        if let Some(host) = self.host {
            origin.forwarded_host = Some(host.parse().ok().filter(|_| !host.is_empty() && is_host(host.as_bytes()))?);
        }
        if let Some(scheme) = self.scheme {
            origin.is_tls = match scheme.to_ascii_lowercase().as_str() {
                "https" | "wss" => true,
                "http" | "ws" => false,
                _ => return None,
            };
            let host = self.host.or_else(|| host?.to_str().ok());
            let named = host.and_then(|host| host.rsplit_once(':')?.1.parse().ok());
            origin.port = named.unwrap_or(if origin.is_tls { HTTPS_PORT } else { HTTP_PORT });
        }
        if let Some(port) = self.port {
            origin.port = port.parse().ok()?;
        }
        Some(origin)
    }
}

/// The elements of a list, the last one first. Quotes do not hide commas: the client could leave one open, and so hide
/// what the proxy appends.
fn from_right<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let elements =
        headers.get_all(name).into_iter().rev().flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    elements.map(|element| str::from_utf8(element).unwrap_or_default().trim())
}

/// A parameter of an element of `Forwarded` (RFC 7239, section 4), unless it is repeated.
fn parameter<'a>(element: &'a str, wanted: &str) -> Option<&'a str> {
    let pairs = element.split(';').filter_map(|pair| pair.trim().split_once('='));
    let mut values = pairs.filter(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value);
    let value = values.next()?.trim_matches('"');
    values.next().is_none().then_some(value)
}

/// Reads an address with or without brackets and a port.
fn address_of(node: &str) -> Option<IpAddr> {
    let bare = node.strip_prefix('[').and_then(|node| node.strip_suffix(']')).unwrap_or(node);
    let address = bare.parse().or_else(|_| node.parse().map(|socket: SocketAddr| socket.ip()));
    address.ok().as_ref().map(IpAddr::to_canonical)
}

#[cfg(test)]
mod tests {
    use families::parse_range;

    use super::*;
    use crate::site::ListenerAddress;

    fn seen(client_header: HeaderName, peer: &str, lines: &str) -> String {
        let by_headers = ["::ffff:10.0.0.0/120", "fd00::1"].map(|range| parse_range(range).unwrap()).into();
        let proxies = TrustedProxies { by_headers, client_header, by_protocol: Vec::new() };
        let lines = lines.replace("xf-", "x-forwarded-");
        let pairs = lines.split('|').filter_map(|line| line.split_once(": "));
        let headers = pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        let connection = ClientConnection::new(peer.parse().unwrap(), ListenerAddress::shared(80), false);
        let origin = proxies.origin(&connection, None, &headers);
        origin.map_or("400".to_owned(), |origin| format!("{} {} {}", origin.client, origin.scheme(), origin.port))
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        for (lines, expected) in [
            ("", "10.0.0.1 http 80"),
            ("xf-for: 192.0.2.7|xf-proto: HTTPS", "192.0.2.7 https 443"),
            ("xf-for: nonsense, 10.0.0.9, 192.0.2.7:4000, fd00::1", "192.0.2.7 http 80"),
            ("xf-for: 10.0.0.9|xf-for: [2001:db8::7]:1|x-real-ip: 10.0.0.9", "2001:db8::7 http 80"),
            ("xf-for: ::ffff:192.0.2.7|xf-proto: https, http", "192.0.2.7 http 80"),
            ("xf-for: 192.0.2.7, 10.0.0.2|xf-proto: https, http|xf-port: 8443", "192.0.2.7 https 8443"),
            ("xf-proto: https|xf-host: a.example:444", "10.0.0.1 https 444"),
            ("xf-for: 10.0.0.9, unknown", "400"),
            ("xf-for: ", "400"),
            ("xf-proto: gopher", "400"),
            ("xf-host: a/b", "400"),
            ("x-real-ip: 192.0.2.7", "400"),
            ("cf-connecting-ip: 192.0.2.7", "400"),
        ] {
            assert_eq!(seen(FORWARDED_FOR, "::ffff:10.0.0.1", lines), expected, "{lines}");
            assert_eq!(seen(FORWARDED_FOR, "10.0.1.1", lines), "10.0.1.1 http 80", "{lines}");
        }
    }

    #[test]
    fn only_the_chosen_header_names_the_client() {
        for (header, lines, expected) in [
            (REAL_IP, "x-real-ip: 192.0.2.7|xf-for: 10.0.0.9", "192.0.2.7 http 80"),
            (FORWARDED, r#"forwarded: for="10.0.0.9, For="[2001:db8::7]";proto=https"#, "2001:db8::7 https 443"),
            (FORWARDED, "forwarded: for=192.0.2.7|xf-proto: https", "192.0.2.7 http 80"),
            (FORWARDED, "forwarded: for=10.0.0.9;for=192.0.2.7", "400"),
            (FORWARDED, "forwarded: for=_hidden", "400"),
        ] {
            assert_eq!(seen(header, "fd00::1", lines), expected, "{lines}");
        }
    }
}
