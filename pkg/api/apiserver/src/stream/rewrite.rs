//! Rewrites responses of proxied applications: redirects and links in pages must lead through the proxy. Redirects are
//! passed to the client; this server does not follow them.

use std::io::Read as _;

use apimachinery::{ApiError, ApiResult};
use bytes::{Bytes, BytesMut};
use flate2::read::{DeflateDecoder, GzDecoder};
use futures::StreamExt as _;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, LOCATION,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, BodyStream};

use crate::http::body::{BoxError, ResponseBody};
use crate::http::respond::Response;

/// Larger pages are not rewritten.
const PAGE_MAX: usize = 4 << 20;

/// The target's own address, and its path through the proxy.
pub struct ProxyTarget<'a> {
    /// The path of the proxy, without trailing slash.
    pub prefix: String,
    /// Host and port of the target.
    pub target: &'a str,
    /// The host that the client used.
    pub asked: &'a str,
}

impl ProxyTarget<'_> {
    /// The proxied path for a URL; `None` if it does not need one. It has no host, because the client may use another
    /// proxy (`kubectl proxy`) with an unknown name.
    fn through(&self, url: &str) -> Option<String> {
        let after_scheme = url.split_once("//").filter(|(scheme, _)| scheme.is_empty() || is_scheme(scheme));
        let (host, path) = match after_scheme {
            None => ("", url),
            Some((_, rest)) => rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len())),
        };
        let ours = host.is_empty() || host == self.target || host == self.asked;
        if !ours || !path.starts_with('/') {
            return None;
        }
        let inside = path.strip_prefix(&self.prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        Some(if inside { path.to_owned() } else { format!("{}{path}", self.prefix) })
    }
}

fn is_scheme(text: &str) -> bool {
    matches!(text, "http:" | "https:")
}

/// Rewrites a response of `place`.
pub async fn answer(mut response: Response, place: &ProxyTarget<'_>) -> ApiResult<Response> {
    let headers = response.headers_mut();
    // Origins that the target trusts must not gain access to this server.
    for name in [
        ACCESS_CONTROL_ALLOW_CREDENTIALS,
        ACCESS_CONTROL_ALLOW_HEADERS,
        ACCESS_CONTROL_ALLOW_METHODS,
        ACCESS_CONTROL_ALLOW_ORIGIN,
    ] {
        headers.remove(name);
    }
    if let Some(location) = headers.get(LOCATION) {
        let url = location.to_str().map_err(|_| ApiError::internal("error trying to parse Location header"))?;
        if let Some(url) = place.through(url) {
            headers.insert(LOCATION, HeaderValue::from_bytes(url.as_bytes()).map_err(ApiError::internal)?);
        }
        return Ok(response);
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS || !is_page(response.headers()) {
        return Ok(response);
    }
    page(response, place).await
}

fn is_page(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or("");
    kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("text/html"))
}

async fn page(response: Response, place: &ProxyTarget<'_>) -> ApiResult<Response> {
    let (mut parts, mut body) = response.into_parts();
    let mut packed = BytesMut::new();
    while packed.len() <= PAGE_MAX {
        let Some(frame) = body.frame().await else {
            let packed = packed.freeze();
            let encoding = parts.headers.get(CONTENT_ENCODING).map_or(&b""[..], HeaderValue::as_bytes);
            let changed =
                unpacked(&packed, encoding).map(|text| super::html_links::rewrite(&text, &|url| place.through(url)));
            if changed.is_some() {
                parts.headers.remove(CONTENT_ENCODING);
                parts.headers.remove(CONTENT_LENGTH);
            }
            return Ok(Response::from_parts(parts, ResponseBody::full(changed.map_or(packed, Bytes::from))));
        };
        let failed = |e: BoxError| ApiError::service_unavailable(format!("error trying to reach service: {e}"));
        packed.extend_from_slice(frame.map_err(failed)?.data_ref().map_or(&[][..], |data| data));
    }
    let begun = futures::stream::once(std::future::ready(Ok(packed.freeze())));
    let rest = BodyStream::new(body)
        .filter_map(|frame| std::future::ready(frame.map(|frame| frame.into_data().ok()).transpose()));
    Ok(Response::from_parts(parts, ResponseBody::stream(begun.chain(rest))))
}

/// The text of a page; `None` if it is not text, too long, or compressed with an unsupported method.
fn unpacked(bytes: &[u8], encoding: &[u8]) -> Option<String> {
    let limit = PAGE_MAX as u64 + 1;
    let mut text = String::new();
    match encoding {
        b"" | b"identity" => bytes.take(limit).read_to_string(&mut text),
        b"gzip" => GzDecoder::new(bytes).take(limit).read_to_string(&mut text),
        b"deflate" => DeflateDecoder::new(bytes).take(limit).read_to_string(&mut text),
        _ => return None,
    }
    .ok()?;
    (text.len() <= PAGE_MAX && !text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_the_target_are_rewritten() {
        let place = ProxyTarget { prefix: "/p/proxy".to_owned(), target: "10.0.0.5:80", asked: "localhost:8001" };
        for (url, want) in [
            ("/login?next=/a", Some("/p/proxy/login?next=/a")),
            ("/", Some("/p/proxy/")),
            ("/p/proxy/x", Some("/p/proxy/x")),
            ("/p/proxyx", Some("/p/proxy/p/proxyx")),
            ("http://10.0.0.5:80/x", Some("/p/proxy/x")),
            ("https://localhost:8001/x", Some("/p/proxy/x")),
            ("https://localhost:8001/p/proxy/x", Some("/p/proxy/x")),
            ("//10.0.0.5:80/x", Some("/p/proxy/x")),
            ("http://example.com/x", None),
            ("//example.com/x", None),
            ("http://10.0.0.5:80", None),
            ("x/y", None),
            ("../x//y", None),
            ("?a=//b/c", None),
            ("#top", None),
            ("mailto:a@b", None),
            ("javascript://10.0.0.5:80/x", None),
            ("", None),
        ] {
            assert_eq!(place.through(url).as_deref(), want, "{url}");
        }
    }
}
