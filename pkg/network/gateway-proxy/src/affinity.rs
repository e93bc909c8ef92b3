//! A cookie that keeps a client at one pod: `affinity: cookie` of ingress-nginx, and the sticky cookie of Traefik.
//!
//! Its value is a hash of the pod's address, so all servers read it alike and none keeps a table.

use std::fmt::Write as _;
use std::net::SocketAddr;

use http::{HeaderMap, HeaderValue};

use crate::annotation_reader::{AnnotationReader, TRAEFIK, flag, number};
use crate::backend::Backend;
use crate::headers::cookie;

#[derive(Clone, Debug)]
pub struct CookieAffinity {
    name: String,
    /// `None` for the path of the route.
    pub path: Option<String>,
    domain: Option<String>,
    same_site: Option<&'static str>,
    max_age: Option<i64>,
    is_http_only: bool,
    /// `None` for the requests with TLS.
    is_secure: Option<bool>,
}

fn name(text: &str) -> Option<String> {
    text.parse::<http::HeaderName>().ok().map(|_| text.to_owned())
}

fn attribute(text: &str) -> Option<String> {
    text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';').then(|| text.to_owned())
}

fn same_site(text: &str) -> Option<&'static str> {
    ["None", "Lax", "Strict"].into_iter().find(|known| known.eq_ignore_ascii_case(text))
}

impl CookieAffinity {
    /// See <https://kubernetes.github.io/ingress-nginx/examples/affinity/cookie/>.
    pub fn of_nginx(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        reader.nginx("affinity", |text| (text == "cookie").then_some(()))?;
        // A client stays while its pod answers, and then gets another one.
        reader.nginx("affinity-mode", |text| matches!(text, "balanced" | "persistent").then_some(()));
        reader.nginx("affinity-canary-behavior", |text| (text == "sticky").then_some(()));
        reader.nginx("session-cookie-change-on-failure", |text| flag(text).filter(|changes| *changes));
        let expires = reader.nginx("session-cookie-expires", number);
        Some(Self {
            name: reader.nginx("session-cookie-name", name).unwrap_or_else(|| "INGRESSCOOKIE".to_owned()),
            path: reader.nginx("session-cookie-path", attribute),
            domain: reader.nginx("session-cookie-domain", attribute),
            same_site: reader.nginx("session-cookie-samesite", same_site),
            max_age: reader.nginx("session-cookie-max-age", number).or(expires),
            is_http_only: true,
            is_secure: reader.nginx("session-cookie-secure", flag).filter(|is_secure| *is_secure),
        })
    }

    /// Reads the annotations of a Service. As in Traefik, any detail of the cookie turns it on.
    pub fn of_traefik(reader: &mut AnnotationReader<'_>, service: &str) -> Option<Self> {
        let details = format!("{TRAEFIK}service.sticky.cookie.");
        if !reader.traefik("service.sticky.cookie", flag).unwrap_or(false) && !reader.has_any(&details) {
            return None;
        }
        let usual_name = || format!("_{:05x}", hash(service.bytes()) >> 44);
        Some(Self {
            name: reader.traefik("service.sticky.cookie.name", name).unwrap_or_else(usual_name),
            path: reader.traefik("service.sticky.cookie.path", attribute).or(Some("/".to_owned())),
            domain: reader.traefik("service.sticky.cookie.domain", attribute),
            same_site: reader.traefik("service.sticky.cookie.samesite", same_site),
            max_age: reader.traefik("service.sticky.cookie.maxage", number).filter(|seconds| *seconds != 0),
            is_http_only: reader.traefik("service.sticky.cookie.httponly", flag) == Some(true),
            is_secure: reader.traefik("service.sticky.cookie.secure", flag).or(Some(false)),
        })
    }

    /// The endpoint of `backend` that the request's cookie names.
    pub fn pinned(&self, request: &HeaderMap, backend: &Backend) -> Option<SocketAddr> {
        let wanted = u64::from_str_radix(cookie(request, &self.name)?, 16).ok()?;
        backend.endpoints().addresses.iter().copied().find(|address| token(*address) == wanted)
    }

    /// The value of `Set-Cookie`.
    pub fn cookie_for(&self, endpoint: SocketAddr, is_tls: bool) -> Option<HeaderValue> {
        let mut text = format!("{}={:016x}; Path={}", self.name, token(endpoint), self.path.as_deref().unwrap_or("/"));
        let max_age = self.max_age.map(|seconds| seconds.max(0).to_string());
        for (name, value) in
            [("Domain", self.domain.as_deref()), ("Max-Age", max_age.as_deref()), ("SameSite", self.same_site)]
        {
            value.map_or(Ok(()), |value| write!(text, "; {name}={value}")).ok()?;
        }
        text.extend(self.is_http_only.then_some("; HttpOnly"));
        text.extend(self.is_secure.unwrap_or(is_tls).then_some("; Secure"));
        text.into_bytes().try_into().ok()
    }
}

fn token(endpoint: SocketAddr) -> u64 {
    let address = match endpoint {
        SocketAddr::V4(endpoint) => endpoint.ip().to_ipv6_mapped(),
        SocketAddr::V6(endpoint) => *endpoint.ip(),
    };
    hash(address.octets().into_iter().chain(endpoint.port().to_be_bytes()))
}

/// The endpoint for a value of `upstream-hash-by`. All servers choose the same, and a value moves only if its endpoint
/// goes or a new one takes it.
pub fn endpoint_for_key(key: &str, backend: &Backend) -> Option<SocketAddr> {
    let key = hash(key.bytes());
    backend.endpoints().addresses.iter().copied().max_by_key(|address| scatter(key ^ token(*address)))
}

/// The last step of SplitMix64: each bit of the input changes half of the result.
fn scatter(value: u64) -> u64 {
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

/// FNV-1a. The hashers of the standard library may change with a version, which would move all clients.
fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
