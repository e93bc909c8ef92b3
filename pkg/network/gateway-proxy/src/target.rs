//! The host and the path of a request, in the one form that the gateway and its backends both understand.
//! See <https://www.rfc-editor.org/rfc/rfc3986>.

use std::borrow::Cow;

use http::header::HOST;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderValue, Request, StatusCode, Uri, Version};
use percent_encoding::percent_decode_str;

use crate::refusal::RequestRefusal;

const BAD_HOST: RequestRefusal =
    RequestRefusal(StatusCode::BAD_REQUEST, "the request needs exactly one valid Host header");
const BAD_PATH: RequestRefusal = RequestRefusal(StatusCode::BAD_REQUEST, "the path has an invalid percent-encoding");
pub const AMBIGUOUS_PATH: RequestRefusal =
    RequestRefusal(StatusCode::BAD_REQUEST, "a backend could read this path as another one");

/// The host that a client asks for: in HTTP/2 and requests to proxies it is a part of the target.
pub fn host_of<B>(request: &Request<B>) -> Result<Option<HeaderValue>, RequestRefusal> {
    let mut headers = request.headers().get_all(HOST).iter();
    let header = headers.next();
    let second = headers.next();
    if second.is_some() || header.is_some_and(|header| !is_host(header.as_bytes())) {
        return Err(BAD_HOST);
    }
    match request.uri().authority().map(Authority::as_str) {
        Some(authority) if is_host(authority.as_bytes()) => Ok(HeaderValue::from_str(authority).ok()),
        None if header.is_some() || request.version() != Version::HTTP_11 => Ok(header.cloned()),
        _ => Err(BAD_HOST),
    }
}

/// A name or an address, with or without a port.
pub fn is_host(text: &[u8]) -> bool {
    let (name, port) = match text.iter().rposition(|byte| matches!(byte, b':' | b']')) {
        Some(colon) if text[colon] == b':' => (&text[..colon], &text[colon + 1..]),
        _ => (text, &[][..]),
    };
    let is_name = match name {
        [b'[', address @ .., b']'] => address.iter().all(|byte| byte.is_ascii_hexdigit() || b":.".contains(byte)),
        name => name.iter().copied().all(is_unreserved),
    };
    is_name && port.iter().all(u8::is_ascii_digit)
}

pub fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Decodes unreserved characters and resolves dot segments (RFC 3986, section 6.2.2). The backend gets this path.
pub fn normalize(uri: &mut Uri) -> Result<(), RequestRefusal> {
    let path = uri.path();
    if !path.contains('%') && !path.contains("/.") {
        return Ok(());
    }
    let mut pieces = path.split('%');
    let mut decoded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let digits = piece.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()).ok_or(BAD_PATH)?;
        let (start, rest) = if is_unreserved(byte) { (char::from(byte), &piece[2..]) } else { ('%', piece) };
        decoded.push(start);
        decoded.push_str(rest);
    }
    let mut target = without_dots(decoded.split('/').skip(1));
    target.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    *uri = PathAndQuery::try_from(target).map_err(|_| BAD_PATH)?.into();
    Ok(())
}

/// The target with single slashes, and then [normalized](normalize). `None` if it has no two in a row.
pub fn with_merged_slashes(uri: &Uri) -> Option<Uri> {
    let path = Some(uri.path()).filter(|path| path.contains("//"))?;
    let mut target = merged(path);
    target.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    let mut uri = PathAndQuery::try_from(target).ok()?.into();
    normalize(&mut uri).ok().map(|()| uri)
}

fn merged(path: &str) -> String {
    without_dots(path.split('/').filter(|part| !part.is_empty()).chain(path.ends_with('/').then_some("")))
}

fn without_dots<'a>(segments: impl Iterator<Item = &'a str>) -> String {
    let mut kept = Vec::new();
    let mut ends_with_dots = false;
    for segment in segments {
        ends_with_dots = matches!(segment, "." | "..");
        match segment {
            "." => {}
            ".." => _ = kept.pop(),
            segment => kept.push(segment),
        }
    }
    kept.extend(ends_with_dots.then_some(""));
    format!("/{}", kept.join("/"))
}

/// The path that nginx compares with its locations. Slashes stay encoded: see [`lenient_readings`].
pub fn decoded(path: &str) -> Cow<'_, [u8]> {
    if !path.contains('%') {
        return path.as_bytes().into();
    }
    percent_decode_str(&path.replace("%2F", "%252F").replace("%2f", "%252F")).collect()
}

/// The other paths that backends may read in this one. Each may take encoded slashes or backslashes for slashes, or drop
/// `;parameters`, and then merges slashes.
pub fn lenient_readings(path: &str) -> Vec<String> {
    if !path.contains(['%', '\\', ';']) && !path.contains("//") {
        return Vec::new();
    }
    let habits: [fn(&str) -> String; 3] = [
        |path| path.replace("%2f", "/").replace("%2F", "/"),
        |path| path.replace("%5c", "/").replace("%5C", "/").replace('\\', "/"),
        |path| path.split('/').filter_map(|segment| segment.split(';').next()).collect::<Vec<_>>().join("/"),
    ];
    let mut readings = vec![path.to_owned()];
    for habit in habits {
        let changed = readings.iter().filter_map(|reading| Some(habit(reading)).filter(|new| new != reading));
        readings.extend(changed.collect::<Vec<_>>());
    }
    readings.iter().map(|reading| merged(reading)).filter(|reading| reading != path).collect()
}

/// Whether any backend could find the segment `..` in a path.
pub fn leads_upwards(path: &str) -> bool {
    let path = Cow::from(percent_decode_str(path));
    path.split(|byte| b"/\\".contains(byte)).any(|segment| segment == b".." || segment.starts_with(b"..;"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_have_one_form() {
        let normalized = |target: &str| {
            let mut uri: Uri = target.parse().unwrap();
            normalize(&mut uri).map_or("400".to_owned(), |()| uri.to_string())
        };
        for (sent, forwarded) in [
            ("/public/../admin", "/admin"),
            ("/public/%2e%2E/admin?a=/../%2e", "/admin?a=/../%2e"),
            ("/%70ublic/./a/..", "/public/"),
            ("/../..", "/"),
            ("/a%2Fb%20c/%252e/.well-known//x", "/a%2Fb%20c/%252e/.well-known//x"),
            ("/%%32e", "400"),
            ("/%+1", "400"),
            ("/a%2", "400"),
        ] {
            assert_eq!(normalized(sent), forwarded, "{sent}");
        }
    }

    #[test]
    fn malformed_and_repeated_hosts_are_refused() {
        let is_accepted = |hosts: &[&str]| {
            let request = hosts.iter().fold(Request::get("/"), |request, host| request.header(HOST, *host));
            host_of(&request.body(()).unwrap()).is_ok()
        };
        for host in ["a.example", "A_b.example.:8080", "[fd00::1]", "[fd00::1]:80", "192.0.2.1"] {
            assert!(is_accepted(&[host]), "{host}");
        }
        for hosts in [&["a.example:1@b.example"][..], &["a/b"], &["a b"], &["a:b"], &["a:1:2"], &["a", "a"], &[]] {
            assert!(!is_accepted(hosts), "{hosts:?}");
        }
    }
}
